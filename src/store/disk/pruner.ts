/**
 * *Prunes* the rows of large collections ahead of a checkpoint: takes the removed items out of their stored leaves, in
 * transactions that fit on a nearly full disk. The checkpoint itself writes a key in one transaction, whose pages must
 * all pass through the write-ahead log, so it can't be the one to free a key that is larger than the free space.
 *
 * Invariant: after each transaction the key's rows are a sound state, with the same context and journal position as
 * before. They lack only items whose removal the journal has fsynced. A replay removes those items again, which changes
 * nothing, and so arrives at the same key.
 */
import type { Task } from '../../background/task.ts';
import { ByteWriter } from '../../base/bytes.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { encodeReducedHead, type Reduction } from '../../crdt/state/encoding.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { changeRows, type Engine, type EntryRow, type KeyRow, type RowBatch } from '../../ports/engine.ts';
import { positionOf } from '../../ring/position.ts';
import type { Journal } from '../journal/journal.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { encodePage, NO_CHECKSUM, StoredDirectory } from './directory.ts';
import {
  DIRECTORY,
  decodeLeaf,
  encodeLeaf,
  encodeRowName,
  ITEMS,
  isLeafRow,
  numberOfRow,
  ORDER,
  type RowName,
  readLeafRow,
  rowBefore,
} from './leaf-rows.ts';
import { entryPages, PAGE_BYTES } from './pages.ts';
import { leafSummaryOfRow } from './rows.ts';
import { outdatedRows, Survivors } from './survivors.ts';

/** The disk space that changing one leaf's row may take beyond the row's bytes: four pages of the write-ahead log. */
const LEAF_ROOM_BYTES = 4 * 4096;

/** A leaf as its row holds it, and what is left of it. `left` has the row's new version, or no items. */
interface PrunedLeaf {
  readonly stored: Leaf;
  readonly left: Leaf;
}

/** The progress of pruning one key. */
interface Job {
  readonly state: KeyState;
  readonly survivors: Survivors;
  readonly directory: StoredDirectory;
  /** The key's row as the last transaction has left it. */
  row: KeyRow;
}

export class Pruner {
  /** The checksum that each state had when it was last pruned, so that a failing checkpoint does not read it again. */
  private readonly prunedAt = new WeakMap<KeyState, number>();
  private readonly engine: Engine;
  private readonly journal: Journal;
  private readonly task: Task;
  private readonly nextRoom: () => Promise<number>;

  /** @param nextRoom returns the disk space in bytes that the next transaction may take, or rejects to end the work */
  constructor(engine: Engine, journal: Journal, task: Task, nextRoom: () => Promise<number>) {
    this.engine = engine;
    this.journal = journal;
    this.task = task;
    this.nextRoom = nextRoom;
  }

  /** Estimates the disk space in bytes that one transaction would take to replace or delete a key's outdated leaves. */
  roomFor({ state }: StoredKey): number {
    if (!state?.rowChanges) return 0;
    return LEAF_ROOM_BYTES * (outdatedRows(state)?.length ?? state.lastRow);
  }

  /** Prunes the rows of a changed key. A damaged row ends the work on that key, and is left to its next reader. */
  async prune(object: StoredKey): Promise<void> {
    const { state } = object;
    // The engine deletes the entry rows of a deleted key by itself, without reading them.
    if (!state?.rowChanges || state.count <= 1 || this.prunedAt.get(state) === state.checksum()) return;
    const checksum = state.checksum();
    const survivors = new Survivors(state);
    const outdated = outdatedRows(state);
    await this.journal.flush();
    await this.journal.sync(true);
    const rows = await this.engine.load([object.db, positionOf(object.slot, object.key)]);
    const row = rows.find(({ key }) => key === object.key);
    if (row === undefined || leafSummaryOfRow(row) === null) return;
    const names = outdated ?? (await this.storedLeaves(row));
    // The order by score goes first, so that it never lists an item that the rows lack. Within a tree, the leaves with
    // neighbouring numbers were mostly written together, and so share their pages.
    names.sort((a, b) => Number(b.prefix === ORDER) - Number(a.prefix === ORDER) || a.row - b.row);
    const job: Job = { state, survivors, row, directory: await this.directoryOf(row) };
    try {
      for (let at = 0; at < names.length;) at = await this.pruneSome(job, names, at);
    } finally {
      survivors.forgetDeletedRows();
    }
    this.prunedAt.set(state, checksum);
  }

  private async storedLeaves(row: KeyRow): Promise<RowName[]> {
    const names: RowName[] = [];
    for await (const page of entryPages(this.engine, row))
      for (const e of page) if (isLeafRow(e)) names.push({ prefix: e.field.charAt(0), row: numberOfRow(e) });
    return names;
  }

  private async directoryOf(row: KeyRow): Promise<StoredDirectory> {
    const pages: EntryRow[] = [];
    for await (const page of entryPages(this.engine, row, rowBefore(DIRECTORY)))
      for (const e of page) if (e.field.charAt(0) === DIRECTORY) pages.push(e);
    return new StoredDirectory(pages);
  }

  /** Prunes as many leaves from names[at] on as fit into one transaction. Returns the index of the next leaf. */
  private async pruneSome(job: Job, names: readonly RowName[], at: number): Promise<number> {
    let room = Math.min(PAGE_BYTES.value, await this.nextRoom());
    const leaves: PrunedLeaf[] = [];
    const gone: Reduction = { entries: 0, bytes: 0, checksum: 0, count: 0, sum: 0 };
    let read: (EntryRow | null)[] = [];
    do {
      if (this.task.mustYield()) await this.task.turn();
      if (read.length === 0) read = await this.readAhead(job.row, names, at, room);
      const found = read.shift() ?? null;
      at++;
      // A failed checkpoint may have given a leaf its number, and no row.
      if (found === null) continue;
      const stored = decodeLeaf(found);
      if (stored === null) return names.length;
      const left = job.survivors.filter(stored, gone);
      if (left === stored) continue;
      left.version = left.count === 0 ? 0 : ++job.state.lastVersion;
      gone.count += left.count === 0 ? 1 : 0;
      gone.sum += stored.version - left.version;
      room -= LEAF_ROOM_BYTES + found.payload.length + left.size + job.directory.replace(stored.row, left);
      leaves.push({ stored, left });
    } while (room > 0 && at < names.length);
    if (leaves.length > 0) await this.commit(job, leaves, gone);
    return at;
  }

  /** Reads the rows from names[at] on concurrently, about as many as can be changed within `room` bytes. */
  private readAhead(row: KeyRow, names: readonly RowName[], at: number, room: number): Promise<(EntryRow | null)[]> {
    const { bytes, count } = leafSummaryOfRow(row)!;
    const fitting = Math.ceil(room / (LEAF_ROOM_BYTES + bytes / Math.max(1, count)));
    return Promise.all(names.slice(at, at + Math.max(1, fitting)).map((name) => readLeafRow(this.engine, row, name)));
  }

  private async commit(job: Job, leaves: readonly PrunedLeaf[], gone: Reduction): Promise<void> {
    const { row, state } = job;
    const w = new ByteWriter();
    const batch: RowBatch = { bytes: w.buf, puts: [], deletes: [], entryPuts: [], entryDeletes: [], entryClears: [] };
    const key = [row.db, row.pos, 0, row.key.length];
    w.rawStr(row.key);
    // A row that keeps some items is deleted and inserted again, not updated. SQLite then stores the rest elsewhere, so
    // the pages of the old, larger value become free and can be returned to the system.
    const replace = (name: RowName, encode: (() => unknown) | null) => {
      const named = [...key, ...encodeRowName(w, name)];
      batch.entryDeletes.push(named);
      if (encode === null) return;
      const start = w.pos;
      encode();
      batch.entryPuts.push([...named, start, w.pos - start]);
    };
    for (const { stored, left } of leaves) {
      const snapshot = { leaf: left, row: stored.row, version: left.version, isOrder: stored.isOfOrder };
      const name = { prefix: stored.isOfOrder ? ORDER : ITEMS, row: stored.row };
      replace(name, left.count === 0 ? null : () => encodeLeaf(w, snapshot));
    }
    for (const page of job.directory.takeChanged()) {
      replace({ prefix: DIRECTORY, row: page.row }, page.firsts.length === 0 ? null : () => encodePage(w, page));
      (state.directory ??= new Map()).set(page.row, NO_CHECKSUM);
    }
    const head = w.pos;
    encodeReducedHead(w, row.state, gone);
    batch.puts.push([...key, row.deadline, head, w.pos - head, 1, row.position?.batch ?? 0, row.position?.offset ?? 0]);
    batch.bytes = w.buf.subarray(0, w.pos) as Buffer;
    await changeRows(this.engine, async () => {
      await this.task.runPiece(() => this.engine.writeRows(batch));
      return {};
    });
    job.row = { ...row, state: batch.bytes.subarray(head) as Buffer };
    for (const { stored, left } of leaves) job.survivors.onStored(stored.row, left);
  }
}
