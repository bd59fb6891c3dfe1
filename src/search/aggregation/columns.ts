/**
 * Assigns the properties of an aggregation to the positions (*slots*) of its rows, and says how the first row of a
 * document is loaded. As in Redis, a field of the schema is loaded as soon as a step names it.
 */
import { ReplyError } from '../../base/errors.ts';
import type { Items } from '../../crdt/core/items.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { type Allowance, NO_ROOM_FOR_ROWS } from '../core/allowance.ts';
import { shown } from '../core/arguments.ts';
import type { Meter } from '../core/meter.ts';
import { bytesOf, type Row, type Value } from '../core/values.ts';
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
import { wholeKey } from '../query/hits.ts';
import type { Content, Match } from '../query/local-search.ts';

/**
 * Every row has its *rank* in this slot: at first its key, and later its position. Ranks decide all ties, so a result
 * does not depend on which node has found a row, or when.
 */
export const RANK = 0;
const MAX_PROPERTIES = 4096;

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

/** The properties of rows that stand for documents. */
export class DocumentColumns extends Columns {
  private readonly schema: Schema;
  private readonly dialect: number;
  private readonly maxBytes: number;
  private readonly allowance: Allowance;
  private readonly loaders = new Map<number, Loader>([[RANK, ({ key }) => key]]);
  /** The properties that the query itself computes, which are its distances and the score. */
  private readonly computed = new Map<string, Loader>();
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

  /** Adds a property for `LOAD`. */
  load(given: string, name = withoutAt(given)): void {
    const identifier = withoutAt(given);
    const computed = this.computed.get(identifier);
    const loader = computed ?? this.loaderOf(sourceOf(this.schema, identifier), false);
    this.loaders.set(this.define(name, computed === undefined, false), loader);
  }

  loadWholeKey(): void {
    const { schema, dialect, maxBytes } = this;
    this.readsKeys = true;
    this.wholeKeySlot ??= this.addSlot();
    this.loaders.set(this.wholeKeySlot, (_, { items }) =>
      [...wholeKey(items, schema.keyType, dialect, maxBytes)].flat(),
    );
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
    // `LOAD *` shows a hash's field anyway, and as it is stored.
    const isShown = !isInWholeKey || name === KEY_PROPERTY || source.identifier !== name;
    const slot = isShown ? this.define(name, true) : this.addSlot();
    this.loaders.set(slot, this.loaderOf(source, this.wholeKeySlot === null));
    return { name, slot, isLoaded: true, showsNull: false };
  }

  /** @param mayNormalize true if a `SORTABLE` field of a hash may come in lower case, as it does in Redis */
  private loaderOf(source: Source, mayNormalize: boolean): Loader {
    this.allowance.take(bytesOfSource(source));
    if (source.identifier === KEY_PROPERTY) return ({ key }) => key;
    if (isField(source) && this.isInDoc(source, mayNormalize)) return ({ doc }) => doc.sortKey(source);
    this.readsKeys = true;
    return (_, { values }) => values.value(source, this.dialect, this.maxBytes);
  }

  /** Returns true if the index has the field's value, so that the key need not be read. */
  private isInDoc({ type, flags }: Field, mayNormalize: boolean): boolean {
    if (type === 'GEO' || type === 'VECTOR') return false;
    const isNormalized =
      type !== 'NUMERIC' && flags.has('SORTABLE') && !flags.has('UNF') && !flags.has('CASESENSITIVE');
    // Of a JSON array the index has only the first element at hand, where `LOAD` shows the whole array.
    return this.schema.keyType === HASH ? mayNormalize || !isNormalized : mayNormalize && !isNormalized;
  }
}
