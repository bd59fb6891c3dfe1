/** The replies that the core gives in place of a node. `ABORTED` always means that the command has changed nothing. */
import { bytesOf } from '../wire/values.ts';

export const errorReply = (text: string): Buffer => bytesOf(`-${text}\r\n`);

export const OK = bytesOf('+OK\r\n');
export const QUEUED = bytesOf('+QUEUED\r\n');
export const NO_REPLY = Buffer.alloc(0);

export const LOST_LINK = 'INDOUBT the connection to the node was lost before the reply; the command may have run';
export const IN_DOUBT = errorReply(LOST_LINK);
export const NOT_REPEATED = errorReply(
  'ABORTED the connection was lost before the reply, and the command was not sent again; it has changed nothing',
);
export const ABANDONED = errorReply(
  'ABORTED the connection was closed while the command waited for a node; it has changed nothing',
);
export const LOST_MULTI = errorReply(
  'ABORTED the connection was lost during the transaction, which has changed nothing',
);
export const LOST_WRITES = errorReply(
  'ABORTED earlier writes have used a connection that was lost or moved, so they cannot be confirmed',
);
export const EXEC_ABORT = errorReply('EXECABORT Transaction discarded because of previous errors.');
export const NOT_IN_MULTI = errorReply('ERR Command not allowed inside a transaction');
/** A node refuses these commands within a transaction, which goes on. */
export const NOT_QUEUED = new Map([
  ['multi', errorReply('ERR MULTI calls can not be nested')],
  ['watch', errorReply('ERR WATCH inside MULTI is not allowed')],
]);
export const OWN_SESSIONS = errorReply('NOSESSION connect and the proxy keep their own sessions');

/** Returns the reply of an `EXEC` whose watched keys may have changed. */
export const nullReply = (protocol: number): Buffer => bytesOf(protocol === 3 ? '_\r\n' : '*-1\r\n');
