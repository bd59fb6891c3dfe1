/**
 * Assigns the properties of an aggregation to the positions (*slots*) of its rows, and says how the first row of a
 * document is loaded. As in Redis, a field of the schema is loaded as soon as a step names it.
 */

import type { Allowance } from '../../base/budget.ts';
import { NO_ROOM_FOR_ROWS, ReplyError } from '../../base/errors.ts';
import type { Items } from '../../crdt/core/items.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { isArray } from '../../json/text.ts';
import { shown } from '../core/arguments.ts';
import type { Meter } from '../core/meter.ts';
import { bytesOf, operandOf, type Row, type Value } from '../core/values.ts';
import { Values } from '../index/doc.ts';
import {
  bytesOfSource,
  type Field,
  isField,
  KEY_PROPERTY,
  type Schema,
  type Source,
  sourceOf,
} from '../index/schema.ts';
import { isNormalized, wholeKey } from '../query/hits.ts';
import type { Content, Match } from '../query/local-search.ts';

/**
 * Every row has its *rank* in this slot: at first its key, and later its position. Ranks decide all ties, so a result
 * does not depend on which node has found a row, or when.
 */
export const RANK = 0;
export const MAX_PROPERTIES = 4096;

export interface Column {
  readonly name: string;
  readonly slot: number;
  /** True if the value comes from a document. A reply then shows all its digits. */
  readonly isLoaded: boolean;
  /** True if a reply shows a missing value as nil. Otherwise it omits the property. */
  readonly showsNull: boolean;
}

type Loader = (match: Match, key: { items: Items; values: Values }, meter: Meter) => Value;

const withoutAt = (name: string) => name.replace(/^@/, '');

/** The properties of the rows that a `GROUPBY` makes. */
export class Columns {
  /** The properties that a reply shows, in its order. */
  readonly shown = new Map<string, Column>();
  /** The slot with the names and values of the whole key (`LOAD *`), or null. */
  wholeKeySlot: number | null = null;
  width = RANK + 1;

  /** Returns a property that a step reads. Throws if there is none. */
  use(given: string): Column {
    const name = withoutAt(given);
    const column = this.shown.get(name) ?? this.loadImplicitly(name);
    if (column === null) throw new ReplyError(`Property \`${shown(name)}\` not loaded nor in schema`);
    return column;
  }

  /** Returns true if a step at this point could read the property in Redis too. */
  has(given: string): boolean {
    return this.shown.has(withoutAt(given));
  }

  /** Adds a property, or replaces one of the same name. Returns its slot. */
  define(name: string, isLoaded: boolean, showsNull = !isLoaded): number {
    const slot = this.addSlot();
    this.shown.set(name, { name, slot, isLoaded, showsNull });
    return slot;
  }

  protected addSlot(): number {
    if (this.width > MAX_PROPERTIES) throw new ReplyError(`ERR a row has at most ${MAX_PROPERTIES} properties`);
    return this.width++;
  }

  protected loadImplicitly(_name: string): Column | null {
    return null;
  }
}

/** Returns the first match of a JSON path as an index reads it: `null` is missing, and `true` and `false` are texts. */
function indexedValue(values: Values, source: Source): Value {
  const [json = 'null'] = values.at(source, 0);
  return json === 'null' ? null : json === 'true' || json === 'false' ? json : values.value(source, 1, 0);
}

/**
 * Returns a `SORTABLE` field of a JSON document as Redis keeps it for sorting. A reply shows all matches only from
 * dialect 3 on, and only if the path leads to an array or to several values.
 */
function sortableValue(values: Values, field: Field, dialect: number, maxBytes: number): Value {
  const [json = 'null', second] = values.at(field, dialect >= 3 ? maxBytes : 0);
  if (second === undefined && !isArray(json)) return indexedValue(values, field);
  return dialect >= 3 ? values.value(field, dialect, maxBytes) : operandOf(values.value(field, 3, 0));
}

/** The properties of rows that stand for documents. */
export class DocumentColumns extends Columns {
  private readonly schema: Schema;
  private readonly dialect: number;
  private readonly maxBytes: number;
  private readonly allowance: Allowance;
  private readonly loaders = new Map<number, Loader>([[RANK, ({ key }) => key]]);
  /** The properties that the query itself computes, which are its distances and the score. */
  private readonly computed = new Map<string, Loader>();
  /** The properties that have the text of a `SORTABLE` field in lower case, until a `LOAD` replaces that. */
  private readonly normalized = new Map<Column, Field>();
  private readsKeys = false;

  constructor(schema: Schema, dialect: number, maxBytes: number, allowance: Allowance) {
    super();
    this.allowance = allowance;
    this.schema = schema;
    this.dialect = dialect;
    this.maxBytes = maxBytes;
  }

  /** Adds a property that the query computes. Returns its slot. */
  compute(name: string, read: (match: Match, meter: Meter) => Value): number {
    const loader: Loader = (match, _, meter) => read(match, meter);
    const slot = this.define(name, false, false);
    this.computed.set(name, loader);
    this.loaders.set(slot, loader);
    return slot;
  }

  override has(given: string): boolean {
    return super.has(given) || this.schema.byName.has(withoutAt(given)) || withoutAt(given) === KEY_PROPERTY;
  }

  /** Adds a property for `LOAD`. As in Redis, a property that has been loaded or computed keeps its value. */
  load(given: string, name = withoutAt(given)): void {
    const old = this.shown.get(name);
    if (old !== undefined && !this.normalized.has(old)) return;
    const identifier = withoutAt(given);
    const computed = this.computed.get(identifier);
    const loader = computed ?? this.loaderOf(sourceOf(this.schema, identifier), true);
    this.loaders.set(this.define(name, computed === undefined, false), loader);
  }

  loadWholeKey(): void {
    const { schema, dialect, maxBytes } = this;
    this.readsKeys = true;
    this.wholeKeySlot ??= this.addSlot();
    this.loaders.set(this.wholeKeySlot, (_, { items }) =>
      [...wholeKey(items, schema.keyType, dialect, maxBytes)].flat(),
    );
    for (const [column, { name, identifier }] of this.normalized)
      if (name === identifier && this.shown.get(name) === column) this.load(name);
  }

  /** Returns how the rows are made. All steps must have been parsed. */
  content(): Content {
    const loaders = [...this.loaders];
    return {
      readsKeys: this.readsKeys,
      of: (match, items, meter) => {
        const row: Row = new Array(this.width).fill(null);
        const key = items && { items, values: new Values(items, this.schema.keyType) };
        let bytes = 0;
        for (const [slot, loader] of loaders) {
          row[slot] = loader(match, key!, meter);
          // A row is counted only when it is complete, and may load one large value under many names.
          bytes += bytesOf(row[slot]);
          if (bytes > this.maxBytes) throw NO_ROOM_FOR_ROWS;
        }
        return row;
      },
    };
  }

  protected override loadImplicitly(name: string): Column | null {
    const source = sourceOf(this.schema, name);
    const isInWholeKey = this.wholeKeySlot !== null && this.schema.keyType === HASH;
    if (!isField(source) && name !== KEY_PROPERTY && !isInWholeKey) return null;
    const slot = this.define(name, true);
    this.loaders.set(slot, this.loaderOf(source, false));
    if (!isInWholeKey && this.schema.keyType === HASH && isField(source) && isNormalized(source))
      this.normalized.set(this.shown.get(name)!, source);
    return { name, slot, isLoaded: true, showsNull: false };
  }

  /** @param isNamedByLoad false if only a step has named the field, which then has the value by which it sorts */
  private loaderOf(source: Source, isNamedByLoad: boolean): Loader {
    const { dialect, maxBytes } = this;
    const isAsStored = isNamedByLoad || this.wholeKeySlot !== null;
    this.allowance.take(bytesOfSource(source));
    if (source.identifier === KEY_PROPERTY) return ({ key }) => key;
    if (isField(source) && this.isInDoc(source, isAsStored)) return ({ doc }) => doc.sortKey(source);
    this.readsKeys = true;
    if (source.path !== null && isField(source) && source.flags.has('SORTABLE') && (!isNamedByLoad || dialect >= 3))
      return (_, { values }) => sortableValue(values, source, dialect, maxBytes);
    return (_, { values }) => values.value(source, dialect, maxBytes);
  }

  /** Returns true if the index has the field's value, so that the key need not be read. */
  private isInDoc(field: Field, isAsStored: boolean): boolean {
    if (field.type === 'GEO' || field.type === 'VECTOR') return false;
    if (this.schema.keyType === HASH) return !isAsStored || !isNormalized(field);
    // Of a JSON array the index has only the first element at hand, where `LOAD` and dialect 3 show the whole array.
    return !isAsStored && !isNormalized(field) && this.dialect < 3;
  }
}
