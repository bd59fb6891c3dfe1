/**
 * Holds back the deferred reply of a transaction that has written, or of a script that leaves a note, so that a rollback can still replace the reply.
 *
 * A reply is deferred if one of the transaction's commands completes asynchronously (`CommandContext.defer`). A
 * rollback normally overwrites a reply in the tick's output, but a deferred reply is not there yet. So it is a promise,
 * which resolves when the write is committed (`confirm`) or when another reply takes its place (`replace`).
 */
import { errorFromText } from '../../base/error-codes.ts';
import type { ReplyPlaceholder } from '../../connection/client.ts';
import type { InternalClients } from '../execution/internal-clients.ts';
import type { Output } from '../execution/output.ts';
import type { Reply } from '../execution/suspension.ts';

const ERROR_BYTE = '-'.charCodeAt(0);

export class LateReply {
  /** The reply that is sent to the client: the transaction's own reply, or its replacement. */
  readonly final: Promise<Reply>;
  private readonly own: Promise<Reply>;
  private settle: (reply: Reply | Promise<Reply>) => void = () => {};

  constructor(own: Promise<Reply>) {
    this.own = own;
    // The promise may be rejected before anything awaits it, which must not count as an unhandled rejection.
    own.catch(() => {});
    this.final = new Promise((resolve) => {
      this.settle = resolve;
    });
  }

  confirm(): void {
    this.settle(this.own);
  }

  /** Discards the transaction's own reply. Returns a placeholder whose content is sent to the client instead. */
  replace(output: Output, clients: InternalClients): ReplyPlaceholder {
    const client = clients.acquire(0, 2, true);
    client.sink = (buf, start, end) => {
      const bytes = Buffer.from(buf.subarray(start, end));
      this.settle((out) => {
        // An error reply is thrown rather than written, so that the error statistics of INFO count it.
        if (bytes[0] === ERROR_BYTE) throw errorFromText(bytes.latin1Slice(1, bytes.length - 2));
        out.rawBytes(bytes);
      });
    };
    return output.addPlaceholder(client);
  }
}
