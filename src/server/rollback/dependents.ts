/**
 * Which later operations go with those that are taken back (`replica-acks`): all that use a key which these have
 * changed, and on their other keys those of the same connection, whose order must hold. Anything else stands, since
 * replicas may have taken it.
 */

import { nameOf } from '../../cluster/leases/lock-table.ts';
import type { Client } from '../../session/client.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isInternal } from '../execution/internal-client.ts';
import type { Retracted } from './command-undo.ts';
import type { Operation } from './operations.ts';

/** The same for all commands of a client's connection, wherever they run; null for a command of none. */
export function connectionOf(client: Client, tag: number): unknown {
  const isInOrder = isInternal(client) && client.connectionId > 0;
  return isInOrder ? `${tag}:${client.connectionId}` : client.routing.written;
}

export class Dependents {
  private readonly changed = new Set<string>();
  /** Names of keys, by connection. */
  private readonly used = new Map<unknown, Set<string>>();

  constructor(runs: readonly Retracted[]) {
    for (const run of runs) this.add(run);
  }

  add({ op, places }: Retracted): void {
    for (let c = op.changes; c !== null; c = c.next) this.changed.add(`${c.o.db}:${c.o.key}`);
    const connection = connectionOf(op.client, op.tag);
    if (connection === null) return;
    const names = this.used.get(connection) ?? new Set();
    for (const place of places) names.add(nameOf(place));
    this.used.set(connection, names);
  }

  /** @param op a later one than all that were added */
  includes(op: Operation, places: readonly KeyPlace[]): boolean {
    const used = this.used.get(connectionOf(op.client, op.tag));
    return places.map(nameOf).some((name) => this.changed.has(name) || used?.has(name));
  }
}
