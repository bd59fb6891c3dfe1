/**
 * Counts the writes that fail because of the state of the node or its cluster, for the alert `GrammeWritesFail`.
 *
 * Many parts of the server refuse writes. The count is therefore taken from the error replies, at the node that the
 * client is connected to, so that it covers all of them. Errors in the command itself, such as `WRONGTYPE`, do not
 * count.
 */
import { forClients } from '../../base/error-codes.ts';

/** The codes of which every error counts. */
const CODES = [
  ...['NOREPLICAS', 'INDOUBT', 'CLUSTERDOWN', 'TRYAGAIN', 'LOADING', 'BUSY', 'READONLY'],
  ...['MISCONF', 'IOERR', 'DATALOSS', 'OOM'],
];

/** The beginnings of the errors that count although their code is `ERR`. */
const GENERIC = /^ERR (internal error|linked sites need a site-owner|the script or transaction may have written)/;

/** Matches what precedes the reason of an error: the `-` of RESP, and the words with which `EXEC` is refused. */
const WRAPPING = /^-?(EXECABORT Transaction discarded because of: )?/;

export class RefusedWrites {
  /** The counts by error code. Every code is present from the start, so that Prometheus sees its first increase. */
  readonly byCode = new Map([...CODES, 'ERR'].map((code) => [code, 0]));

  /** Counts the error reply to a write, unless the command itself is at fault. */
  count(message: string): void {
    const reason = forClients(message).replace(WRAPPING, '');
    const [code] = reason.split(' ', 1);
    if (CODES.includes(code) || GENERIC.test(reason)) this.byCode.set(code, this.byCode.get(code)! + 1);
  }
}
