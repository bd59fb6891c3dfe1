/**
 * Runs the commands of internal clients (`internal-client.ts`). Every forwarded command needs one, so they are pooled.
 *
 * Only a client whose command has run at once goes back to the pool. Queues, leases, timers and paused scripts refer to
 * a client whose command has waited, and each of them would otherwise have to forget it in time.
 */
import { Pool } from '../../base/pool.ts';
import { tunable } from '../../base/tunable.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Published } from '../../cluster/consensus/protocol.ts';
import type { Client } from '../../connection/client.ts';
import type { Stamp } from '../../connection/stamp.ts';
import type { Argv } from '../../resp/argv.ts';
import { type Finish, InternalClient, OUTCOME_UNKNOWN, STANDS } from './internal-client.ts';

interface RunnerView {
  executeFor(client: InternalClient, argv: Argv): void;
}

const SPARE_CLIENTS = tunable('spare-internal-clients', 1024, 1);

/**
 * Sends the messages and the reply of a forwarded command to the peer that sent it. `number` is the command's ID at that
 * peer.
 */
export type ReplyTo = (
  peer: Peer,
  number: number,
  buf: Buffer,
  start: number,
  end: number,
  messages: readonly Published[] | null,
) => void;

type AskOptions = { passesPause?: boolean; askedBy?: Client | undefined; stamp?: Stamp | null };

/** The pool of internal clients. It runs their commands and delivers their replies. */
export class InternalClients {
  private readonly runner: RunnerView;
  /** Sends the reply to a forwarded command to the peer that sent it. */
  replyTo: ReplyTo = () => {};
  private readonly pool = new Pool<InternalClient>(SPARE_CLIENTS, (client) => {
    client.peer = client.sink = client.originPeer = client.onBehalfOf = client.replyPlaceholder = null;
    client.askedBy = client.stamp = null;
  });
  private readonly finish: Finish = (client, buf, start, end) => this.onReply(client, buf, start, end);

  constructor(runner: RunnerView) {
    this.runner = runner;
  }

  /** Returns an internal client for one command. Nothing may use the client after its reply is delivered. */
  acquire(db: number, resp: 2 | 3, pinned: boolean): InternalClient {
    const client = this.pool.take() ?? new InternalClient(this.finish);
    client.prepare(db, resp, pinned);
    client.routing.written = null;
    return client;
  }

  /** Runs a command on an internal client from `acquire`. */
  run(client: InternalClient, argv: Argv): void {
    this.runner.executeFor(client, argv);
  }

  /** Runs a command on behalf of this node, routed like any client's command, and resolves with the RESP reply. */
  ask(
    argv: Argv,
    db: number,
    resp: 2 | 3,
    { passesPause = false, askedBy, stamp = null }: AskOptions = {},
  ): Promise<Buffer> {
    return new Promise((resolve) => {
      const client = this.acquire(db, resp, false);
      client.passesPause = passesPause;
      client.isUnreported = true;
      client.askedBy = askedBy ?? null;
      client.stamp = stamp;
      client.sink = (buf, start, end) => resolve(Buffer.from(buf.subarray(start, end)));
      this.run(client, argv);
    });
  }

  private onReply(client: InternalClient, buf: Buffer, start: number, end: number): void {
    const { peer, sink, number, frame, hasRepliedEarly, request, messages } = client;
    client.messages = null;
    client.finish();
    if (!client.suspension.hasWaited) this.pool.recycle(client);
    // This repeated command was refused before its key group could check for an earlier run. Replying with the error
    // would hide that an earlier attempt may have run.
    if (request?.isRepeat) [buf, start, end] = [OUTCOME_UNKNOWN, 0, OUTCOME_UNKNOWN.length];
    if (hasRepliedEarly) {
      this.replyTo(peer!, number, STANDS, 0, STANDS.length, messages);
      return;
    }
    if (peer !== null) {
      // No separate reply is needed if the peer has acknowledged the replication frame that carried the reply.
      if (frame > peer.failedUpTo && frame > peer.refusedUpTo && frame <= peer.ackedUpTo) return;
      this.replyTo(peer, number, buf, start, end, messages);
    } else sink?.(buf, start, end);
  }
}
