/**
 * The entries of a group's log at one node, with the indexes that say how far they have got. `log.ts` decides what
 * happens to them.
 *
 * An entry is *decided* (committed) when a majority has it in its log on disk. It is *settled* when a majority also has
 * it in its store on disk, and may then leave the log. The indexes of a log keep this order:
 *
 *     first - 1 <= stored <= applied <= decided <= last
 *
 * Replicas exchange only decided writes, so merging any two stores gives a valid state. The log therefore needs no
 * snapshots. A voter that has missed settled entries clears `isWhole`, and catches up by anti-entropy (`copies.ts`).
 *
 * All this assumes that no voter forgets what it has saved. After an undetected rollback of a disk, two majorities may
 * have decided different entries, which is a *fork*. What another voter sends is therefore never asserted to agree with
 * this log. A voter that finds a fork takes the leader's log, and merges the stores by anti-entropy.
 */
import { assert } from '../../base/assert.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { areAlike, bytesOf, type Entry, type Head, type Tail } from './protocol.ts';

/** A follower keeps at most this many bytes of settled entries that its store has not applied yet. */
export const MAX_BACKLOG_BYTES = tunable('group-backlog-bytes', 32 * 1024 * 1024, 256);

export class LogEntries {
  head: Head;
  /** The index of the last entry that this node knows to be decided. */
  decided: number;
  /** The index of the last entry that has been applied to the store. */
  applied: number;
  /** The index of the last entry whose writes the store has fsynced. */
  stored: number;
  /** The total size of the entries in the log. */
  bytes: number;
  /**
   * Counts the times that the store was found to be possibly incomplete. An fsync or a comparison of stores notes this
   * count when it begins, and its result is ignored if the count has changed meanwhile.
   */
  gaps = 0;
  /** Counts the times that another voter's log has contradicted what this voter knew to be decided. */
  forks = 0;
  protected entries: Entry[];
  /**
   * The index of the first entry that the next save must write. It is infinite if only the head has changed, and null
   * if nothing has changed since the last save began.
   */
  protected unsavedFrom: number | null = null;

  /** @param entries the entries found on disk, beginning with index `head.first` */
  constructor(head: Head, entries: readonly Entry[]) {
    this.head = { ...head };
    this.entries = [...entries];
    this.bytes = bytesOf(entries);
    this.decided = head.first - 1;
    this.applied = head.first - 1;
    this.stored = head.first - 1;
  }

  get last(): number {
    return this.head.first + this.entries.length - 1;
  }

  get tail(): Tail {
    return { ballot: this.head.ballot, first: this.head.first, entries: [...this.entries] };
  }

  entryAt(index: number): Entry {
    assert(index >= this.head.first && index <= this.last, 'the index of an entry that is read lies within the log');
    return this.entries[index - this.head.first];
  }

  /** Returns the entries from this index on. */
  entriesFrom(index: number): Entry[] {
    return this.entries.slice(index - this.head.first);
  }

  /** Makes `index` the last decided, applied and stored entry, for a log that restarts after it. */
  protected resetIndexes(index: number): void {
    this.decided = index;
    this.applied = index;
    this.stored = index;
  }

  /** Checks the log's invariants. It runs once for each save, and not for each command. */
  protected assertInvariants(): void {
    const { first, ballot, promised } = this.head;
    assert(first - 1 <= this.stored || breaks.settlesEarly, 'an entry leaves the log only after it is stored');
    assert(this.stored <= this.applied, 'only applied entries are stored');
    assert(this.applied <= this.decided, 'only decided entries are applied');
    assert(this.decided <= this.last, 'the log reaches at least to its last decided entry');
    assert(ballot <= promised, 'a voter accepts entries only under a ballot that it has promised');
  }

  /**
   * Marks the log as needing a save.
   * @param from the index of the first entry that has changed; omitted if only the head has changed
   */
  protected change(from = Number.POSITIVE_INFINITY): void {
    this.unsavedFrom = Math.min(from, this.unsavedFrom ?? from);
  }

  protected add(entry: Entry): void {
    this.entries.push(entry);
    this.bytes += bytesOf([entry]);
    this.change(this.last);
  }

  /** Replaces this node's log with the complete log of a leader or voter. */
  protected install(tail: Tail): void {
    const { ballot, first, entries } = tail;
    const { head } = this;
    const isFork = this.contradicts(tail);
    const from = isFork ? first : Math.max(first, head.first);
    if (isFork) this.forks++;
    if (isFork || first > this.decided + 1) {
      this.doubt();
      this.entries = [];
      head.first = first;
      this.resetIndexes(first - 1);
    }
    this.entries = [...this.entries.slice(0, from - head.first), ...entries.slice(from - first)];
    this.bytes = bytesOf(this.entries);
    head.ballot = ballot;
    this.change(from);
    assert(this.last >= this.decided, 'an installed log reaches to the last decided entry');
  }

  /** Returns true if the log of a later ballot lacks an entry that this voter knows to be decided. */
  private contradicts({ first, entries }: Tail): boolean {
    if (first + entries.length - 1 < this.decided) return true;
    for (let index = Math.max(first, this.head.first); index <= this.decided; index++)
      if (!areAlike(this.entryAt(index), entries[index - first])) return true;
    return false;
  }

  /**
   * Removes settled entries from the start of the log. An entry stays until this node's own store has it on disk too,
   * so that the store misses nothing.
   * @param first the index of the first entry that is not settled
   */
  protected trim(first: number): void {
    const lastToRemove = Math.min(first - 1, breaks.settlesEarly ? this.applied : this.stored);
    const count = lastToRemove + 1 - this.head.first;
    if (count <= 0) return;
    this.bytes -= bytesOf(this.entries.splice(0, count));
    this.head.first += count;
    this.change();
  }

  /**
   * Drops the settled entries if the store is far behind them. The leader does not wait for a slow store, so the log
   * would grow without limit. The store then catches up by anti-entropy, as if this voter had missed the entries.
   * @param first the index of the first entry that is not settled
   */
  protected skipBacklog(first: number): void {
    if (first - 1 <= this.applied || !MAX_BACKLOG_BYTES.isExceededBy(this.bytes)) return;
    const backlog = this.entries.slice(this.applied + 1 - this.head.first, first - this.head.first);
    if (!MAX_BACKLOG_BYTES.isExceededBy(bytesOf(backlog))) return;
    this.doubt();
    this.decided = Math.max(this.decided, first - 1);
    this.applied = first - 1;
    this.stored = first - 1;
    this.trim(first);
  }

  // ------------------------------------------------------------------ the store

  onApplied(index: number): void {
    assert(index === this.applied + 1 && index <= this.decided, 'only decided entries are applied, and in index order');
    this.applied = index;
  }

  /** Records that the store may lack settled entries, so that it must catch up from other voters. */
  doubt(): void {
    this.head.isWhole = false;
    this.gaps++;
    this.change();
  }

  /**
   * Records that the store has caught up, and has all settled entries on disk.
   * @param gaps the value of `this.gaps` before the stores were compared
   */
  onWhole(gaps: number): void {
    if (gaps !== this.gaps) return;
    this.head.isWhole = true;
    this.change();
  }

  /**
   * Records that this node is receiving the group's keys as a voter of the next configuration, and must not drop them.
   */
  keep(): void {
    if (this.head.keeps) return;
    this.head.keeps = true;
    this.change();
  }
}
