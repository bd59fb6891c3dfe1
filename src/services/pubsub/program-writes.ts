/**
 * Tells a following import which keys the moved programs write (`cli/migrate/moved-writes.ts`).
 *
 * While the sharded channel `PROGRAM_WRITES` has a subscriber in any site, the node that runs a command publishes the
 * keys that the command has changed. An expiry, a repair and a command of the tool itself are therefore never reported.
 * A message lists the `hash52` of each name, separated by spaces, so its size does not depend on the names.
 */

import { hash52 } from '../../base/hash.ts';
import type { Client } from '../../connection/client.ts';
import type { Kind } from '../../connection/subscriptions.ts';
import { PROGRAM_WRITES, SHARD } from '../../connection/subscriptions.ts';
import type { Timers } from '../../ports/clock.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';

/** The part of `Channels` through which the writes are reported. */
interface ChannelsView {
  readonly audience: { of(kind: Kind, channel: string): number };
  readonly outbox: { notify(kind: Kind, channel: string, message: string): void };
}

export interface ProgramWritesDeps {
  keys: WritableKeyspace;
  timers: Timers;
  /** The client whose command runs now. */
  runningClient: () => Client | null;
  /** Schedules the server's end-of-tick work, which sends pending output. */
  wake: () => void;
}

export class ProgramWrites {
  private readonly hashes = new Set<number>();
  private readonly channels: ChannelsView;
  private readonly deps: ProgramWritesDeps;

  constructor(channels: ChannelsView, deps: ProgramWritesDeps) {
    this.channels = channels;
    this.deps = deps;
  }

  /** Listens to changes of keys only while the channel has a subscriber. */
  updateListening(): void {
    this.deps.keys.listener.listenToChanges(this.onKeyChange, this.channels.audience.of(SHARD, PROGRAM_WRITES) > 0);
  }

  private readonly onKeyChange = (_db: number, key: string): void => {
    const { keys, runningClient, timers } = this.deps;
    if (keys.scope.isExpiring || runningClient()?.isTool !== false) return;
    if (this.hashes.size === 0) timers.endOfTick(() => this.publish());
    this.hashes.add(hash52(key));
  };

  private publish(): void {
    this.channels.outbox.notify(SHARD, PROGRAM_WRITES, [...this.hashes].join(' '));
    this.hashes.clear();
    this.updateListening();
    this.deps.wake();
  }
}
