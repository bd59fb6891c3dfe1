/**
 * Returns an output buffer to the pool once all sockets that write from it have drained. A TLS socket never takes a write
 * at once, so its node would otherwise leave a buffer to the garbage collector in nearly every tick.
 */
import { recycleBuffer } from '../../base/spare-buffers.ts';
import type { Client } from '../../connection/client.ts';

/** A client has at most this many loans. The buffer of a further one is left to the garbage collector. */
const MAX_LOANS = 16;

/** Notes that the sockets of these clients still refer to the buffer. A client may be listed several times. */
export function lend(buf: Buffer, clients: readonly Client[]): void {
  const loan = { buf, users: clients.length };
  for (const { output } of clients) if ((output.loans ??= []).length < MAX_LOANS) output.loans.push(loan);
}

/** Ends the client's loans if its socket has written everything. */
export function endLoans({ connection, output }: Client): void {
  if (output.loans === null || connection.pending() > 0) return;
  for (const loan of output.loans) if (--loan.users === 0) recycleBuffer(loan.buf);
  output.loans = null;
}
