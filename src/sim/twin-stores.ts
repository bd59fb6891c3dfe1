/**
 * Compares a fast path of the store with the general path (differential testing). Three writers change the key `k` and
 * exchange their records. Each has a *twin* with the same actor and clock, which takes the general path. A writer and
 * its twin must give the same replies, write the same records, hold the same states and have the same side effects.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteWriter } from '../base/bytes.ts';
import { NONE } from '../crdt/core/kinds.ts';
import { KeyState } from '../crdt/state/state.ts';
import { slotOf } from '../ring/slots.ts';
import { encodeObject, rowDeadline } from '../store/disk/rows.ts';
import { Outbox } from '../store/journal/outbox.ts';
import { NOT_PACKED } from '../store/memory/slab.ts';
import { RAW, TEXT } from '../store/memory/stored-key.ts';
import type { UndoRecord } from '../store/memory/undo-log.ts';
import { erase } from '../store/write/erase.ts';
import { applyRecord, type Basis } from '../store/write/replica-check.ts';
import type { WritableKeyspace } from '../store/write/writable-keyspace.ts';
import { fingerprint } from './checkers/fingerprint.ts';
import { Side } from './sides.ts';
import { VirtualTime } from './world/time.ts';

export const SLOT = slotOf('k');

export const peek = ({ store: { keys } }: Side) => keys.shard(keys.databases[0], SLOT).peek('k');
export const stateOf = (side: Side) => peek(side)?.copyState() ?? new KeyState();

/** Returns everything that can be observed about the key, without unpacking it. */
function factsOf(side: Side): unknown {
  const { keys } = side.store;
  const [db] = keys.databases;
  const o = peek(side);
  if (o === undefined || o.contextHash() === 0) return db.keys;
  const address = keys.packed.findKey(0, 'k');
  if (address !== NOT_PACKED) assert.equal(keys.packed.checksum(address), o.toState().checksum());
  const row = new ByteWriter();
  encodeObject(row, o, false);
  return [
    [row.latin1(), rowDeadline(o), o.state === null, keys.contextHashOf(db, Buffer.from('k'), 0, 1, SLOT, false)],
    [o.type, o.type === NONE ? '' : o.text(), o.bytes === null, o.deadline, o.flags & (RAW | TEXT)],
    [db.keys, db.expires, keys.ownEvents.lastUnrecordedTimestamp, keys.remoteChanges.count, keys.stats.siblings],
  ];
}

interface Sent {
  record: Buffer;
  basis: Basis;
}

/** A store together with its writes that may still be rolled back. */
class Writer {
  readonly side: Side;
  private readonly undecided: UndoRecord[] = [];
  /** The keyspace notifications, and the changes that invalidate clients' caches, since the last `take`. */
  private readonly events: string[] = [];
  private readonly invalidations = new Set<string>();

  constructor(side: Side) {
    this.side = side;
    const { keys } = side.store;
    // Only commands may remove expired keys here, so that `take` sees every record.
    side.store.expiry.active = false;
    if (!keys.isSoleMember) keys.outbox = new Outbox();
    keys.listener.wantsFields = true;
    keys.listener.notify = (_, ...event) => this.events.push(event.join(' '));
    // A client is spared the invalidations of its own writes, but not those of an expiry.
    keys.listener.listenToChanges((_, key) => this.invalidations.add(`${key} ${keys.scope.isExpiring}`), true);
  }

  /** Performs one action, and returns everything that a caller could observe of it. */
  act(line: string, isUndecided: boolean): unknown {
    const { keys, hlc } = this.side.store;
    const [db] = keys.databases;
    const { undoLog } = keys;
    keys.scope.now = this.side.time.now();
    if (line === 'restart') return (keys.chainStart = hlc.next());
    if (line === 'pack') {
      const o = keys.shard(db, SLOT).objects.get('k');
      if (o !== undefined) keys.residents.repack(keys.shard(db, SLOT), o);
      return null;
    }
    if (line === 'reap') return peek(this.side)?.type === NONE && keys.remoteEvents.forgetKey(db, peek(this.side)!);
    if (line === 'decide') return undoLog.forget(this.undecided.shift() ?? null);
    if (line === 'undo' || line === 'erase' || line === 'drop') {
      const changes: UndoRecord[] = [];
      for (let c = this.undecided.pop() ?? null; c !== null; c = c.next) changes.push(c);
      if (changes.length === 0) return null;
      const notes = changes.map((c) => [c.isKnownElsewhere, c.runHasFinalSteps, c.previousStep === 0]);
      undoLog.markForUndo(changes[0]);
      const isErased = line !== 'undo' && erase(keys, changes, line === 'drop' ? 'drop' : 'erase');
      const results = isErased ? null : changes.map((c) => keys.undo.undoChange(c));
      undoLog.forget(changes[0]);
      return [notes, results];
    }
    keys.scope.isConditional = isUndecided;
    if (isUndecided) undoLog.begin();
    const reply = this.side.reply(line);
    const changes = undoLog.endCommand();
    if (changes !== null) this.undecided.push(changes);
    return reply;
  }

  /** Returns and clears the journal's new bytes, the records that are queued for other nodes, and the side effects. */
  take(): { journal: string; sent: Sent[]; effects: unknown } {
    const { keys, journal } = this.side.store;
    const bytes = journal.w.toBuffer();
    const sent = Array.from({ length: keys.outbox?.count ?? 0 }, (_, i) => {
      const start = keys.outbox!.starts[i];
      return { record: bytes.subarray(start, start + 4 + bytes.readUInt32LE(start)), basis: keys.outbox!.basis(i) };
    });
    keys.outbox?.clear();
    journal.w.reset();
    const effects = [this.events.splice(0), [...this.invalidations], keys.stats.expired, keys.stats.expiredFields];
    this.invalidations.clear();
    return { journal: bytes.latin1Slice(), sent, effects };
  }

  /** Applies a record as a replica does, or as the coordinator of another site. */
  receive({ record, basis }: Sent, isReplica: boolean): unknown {
    const before = isReplica ? basis : (peek(this.side)?.contextHash() ?? 0);
    const diverged = applyRecord(this.side.store.keys, record, 0, record.length, before, typeof before !== 'number');
    return diverged?.before instanceof KeyState ? fingerprint(diverged.before) : diverged?.before;
  }
}

export interface Step {
  who: number;
  /** A command, or one of the actions of `Writer.act` and `playTwins`. */
  line: string;
  /** True if the command's write may be rolled back. */
  isUndecided: boolean;
  /** Which of the records in flight arrive after the step, and how. */
  arrival: 'site' | 'replica' | 'none' | 'last' | 'twice';
}

export const oneOf = (weight: number, ...lines: string[]) => ({ weight, arbitrary: fc.constantFrom(...lines) });

export function stepsOf(...lines: ReturnType<typeof oneOf>[]): fc.Arbitrary<Step[]> {
  const arrival = fc.constantFrom('site', 'site', 'site', 'replica', 'none', 'none', 'last', 'twice');
  const step = fc.record({ who: fc.nat(2), line: fc.oneof(...lines), isUndecided: fc.boolean(), arrival });
  return fc.array(step, { maxLength: 80, size: 'max' });
}

export interface Twins {
  /** Sets a new store up. It must turn the fast path off unless `usesBytes` is true. */
  prepare: (keys: WritableKeyspace, usesBytes: boolean) => void;
  /** Returns true if the key has the form that the fast path keeps. */
  isInPlace?: (side: Side) => boolean;
  /** True if the first writer is a single node. */
  hasSoleMember?: boolean;
}

/** Plays the steps. Returns how many own writes (`made`) and received writes (`taken`) have left the key in place. */
export async function playTwins(
  steps: readonly Step[],
  { prepare, isInPlace = () => false, hasSoleMember = false }: Twins,
): Promise<{ made: number; taken: number }> {
  const time = new VirtualTime();
  const open = async (seed: number, usesBytes: boolean) => {
    const side = await Side.open(seed, time, hasSoleMember && seed === 1);
    prepare(side.store.keys, usesBytes);
    return new Writer(side);
  };
  const counts = { made: 0, taken: 0 };
  const pairs = await Promise.all([1, 2, 3].map((seed) => Promise.all([open(seed, true), open(seed, false)])));
  const flight: [number, Sent][] = [];
  /** Runs `work` on a writer and on its twin. Returns true if the writer's key has stayed packed. */
  const both = (n: number, work: (writer: Writer) => unknown) => {
    const wasPacked = isInPlace(pairs[n][0].side);
    const [actual, expected] = pairs[n].map((writer) => ({
      result: work(writer) || null,
      ...writer.take(),
      facts: factsOf(writer.side),
    }));
    assert.deepEqual(actual, expected);
    for (const sent of actual.sent) for (const other of [0, 1, 2]) if (other !== n) flight.push([other, sent]);
    return wasPacked && isInPlace(pairs[n][0].side) && actual.journal !== '';
  };
  for (const { who, line, isUndecided, arrival } of steps) {
    const { keys, hlc } = pairs[who][0].side.store;
    if (line === 'wait') await time.advance(700);
    else if (line === 'checkpoint')
      for (const { side } of pairs[who]) await time.until(side.store.checkpointer.drain(), 10_000);
    else if (line === 'far ahead')
      both(
        who,
        ({ side }) => Object.assign(side.store.hlc, { lastTimestamp: side.store.hlc.current() + 2 ** 30 }) && 0,
      );
    else if (line === 'join') both(who, ({ side }) => side.join('k', stateOf(pairs[(who + 1) % 3][1].side)));
    else if (line === 'flush') {
      const floor = Math.max(hlc.current() - 1, ...pairs.map(([{ side }]) => side.store.keys.databases[0].floor));
      for (const writer of pairs.flat()) {
        const { hlc, keys } = writer.side.store;
        // As in the server, all pending writes are decided before a flush is applied.
        for (const _ of steps) writer.act('decide', false);
        Object.assign(hlc, { lastTimestamp: Math.max(hlc.current(), floor) });
        keys.wholeDatabases.applyFlush(keys.databases[0], floor);
      }
    } else if (both(who, (writer) => writer.act(line, isUndecided))) counts.made++;
    assert.equal(keys.clock.current(), pairs[who][1].side.store.hlc.current());
    const due = arrival === 'none' ? [] : flight.splice(arrival === 'last' ? -1 : 0);
    for (const [n, sent] of arrival === 'twice' ? [...due, ...due] : due)
      if (both(n, (writer) => writer.receive(sent, arrival === 'replica'))) counts.taken++;
  }
  return counts;
}
