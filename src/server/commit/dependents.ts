/**
 * Finds the later commands that must be rolled back together with a retracted command (a cascading abort; see
 * `rollbacks.ts`). A later command is a dependent in two cases:
 *
 * - It uses a key that a retracted command has changed.
 * - It comes from the same connection as a retracted command and shares any key with it, so their order must be kept.
 *
 * Other commands are not rolled back, because replicas may have accepted their writes.
 */

import { nameOf } from '../../cluster/leases/lock-table.ts';
import type { Client } from '../../connection/client.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isInternal } from '../execution/internal-client.ts';
import type { Retracted } from './command-undo.ts';
import type { Operation } from './operations.ts';

/**
 * Returns a value that identifies the client connection behind a command, also if the command was forwarded or is a
 * rerun. Returns null if the command belongs to no connection.
 */
export function connectionOf(client: Client, tag: number): unknown {
  const isInOrder = isInternal(client) && client.connectionId > 0;
  return isInOrder ? `${tag}:${client.connectionId}` : client.routing.written;
}

export class Dependents {
  private readonly changed = new Set<string>();
  /** The names of the keys that the retracted commands use, by connection. */
  private readonly used = new Map<unknown, Set<string>>();

  constructor(runs: readonly Retracted[]) {
    for (const run of runs) this.add(run);
  }

  add({ op, places }: Retracted): void {
    for (let c = op.changes; c !== null; c = c.next) this.changed.add(`${c.o.db}:${c.o.key}`);
    const connection = connectionOf(op.client, op.tag);
    if (connection === null) return;
    const names = this.used.getOrInsertComputed(connection, () => new Set());
    for (const place of places) names.add(nameOf(place));
  }

  /** Returns true if `op` depends on one of the added commands. `op` must have run after all of them. */
  includes(op: Operation, places: readonly KeyPlace[]): boolean {
    const used = this.used.get(connectionOf(op.client, op.tag));
    return places.map(nameOf).some((name) => this.changed.has(name) || used?.has(name));
  }
}
