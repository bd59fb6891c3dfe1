/**
 * Finds out once for each connection how many databases a server has, since each refused `SELECT` counts as an error.
 */
import type { Reply, ToolConnection } from '../client/connection.ts';

export type Server = Pick<ToolConnection, 'call'>;

const counts = new WeakMap<Server, number>();

/** @param server a connection whose selected database may be changed */
export async function countDatabases(server: Server): Promise<number> {
  if (!counts.has(server)) {
    const setting = (await server.call('CONFIG', 'GET', 'databases').catch(() => [])) as Reply[];
    counts.set(server, Number(setting[1]) || (await countBySelecting(server)));
  }
  return counts.get(server)!;
}

async function countBySelecting(server: Server): Promise<number> {
  let count = 0;
  while (await maySelect(server, count)) count++;
  return count;
}

/** Selects a database. Returns false if the server does not have it. */
export function maySelect(server: Server, db: number): Promise<boolean> {
  return server.call('SELECT', String(db)).then(
    () => true,
    (error: Error) => (/out of range|not allowed in cluster mode/.test(error.message) ? false : Promise.reject(error)),
  );
}
