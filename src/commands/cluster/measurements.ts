/** Limits how many commands measure a node's keys at the same time. */
import { ReplyError } from '../../base/errors.ts';
import type { Server } from '../../services/context.ts';

/** The most measurements that may run at once. Each takes processor time from clients, and up to 5 MB of memory. */
const MAX_AT_ONCE = 8;

const running = new WeakMap<Server, number>();

/** Begins a measurement of this node's keys. Throws if too many measurements are running. */
export function measure<T>(server: Server, command: string, begin: () => Promise<T>): Promise<T> {
  const others = running.get(server) ?? 0;
  if (others >= MAX_AT_ONCE)
    throw new ReplyError(
      `ERR ${MAX_AT_ONCE} calls of ${command} run at this node already: try again when one has ended`,
    );
  const work = begin().finally(() => running.set(server, running.get(server)! - 1));
  running.set(server, others + 1);
  return work;
}
