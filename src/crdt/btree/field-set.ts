/**
 * A sorted set of byte strings for in-memory indexes. The strings are kept in the leaves of a B-tree, outside the
 * JavaScript heap, and take about four bytes more than their length.
 */
import { textOf } from '../../base/bytes.ts';
import { BTree, type Codec, Cursor } from './btree.ts';

const FIELD_CODEC: Codec<string> = {
  fieldOf: (field) => field,
  write: () => {},
  read: ({ buffer, fieldAt, fieldEnd }, field) => field ?? textOf(buffer, fieldAt, fieldEnd),
};
const CURSOR = new Cursor<string>();

/** The estimated memory of an empty set, in bytes. */
const EMPTY_BYTES = 500;

/** Returns the lowest string that sorts after all strings that begin with `prefix`, which must not be all 0xff. */
export function afterPrefix(prefix: string): string {
  let last = prefix.length - 1;
  while (prefix.charCodeAt(last) === 0xff) last--;
  return prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}

export class FieldSet extends BTree<string> {
  constructor() {
    super(FIELD_CODEC, CURSOR);
  }

  /** The estimated memory of the set, in bytes. */
  get bytes(): number {
    return EMPTY_BYTES + this.memoryBytes;
  }

  has(field: string): boolean {
    return this.seek(field).found;
  }

  /** Returns the number of strings that begin with `prefix`. */
  countWith(prefix: string): number {
    return this.rank(afterPrefix(prefix)) - this.rank(prefix);
  }

  /**
   * Visits the rest of each string that begins with `prefix`, in order, until `visit` returns false. The set must not
   * change meanwhile.
   * @param from The lowest rest to visit.
   */
  eachWith(prefix: string, from: string, visit: (rest: string) => unknown): void {
    this.walk(this.rank(prefix + from), 1, (field) => field.startsWith(prefix) && visit(field.slice(prefix.length)));
  }
}
