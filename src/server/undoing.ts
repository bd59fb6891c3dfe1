/**
 * Takes back what commands have written in a cluster: writes whose replies were taken back (`verdicts`), and runs of a
 * forwarded command of which another run counts (`cluster/voids`).
 *
 * What no replica has taken is erased. Anything else is undone by an event of its own. That may meet what others have
 * written meanwhile, and all replicas still reach one state (docs/ARCHITECTURE.md, *When a write is refused*).
 *
 * An undone command that was forwarded will run again, but its name and reply have gone out with its write. So the undo
 * carries the name without a reply (`Requests.undone`): a node that is asked for the command then knows of no run.
 */
import type { Dot } from '../causality/dot.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { Peer } from '../cluster/peers.ts';
import type { Done } from '../cluster/requests.ts';
import { isUntaken } from '../cluster/tally.ts';
import type { RequestName, Ticket } from '../cluster/ticket.ts';
import { versionIn } from '../commands/dynamo.ts';
import type { Log } from '../ports/log.ts';
import type { Argv } from '../resp/argv.ts';
import type { Hole } from '../session/client.ts';
import { erase } from '../store/erase.ts';
import type { KeyPlace } from '../store/keyspace.ts';
import type { Store } from '../store/store.ts';
import { ALL, type ComesBack, type UndoRecord } from '../store/undo-log.ts';
import { REGISTER, STREAM } from '../types/kinds.ts';
import type { KeyState } from '../types/state.ts';
import { idText } from '../types/stream.ts';
import { isGroup, isPending, pendingId } from '../types/stream-groups.ts';
import { argumentsOf, groupsOf, type Operation, type Operations } from './operations.ts';
import { type HasSeen, type OtherRuns, SEEN } from './other-runs.ts';
import type { Output } from './output.ts';
import type { Runner } from './runner.ts';

/** An operation whose reply was taken back. */
export interface Taken {
  ticket: Ticket;
  op: Operation;
  argv: Argv;
  hole: Hole;
  places: KeyPlace[];
}

export const nameOf = ({ db, key }: KeyPlace) => `${db.index}:${key}`;

export class Undoing {
  /** Writes that were undone; runs that were undone because another one counts. */
  readonly stats = { undone: 0, twice: 0 };
  /** Called for such a run: its reply may not have gone out yet. */
  onVoid: (ticket: Ticket, op: Operation, done: Done) => void = () => {};
  private readonly cluster: Cluster;
  private readonly store: Store;
  private readonly output: Output;
  private readonly log: Log;
  private readonly operations: Operations;
  private readonly otherRuns: OtherRuns;

  constructor({ store, output, log }: Runner, cluster: Cluster, operations: Operations, otherRuns: OtherRuns) {
    this.cluster = cluster;
    this.store = store;
    this.output = output;
    this.log = log;
    this.operations = operations;
    this.otherRuns = otherRuns;
  }

  /** Takes back what the operations have written, the latest first. Returns whether anything was erased. */
  undoAll(runs: readonly Taken[]): boolean {
    const { undoLog } = this.store.keys;
    const writes = runs.filter(({ op }) => op.wrote && !op.undone).reverse();
    // what later ones have removed of earlier ones must not come back in between
    for (const { op } of runs) undoLog.doom(op.changes);
    const erased = this.eraseUntaken(writes);
    for (const { op } of writes) {
      op.undone = true;
      const request = this.cluster.requests.undone(op.tag, op.number);
      for (let c = op.changes; c !== null; c = c.next) if (!erased.has(c)) this.undo(c, ALL, null, request);
    }
    for (const { op } of runs) undoLog.forget(op.changes);
    return erased.size > 0;
  }

  /** Erases the writes to those keys of which no replica has taken any. Returns their changes. */
  private eraseUntaken(writes: readonly Taken[]): Set<UndoRecord> {
    const { keys } = this.store;
    const byKey = new Map<string, { changes: UndoRecord[]; isTaken: boolean }>();
    for (const { ticket, op, places } of writes)
      for (let c = op.changes; c !== null; c = c.next) {
        const { db, key } = c.o;
        const name = `${db}:${key}`;
        const one = byKey.get(name) ?? { changes: [], isTaken: false };
        byKey.set(name, one);
        one.changes.push(c);
        // only the keys that it names have been kept from other nodes
        one.isTaken ||= !places.some((place) => nameOf(place) === name);
        one.isTaken ||= !isUntaken(ticket, op.n, groupsOf(op), db, key);
      }
    const erased = new Set<UndoRecord>();
    for (const { changes, isTaken } of byKey.values()) {
      const { db, key, slot } = changes[0].o;
      if (isTaken || !keys.isResident(keys.databases[db], key, slot) || !erase(keys, changes)) continue;
      this.stats.undone += changes.length;
      keys.undoneAt[slot]++;
      this.output.wake();
      for (const c of changes) erased.add(c);
    }
    return erased;
  }

  /**
   * Undoes one change of an operation, by an event of its own. Returns false if nothing of the change is left.
   * @param comesBack says what the run that counts has not removed
   * @param other the version that it has made
   * @param request the command's name, if it will run again: nobody may use the reply of this run
   */
  private undo(
    change: UndoRecord,
    comesBack: ComesBack = ALL,
    other: Dot | null = null,
    request: RequestName | null = null,
  ): boolean {
    const { keys } = this.store;
    const { db, key, slot } = change.o;
    if (!keys.isResident(keys.databases[db], key, slot)) return true;
    this.stats.undone++;
    keys.undoneAt[slot]++;
    const there = keys.undo.change(change, comesBack, other);
    this.cluster.ownRecords.flush(request);
    this.output.wake();
    return there;
  }

  /**
   * Undoes what a run did to one key. Returns false if others have removed what it had added.
   * @param reply that of the run that counts
   */
  private undoAt(
    run: Operation,
    { db, key, slot }: KeyPlace,
    comesBack: ComesBack,
    other: Dot | null,
    reply: Buffer,
  ): boolean {
    const { keys } = this.store;
    const o = keys.object(db, key, slot);
    if (o === null) return false;
    if (run.changes === null) {
      const change = keys.undoLog.after(o, run.since, run.until);
      const there = this.undo(change, comesBack, other);
      keys.undoLog.forget(change);
      return there;
    }
    let there = false;
    for (let c: UndoRecord | null = run.changes; c !== null; c = c.next) {
      if (c.o.key !== key || c.o.db !== db.index) continue;
      if (o.type === STREAM && keepsDeliveries(c, o.toState(), keys.actor, reply)) there = true;
      if (this.undo(c, comesBack, other)) there = true;
    }
    return there;
  }

  /**
   * A forwarded command ran here, and another run of it counts, which replied `done`. The undo waits until all writes to
   * its keys are decided: no replica can refuse it, and it would bring them what these have added to a counter. If the
   * run is refused meanwhile, it is undone with those that have seen it.
   */
  undoByName(tag: number, id: number, done: Done): void {
    const run = this.operations.find(tag, id);
    if (run === null || run.op.undone || run.op.at < 0) return;
    const { undecided } = this.cluster;
    const places = this.operations.placesOf(run.op, argumentsOf(run.ticket, run.op));
    const open = places.filter(({ slot }) => undecided.isOpen(slot));
    if (open.length === 0) {
      this.voidOperation(run.ticket, run.op, tag, id, done);
      return;
    }
    // new commands wait behind it
    for (const { slot } of open) undecided.hasNews(slot);
    void undecided.decided(open[0].slot).then(() => this.undoByName(tag, id, done));
  }

  /** Another run of this command counts: undoes what this one has written. */
  private voidOperation(ticket: Ticket, op: Operation, tag: number, id: number, done: Done): void {
    op.undone = true;
    this.stats.twice++;
    const argv = argumentsOf(ticket, op);
    this.log.debug(
      { id: op.number, command: argv.strings(0, 2), by: done.by.slice(0, 8) },
      'a command was run twice: this run is undone',
    );
    // the table's operations are reused and their changes forgotten: for this run not before it is undone, or later
    // writes would not keep the old value from coming back
    const run = { ...op };
    op.changes = null;
    const { undoLog } = this.store.keys;
    undoLog.doom(run.changes);
    const superseded = () => {
      // somebody has replaced what it wrote, and so replaced the command's write: the other run's write must not
      // reappear
      if (done.by !== this.cluster.self)
        this.cluster.voids.say(this.cluster.peers.get(done.by), tag, id, { by: this.cluster.self, reply: done.reply });
    };
    const places = this.operations.placesOf(op, argv);
    // a client that has read this run's version may still replace it: then the other one must go as well
    const isVersion = argv.is(0, 'DSET');
    const other = isVersion ? versionIn(done.reply, argv, places[0].db.index, this.store.tokens) : null;
    const undoAll = async (hasSeen: HasSeen, isLeft: readonly ComesBack[] = []) => {
      const undone = places.map((place, i) => {
        const comesBack: ComesBack = (e) => !hasSeen(i, e) || isLeft[i]?.(e) === true;
        const undo = () => {
          // what the other run wrote may have replaced it: then that stays
          if (
            !this.undoAt(run, place, comesBack, other, done.reply) &&
            !this.isThere(place, this.operations.valueGiven(argv, place.key))
          )
            superseded();
        };
        if (this.remembers(run, place)) return undo();
        // on disk, or handed over to its owners since
        const options = { r: this.cluster.options.r, min: 1, timeoutMs: 0 };
        return this.cluster.reads
          .read(place, options)
          .then(undo, (error) =>
            this.log.error({ error: String(error) }, 'a key could not be read: a write to it is not undone'),
          );
      });
      await Promise.all(undone);
      undoLog.forget(run.changes);
    };
    // the other node may not have known what this run has replaced; the runs of a DSET have replaced the same
    const asks = !isVersion && hasReplaced(run.changes);
    const askAndUndo = async (peer: Peer) => {
      const { otherRuns } = this;
      const hasSeen = await otherRuns.ask(peer, tag, id);
      await undoAll(
        hasSeen,
        await Promise.all(places.map((place) => otherRuns.leftAlone.ask(peer, place, run.changes))),
      );
    };
    const settled = asks ? askAndUndo(this.cluster.peers.get(done.by)) : undoAll(SEEN);
    settled.catch((error) => this.log.error({ error: String(error) }, 'a run that does not count could not be undone'));
    this.onVoid(ticket, op, done);
  }

  /** Does a key show this value, written by somebody else? */
  private isThere({ db, key, slot }: KeyPlace, value: string | null): boolean {
    if (value === null) return false;
    const { keys } = this.store;
    const s = keys.object(db, key, slot)?.toState();
    for (let e = s?.get(REGISTER) ?? null; e !== null; e = e.next)
      if (e.actor !== keys.actor && e.data === value) return true;
    return false;
  }

  /** Does this node's copy of a key have what the operation did to it? */
  private remembers(op: Operation, { db, key, slot }: KeyPlace): boolean {
    const { keys } = this.store;
    if (!keys.isResident(db, key, slot)) return false;
    const seen = keys.object(db, key, slot)?.context().max(keys.actor) ?? 0;
    return seen >= op.since;
  }
}

/**
 * A consumer group that has read on since a change can't go back. What the change has delivered then stays pending, as
 * after a reply that was lost, unless the client got it from the other run. Returns whether anything stays.
 */
function keepsDeliveries(change: UndoRecord, state: KeyState, me: number, reply: Buffer): boolean {
  const fields = change.fields ?? [];
  if (!fields.some((field) => isGroup(field) && state.find(field, me, change.to) === null)) return false;
  change.fields = fields.filter((field) => !isPending(field) || reply.includes(`\n${idText(pendingId(field))}\r`));
  return change.fields.length < fields.length;
}

function hasReplaced(changes: UndoRecord | null): boolean {
  for (let c = changes; c !== null; c = c.next) if (c.displaces) return true;
  return false;
}
