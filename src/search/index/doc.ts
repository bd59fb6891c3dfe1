/**
 * A *doc* is what a search index keeps of one version of a key. It holds enough to match and sort the key without
 * reading it from disk.
 */
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import type { Items } from '../../crdt/core/items.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { Document } from '../../crdt/documents/document.ts';
import { isStatic, type Path } from '../../json/path.ts';
import { Selection } from '../../json/select.ts';
import { isArray, isString, membersOf, unquote } from '../../json/text.ts';
import type { Vector } from '../../ports/vectors.ts';
import { placeOf, VECTOR_TYPES, vectorOfBytes } from '../core/distances.ts';
import { Meter } from '../core/meter.ts';
import { bytesOf, isTrue, Matches, NIL, numberOf, type Scalar, STEP_BYTES, type Value } from '../core/values.ts';
import { detached, lowerCase, trimmed, wordsOf } from '../core/words.ts';
import { type Field, isField, KEY_PROPERTY, type KeyFilter, type Schema, type Source } from './schema.ts';

/** The indexed fields of one key together. A key is indexed in one step, while nobody else is served. */
export const MAX_INDEXED_BYTES = 1024 * 1024;
const EXACT_DIGITS = 15;

/** A word, a tag, a number or a latitude. */
export type Term = string | number;
/** Stands between the texts of an array, so that no phrase runs from one into the next. No word has a capital. */
export const GAP = 'G';

/**
 * A field's indexed content. A single term is stored without an array around it, to save memory. A field of any type
 * that is present but has no value, such as JSON's `null`, has an empty array.
 */
type Cell = Term | Term[] | Vector | undefined;
const NO_TERMS: readonly Term[] = [];

function isSameCell(a: Cell, b: Cell): boolean {
  if (typeof a !== 'object' || typeof b !== 'object') return a === b;
  return a.length === b.length && a.every((x, i) => x === b[i]);
}

/**
 * Why a key is not indexed.
 *
 * - `mistyped`: a value has the wrong type for its field. Redis leaves such a key out too.
 * - `too large`: the key belongs to the index, but exceeds Gramme's limits.
 * - `undecided`: the index's `FILTER` fails on the key, so it is unknown whether the key belongs to the index.
 * - `filtered`: the `FILTER` leaves the key out, but that may change when one of its fields expires.
 */
export type Failure = 'mistyped' | 'too large' | 'undecided' | 'filtered';

export class Doc {
  readonly key: string;
  readonly slot: number;
  /** When the key or one of its fields expires; 0 for never. */
  readonly due: number;
  /** Two for each field: its terms or vectors; and what it sorts by, or its longitudes. */
  cells: Cell[];
  failure: Failure | null = null;
  /** The number of its words, each multiplied by the weight of its field. */
  length = 0;
  /** A small number while it is in an index, otherwise -1. */
  id = -1;
  /** The versions of the index that have added it and removed it; 0 for none. */
  added = 0;
  removed = 0;

  constructor(key: string, slot: number, due: number, fields: number) {
    this.key = key;
    this.slot = slot;
    this.due = due;
    this.cells = new Array(2 * fields);
  }

  equals({ due, failure, cells }: Doc): boolean {
    if (due !== this.due || failure !== this.failure) return false;
    for (let i = 0; i < cells.length; i++) if (!isSameCell(cells[i], this.cells[i])) return false;
    return true;
  }

  has({ number }: Field): boolean {
    return this.cells[2 * number] !== undefined;
  }

  terms({ number }: Field): readonly Term[] {
    const cell = this.cells[2 * number];
    return Array.isArray(cell) ? cell : cell === undefined || typeof cell === 'object' ? NO_TERMS : [cell];
  }

  setTerms({ number }: Field, terms: Term[]): void {
    this.cells[2 * number] = terms.length === 1 ? terms[0] : terms;
  }

  /** Replaces each term of the field with the equal copy that `shared` returns, which saves memory. */
  shareTerms({ number }: Field, shared: (term: Term) => Term): void {
    const cell = this.cells[2 * number] as Term | Term[] | undefined;
    if (typeof cell === 'object') this.cells[2 * number] = cell.map(shared);
    else if (cell !== undefined) this.cells[2 * number] = shared(cell);
  }

  detachSortKey({ number }: Field): void {
    const sortKey = this.cells[2 * number + 1];
    if (typeof sortKey === 'string') this.cells[2 * number + 1] = detached(sortKey);
  }

  vectors({ number }: Field): Vector | undefined {
    const cell = this.cells[2 * number];
    return Array.isArray(cell) ? undefined : (cell as Vector | undefined);
  }

  setVectors({ number }: Field, vectors: Vector): void {
    this.cells[2 * number] = vectors;
  }

  longitudes({ number }: Field): number[] {
    return this.cells[2 * number + 1] as number[];
  }

  sortKey(field: Field): Term | null {
    return (this.cells[2 * field.number + 1] as Term | undefined) ?? this.terms(field)[0] ?? null;
  }
}

/**
 * Reads the values of one key. All its paths together may take as much work as those of one command. `text` and `value`
 * copy a part of a JSON document, because a hit or row would otherwise keep all of the document in memory.
 */
export class Values {
  private readonly items: Items;
  private readonly keyType: number;
  private json: ReturnType<typeof openDocument> | null = null;

  constructor(items: Items, keyType: number) {
    this.keyType = keyType;
    this.items = items;
  }

  /** The value of a hash's field, or the JSON text of each match of a path. It stops when they have more bytes. */
  at({ identifier, path, itemField }: Source, maxBytes: number): string[] {
    if (path === null) {
      const item = this.items.get(itemField ?? hashField(identifier));
      return item === null ? [] : [item.data];
    }
    const { document, selection } = (this.json ??= openDocument(this.items));
    const texts: string[] = [];
    let bytes = 0;
    for (const value of selection.all(path.steps)) {
      if (bytes > maxBytes) break;
      bytes += texts[texts.push(document.print(value)) - 1].length;
    }
    return texts;
  }

  /** Returns a field as replies show it, or null if it is missing. From dialect 3 on, JSON shows all matches. */
  text(source: Source, dialect: number, maxBytes: number): string | null {
    if (this.keyType !== HASH && source.path === null) return null;
    const texts = this.at(source, dialect >= 3 ? maxBytes : 0);
    if (texts.length === 0 || source.path === null) return texts[0] ?? null;
    return detached(dialect >= 3 ? `[${texts.join()}]` : shownJson(texts[0]));
  }

  /** Returns a field for an expression. A `NUMERIC` field of a hash is a number, and its other fields are texts. */
  value(source: Source, dialect: number, maxBytes: number): Value {
    const isNumeric = isField(source) && source.type === 'NUMERIC';
    if (source.path === null) {
      const text = this.text(source, dialect, maxBytes);
      return isNumeric ? (numberOf(text) ?? text) : text;
    }
    const texts = this.at(source, dialect >= 3 ? maxBytes : 0);
    if (texts.length === 0) return null;
    if (dialect < 3) return scalarOf(texts[0], isNumeric);
    // As in Redis, an array stands for its first element, so an empty array is a missing value.
    const first: string | undefined = isArray(texts[0]) ? membersOf(texts[0]).next().value?.[1] : texts[0];
    return first === undefined ? null : new Matches(scalarOf(first, isNumeric), detached(`[${texts.join()}]`));
  }
}

/** Returns a JSON value as replies show it before dialect 3: a string without its quotes, and a boolean as 1 or 0. */
const shownJson = (json: string) =>
  isString(json) ? unquote(json) : json === 'true' ? '1' : json === 'false' ? '0' : json;

function openDocument(items: Items) {
  const document = new Document(items);
  return { document, selection: new Selection(document) };
}

/** Converts a JSON value as Redis does: `true` and `false` are 1 and 0, and an array or object is its text. */
function scalarOf(json: string, isNumeric: boolean): Scalar {
  if (isString(json)) return detached(unquote(json));
  if (json === 'null') return NIL;
  if (json === 'true' || json === 'false') return Number(json === 'true');
  // A double would round a longer integer.
  const mayBeNumber = isNumeric || json.length <= EXACT_DIGITS || json.includes('.');
  return (mayBeNumber ? numberOf(json) : null) ?? detached(json);
}

const elementsOf = (array: string) => Array.from(membersOf(array), ([, value]) => value);

/** JSON values as a hash would have them; null if one has the wrong type. */
function plainValues({ type }: Field, texts: string[]): string[] | null {
  const values = texts.flatMap((text) => (isArray(text) ? elementsOf(text) : text)).filter((text) => text !== 'null');
  if (type === 'NUMERIC') return values;
  const fits = (text: string) => isString(text) || (type === 'TAG' && (text === 'true' || text === 'false'));
  return values.every(fits) ? values.map((text) => (isString(text) ? unquote(text) : text)) : null;
}

/** Returns the JSON texts of vectors. As in Redis, a path that is not static may match one array of them. */
function vectorValues({ steps }: Path, texts: string[]): string[] {
  const isList = texts.length === 1 && texts[0].startsWith('[[') && !steps.every(isStatic);
  return (isList ? elementsOf(texts[0]) : texts).filter((text) => text !== 'null');
}

function vectorsOf({ space, path }: Field, values: string[]): Vector | null {
  if (path === null) return vectorOfBytes(space!, values[0]);
  const lists = values.every(isArray) ? values.map((text) => JSON.parse(text) as number[]) : [values.map(Number)];
  if (!lists.every((list) => list.length === space!.dimensions && list.every(Number.isFinite))) return null;
  const vectors = new VECTOR_TYPES[space!.type](lists.length * space!.dimensions);
  for (const [i, list] of lists.entries()) vectors.set(list, i * list.length);
  return vectors.every(Number.isFinite) ? vectors : null;
}

export const tagOf = ({ flags }: Field, text: string) => (flags.has('CASESENSITIVE') ? text : lowerCase(text));

function termsOf(field: Field, value: string, { stopWords }: Schema): string[] {
  const keepsEmpty = field.flags.has('INDEXEMPTY');
  if (field.type === 'TEXT') return value === '' && keepsEmpty ? [''] : wordsOf(value, stopWords);
  if (field.separator !== '' && !value.includes(field.separator)) {
    const tag = trimmed(value);
    return keepsEmpty || tag !== '' ? [tagOf(field, tag)] : [];
  }
  const tags = field.separator === '' ? [value] : value.split(field.separator).map(trimmed);
  return tags.filter((tag) => keepsEmpty || tag !== '').map((tag) => tagOf(field, tag));
}

/** Returns false if a value has the wrong type. */
function fill(doc: Doc, field: Field, found: string[], schema: Schema): boolean {
  const { type, flags, path, number } = field;
  let values: string[] | null = found;
  if (path !== null) values = type === 'VECTOR' ? vectorValues(path, found) : plainValues(field, found);
  if (values === null) return false;
  if (values.length === 0) {
    // As in Redis, a field is missing only if its path matches nothing.
    if (found.length > 0) doc.setTerms(field, []);
    return true;
  }
  if (type === 'VECTOR') {
    doc.cells[2 * number] = vectorsOf(field, values) ?? undefined;
    return doc.has(field);
  }
  if (type === 'NUMERIC') {
    const numbers = values.map(parseDouble);
    doc.setTerms(field, numbers);
    return !numbers.includes(Number.NaN);
  }
  if (type === 'GEO') {
    const places = values.map(placeOf);
    if (!places.every((place) => place !== null)) return false;
    doc.cells[2 * number] = places.map(([, lat]) => lat);
    doc.cells[2 * number + 1] = places.map(([lon]) => lon);
    return true;
  }
  // The index replaces all other terms with copies of its own.
  if (type === 'TEXT' && flags.has('NOINDEX')) values = values.map(detached);
  const lists = values.map((value) => termsOf(field, value, schema));
  const terms = lists.length === 1 ? lists[0] : lists.flatMap((list) => (type === 'TEXT' ? [...list, GAP] : list));
  doc.setTerms(field, terms);
  if (type === 'TEXT' && !flags.has('NOINDEX')) for (const list of lists) doc.length += list.length * field.weight;
  const sortKey = flags.has('SORTABLE') && !flags.has('UNF') ? tagOf(field, values[0]) : values[0];
  if (sortKey !== terms[0]) doc.cells[2 * number + 1] = sortKey;
  return true;
}

/** A live key of an index's type. Its items are valid until the next write. */
export interface LiveKey {
  readonly key: string;
  readonly slot: number;
  readonly due: number;
  readonly items: Items;
}

function passes({ sources, expression }: KeyFilter, key: string, all: Values): boolean {
  // Many paths may lead to one large value, so loading has a limit too.
  const loading = new Meter();
  const row = sources.map((source) => {
    const value = source.name === KEY_PROPERTY ? key : all.value(source, 1, 0);
    loading.spend(bytesOf(value) / STEP_BYTES);
    return value;
  });
  return isTrue(expression(row, new Meter()));
}

/** Returns the doc of a key, or null if the index's `FILTER` leaves the key out. */
export function docOf(schema: Schema, { key, slot, due, items }: LiveKey): Doc | null {
  const doc = new Doc(key, slot, due, schema.fields.length);
  const all = new Values(items, schema.keyType);
  const failed = (failure: Failure) => Object.assign(doc, { failure, cells: [] });
  let bytes = 0;
  let belongs = false;
  try {
    belongs = schema.filter === null || passes(schema.filter, key, all);
    // A key with a field that expires may pass the filter later, so the index must be told when that happens.
    if (!belongs) return due === 0 ? null : failed('filtered');
    for (const field of schema.fields) {
      const values = all.at(field, MAX_INDEXED_BYTES);
      for (const value of values) bytes += value.length;
      if (bytes > MAX_INDEXED_BYTES) return failed('too large');
      if (!fill(doc, field, values, schema)) return failed('mistyped');
    }
  } catch (error) {
    // A path or the filter needs too much work.
    if (error instanceof ReplyError) return failed(belongs ? 'too large' : 'undecided');
    throw error;
  }
  return doc;
}
