/**
 * The *directory* of a large collection lists its B-tree leaves, so that the trees can be built without reading any
 * leaf. The directory is stored in rows of its own, called *pages*, and a checkpoint writes only the changed pages.
 *
 * The directory is only an index, and holds nothing that the leaves don't. If it is missing, is damaged or disagrees
 * with the key's row, the collection is read whole.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { crcOf } from '../../base/hash.ts';
import { MAX_DIRECTORY_LEAF_BYTES } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { AbsentLeaves } from '../../crdt/btree/absent-leaves.ts';
import { Leaf } from '../../crdt/btree/leaf.ts';
import type { LeafRows } from '../../crdt/state/encoding.ts';
import { mayBePartial } from '../../crdt/state/needed-leaves.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { EntryRow } from '../../ports/engine.ts';
import { numberOfRow } from './leaf-rows.ts';

/** A collection with fewer leaves than this has no directory, and is loaded and unloaded as a whole. */
export const LEAST_LISTED_LEAVES = tunable('directory-least-leaves', 8, 2);
/**
 * A new page begins at each leaf whose row number is a multiple of this, and takes that leaf's number. So a new leaf
 * does not shift the contents of the other pages.
 */
const PAGE_LEAVES = 128;
/** Replaces the checksum of a page that is damaged or must be written again. */
export const NO_CHECKSUM = -1;
const CHECKSUM_BYTES = 4;

/** A page that is not encoded yet. It shares the leaves' first fields, because a copy of all of them can be large. */
export interface Page {
  readonly row: number;
  readonly kind: string;
  readonly isOrder: boolean;
  readonly firsts: string[];
  /** The row number, version and count of items of each leaf. */
  readonly numbers: number[];
}

const scratch = ByteWriter.scratch();

/** Returns a page's checksum, or `NO_CHECKSUM` if the page is damaged. */
export function checksumOfPage(bytes: Buffer): number {
  if (bytes.length <= CHECKSUM_BYTES) return NO_CHECKSUM;
  const crc = crcOf(bytes, CHECKSUM_BYTES, bytes.length);
  return crc === bytes.readUInt32LE(0) ? crc : NO_CHECKSUM;
}

/**
 * Updates `state.directory`. Returns the pages that must be written, and the numbers of the pages to delete.
 * @param trees the leaves of each tree in order, with their row numbers and versions already assigned
 */
export function updateDirectory(state: KeyState, trees: readonly Leaf[][]): { changed: Page[]; obsolete: number[] } {
  const before = state.directory;
  const now = new Map<number, number>();
  const changed: Page[] = [];
  const count = trees.reduce((n, leaves) => n + leaves.length, 0);
  let room = count * MAX_DIRECTORY_LEAF_BYTES;
  if ((state.isOneCollection || mayBePartial(state)) && LEAST_LISTED_LEAVES.isReachedBy(count)) {
    const { kind } = state.collections().find((items) => items.size > 0)!;
    for (const leaves of trees)
      for (let from = 0, to = 1; from < leaves.length && room >= 0; from = to++) {
        while (to < leaves.length && leaves[to].row % PAGE_LEAVES !== 0) to++;
        const page = pageOf(kind, leaves.slice(from, to));
        scratch.reset();
        const crc = encodePage(scratch, page, room);
        room -= scratch.pos;
        now.set(page.row, crc);
        if (before?.get(page.row) !== crc) changed.push(page);
      }
  }
  state.directory = room < 0 || now.size === 0 ? null : now;
  const obsolete = [...(before?.keys() ?? [])].filter((row) => !state.directory?.has(row));
  return { changed: state.directory === null ? [] : changed, obsolete };
}

function pageOf(kind: string, leaves: readonly Leaf[]): Page {
  const numbers: number[] = [];
  for (const { row, version, count } of leaves) numbers.push(row, version, count);
  return { row: leaves[0].row, kind, isOrder: leaves[0].isOfOrder, firsts: leaves.map((x) => x.firstField()), numbers };
}

/** Appends a page to `w`, and returns its checksum. The page is cut short once it exceeds `room` bytes. */
export function encodePage(w: ByteWriter, { kind, isOrder, firsts, numbers }: Page, room = Infinity): number {
  const start = w.pos;
  w.u32(0);
  w.rawStr(kind);
  w.u8(isOrder ? 1 : 0);
  let previous = '';
  for (let i = 0; i < firsts.length && w.pos - start <= room; i++) {
    const first = firsts[i];
    let shared = 0;
    while (shared < previous.length && previous.charCodeAt(shared) === first.charCodeAt(shared)) shared++;
    w.varint(shared);
    w.str(first.slice(shared));
    for (let at = 3 * i; at < 3 * i + 3; at++) w.varint(numbers[at]);
    previous = first;
  }
  const crc = crcOf(w.buf, start + CHECKSUM_BYTES, w.pos);
  w.buf.writeUInt32LE(crc, start);
  return crc;
}

/** Decodes a page whose checksum is right. */
function decodePage(row: EntryRow): Page {
  const r = new ByteReader(row.payload, CHECKSUM_BYTES);
  const kind = r.rawStr(1);
  const isOrder = r.u8() === 1;
  const firsts: string[] = [];
  const numbers: number[] = [];
  for (scratch.reset(); !r.done;) {
    scratch.pos = r.varint();
    scratch.rawStr(r.str());
    firsts.push(scratch.latin1());
    numbers.push(r.varint(), r.varint(), r.varint());
  }
  return { row: numberOfRow(row), kind, isOrder, firsts, numbers };
}

/** Keeps the stored pages of a directory up to date while the `pruner` changes stored leaves. */
export class StoredDirectory {
  /** The page that lists each leaf, by the leaf's row number. */
  private readonly pages = new Map<number, { page: Page; bytes: number }>();
  private readonly changed = new Set<Page>();

  /** @param rows the directory's rows. A damaged one is left out, and so stays damaged */
  constructor(rows: readonly EntryRow[]) {
    for (const row of rows) {
      if (checksumOfPage(row.payload) === NO_CHECKSUM) continue;
      const listed = { page: decodePage(row), bytes: row.payload.length };
      for (let at = 0; at < listed.page.numbers.length; at += 3) this.pages.set(listed.page.numbers[at], listed);
    }
  }

  /** Lists `leaf` as a row's content, or unlists the row if the leaf is empty. Returns the further bytes to write. */
  replace(row: number, leaf: Leaf): number {
    const listed = this.pages.get(row);
    if (listed === undefined) return 0;
    const { page } = listed;
    const i = page.firsts.findIndex((_, n) => page.numbers[3 * n] === row);
    if (leaf.count === 0) {
      page.firsts.splice(i, 1);
      page.numbers.splice(3 * i, 3);
    } else {
      page.firsts[i] = leaf.firstField();
      page.numbers.splice(3 * i, 3, row, leaf.version, leaf.count);
    }
    if (this.changed.has(page)) return 0;
    this.changed.add(page);
    return listed.bytes;
  }

  /** Returns the pages that have changed since the last call. */
  takeChanged(): Page[] {
    const pages = [...this.changed];
    this.changed.clear();
    return pages;
  }
}

/** Builds a new state's B-trees from the pages of its directory. All leaves start out absent, that is, on disk only. */
export class DirectoryReader {
  private readonly state: KeyState;
  private readonly absent = new AbsentLeaves();
  private readonly items: Leaf[] = [];
  private readonly order: Leaf[] = [];
  private readonly rows: LeafRows = { count: 0, sum: 0 };
  private kind = '';

  constructor(state: KeyState) {
    this.state = state;
  }

  /** Adds the leaves that a page lists. Returns false if the page is damaged. */
  add(page: EntryRow): boolean {
    const { state, rows } = this;
    const crc = checksumOfPage(page.payload);
    if (crc === NO_CHECKSUM) return false;
    (state.directory ??= new Map()).set(numberOfRow(page), crc);
    const { kind, isOrder: isOfOrder, firsts, numbers } = decodePage(page);
    this.kind = kind;
    for (let i = 0; i < firsts.length; i++) {
      const leaf = new Leaf();
      leaf.row = numbers[3 * i];
      leaf.version = numbers[3 * i + 1];
      leaf.count = numbers[3 * i + 2];
      leaf.isOfOrder = isOfOrder;
      leaf.unload(this.absent, firsts[i]);
      (isOfOrder ? this.order : this.items).push(leaf);
      rows.count++;
      rows.sum += leaf.version;
      state.lastRow = Math.max(state.lastRow, leaf.row);
      state.lastVersion = Math.max(state.lastVersion, leaf.version);
    }
    return true;
  }

  /**
   * Attaches the trees to the state, and returns the number of leaves and the sum of their versions. Returns null if
   * the collection must be read whole.
   */
  finish(): LeafRows | null {
    const { state, items, order } = this;
    if (items.length === 0) return null;
    state.adoptLeaves(this.kind, items, order);
    if (!mayBePartial(state)) return null;
    state.setAbsent(this.absent);
    return this.rows;
  }
}
