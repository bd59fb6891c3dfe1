/**
 * What the run of a command that counts had seen.
 *
 * If a command has run twice, the run that does not count is undone. What that run had removed comes back, unless the
 * other run has removed it too, or would have found it gone. So a node that runs a command that may have run before
 * records what it had seen of its keys by then, and says so when asked. Of what it had seen, `left-alone` knows the rest.
 */
import type { ByteReader, ByteWriter } from '../base/bytes.ts';
import { Context } from '../causality/context.ts';
import type { Peer } from '../cluster/peers.ts';
import { ASK_RUN, CallError, type Rpc } from '../cluster/rpc.ts';
import type { Timers } from '../ports/clock.ts';
import type { KeyPlace, Keyspace } from '../store/keyspace.ts';
import type { EntryRef } from '../types/state.ts';
import { LeftAlone } from './left-alone.ts';
import type { Operations } from './operations.ts';
import type { VirtualClient } from './virtual.ts';

const ASK_MS = 500;
/** A node that has just been cut off may not be reachable yet: it is asked this often, with this many ms in between. */
const TRIES = 20;
const BETWEEN_MS = 500;
/** Number of runs for which this is recorded. */
const MAX_NOTED = 10_000;

/** Had the other run seen this entry of a key? */
export type HasSeen = (key: number, e: EntryRef) => boolean;

/** For a run that had seen everything, or of which that can't be found out. */
export const SEEN: HasSeen = () => true;

export class OtherRuns {
  readonly leftAlone: LeftAlone;
  private readonly rpc: Rpc;
  private readonly timers: Timers;
  private readonly keys: Keyspace;
  private readonly operations: Operations;
  /** What second runs had seen of each of their keys, by the command's name. */
  private readonly seen = new Map<string, Context[]>();

  constructor(rpc: Rpc, timers: Timers, keys: Keyspace, operations: Operations) {
    this.rpc = rpc;
    this.timers = timers;
    this.keys = keys;
    this.operations = operations;
    this.leftAlone = new LeftAlone(rpc, keys);
    rpc.on(ASK_RUN, (_, r, w) => this.answer(r, w));
  }

  /** A command that another node may have run before has run here. */
  note({ tag, number }: VirtualClient, places: readonly KeyPlace[]): void {
    const { keys, seen } = this;
    const contexts = places.map(({ db, key, slot }) =>
      keys.isResident(db, key, slot) ? (keys.object(db, key, slot)?.context() ?? new Context()) : new Context(),
    );
    for (const place of places) this.leftAlone.note(place);
    seen.set(`${tag}/${number}`, contexts);
    if (seen.size > MAX_NOTED) seen.delete(seen.keys().next().value!);
  }

  /** Asks what another node's run had seen. */
  async ask(peer: Peer, tag: number, id: number): Promise<HasSeen> {
    const fill = (w: ByteWriter) => {
      w.u32(tag);
      w.u53(id);
    };
    for (let i = 0; i < TRIES; i++) {
      try {
        return read(await this.rpc.call(peer, ASK_RUN, fill, ASK_MS));
      } catch (error) {
        if (error instanceof CallError && error.isUnknown) break;
        await new Promise<void>((resolve) => this.timers.after(BETWEEN_MS, resolve));
      }
    }
    return SEEN;
  }

  /**
   * Answers with the last stamp that the run has written with, 0 for none; and what it had seen of each key, if that
   * was recorded.
   */
  private answer(r: ByteReader, w: ByteWriter): void {
    const tag = r.u32();
    const id = r.u53();
    w.u53(this.operations.find(tag, id)?.op.until ?? 0);
    for (const context of this.seen.get(`${tag}/${id}`) ?? []) context.encode(w);
  }
}

function read(r: ByteReader): HasSeen {
  const until = r.u53();
  const contexts: Context[] = [];
  while (!r.done) contexts.push(Context.decode(r));
  if (contexts.length > 0) return (key, e) => contexts[key]?.has(e.actor, e.hlc) ?? true;
  // a first run: it can't have seen anything younger
  return until === 0 ? SEEN : (_, e) => e.hlc <= until;
}
