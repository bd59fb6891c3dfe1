/** Builds the parts of sessions (docs/internals/SESSIONS.md), and is what the commands and the metrics see of them. */
import { ReplyError } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { Fences } from '../../cluster/replication/fences.ts';
import { ReplyCache } from '../../cluster/replication/reply-cache.ts';
import type { Client } from '../../connection/client.ts';
import { EVERYTHING, sessionName } from '../../connection/stamp.ts';
import type { SessionService, Verdict } from '../../services/context.ts';
import { KEEP_MS } from '../../services/pubsub/kept-messages.ts';
import type { Runner } from '../execution/runner.ts';
import type { Fencing } from '../forwarding/fencing.ts';
import { Gateway, type Records } from './gateway.ts';
import { Holders } from './holders.ts';
import { publishLostMessages } from './lost-messages.ts';
import { Reporter } from './reporter.ts';
import { Resolver } from './resolver.ts';
import { readToken, tokenOf } from './tokens.ts';

const NEEDS_SESSION = new ReplyError('ERR send DYNAMO SESSION on this connection first');
const OWN_SESSION = new ReplyError('ERR a session can not be resolved on its own connection');
/** The factor by which the client's clock may run slower than this node's. */
const DRIFT = 1.01;
const COUNTED_AS = { AGAIN: 'again', REPUBLISH: 'again', SKIPPED: 'skipped', DOUBT: 'doubt' } as const;

export class Sessions implements SessionService {
  readonly gateway: Gateway;
  readonly verdicts = { reply: 0, again: 0, skipped: 0, doubt: 0 };
  private readonly runner: Runner;
  private readonly cluster: Cluster | null;
  private readonly records: Records;
  private readonly holders: Holders;
  private readonly resolver: Resolver;

  /**
   * @param maxBytes the memory for each kind of record on a node without peers. A cluster has the records already.
   * @param dismiss see `Gateway`
   */
  constructor(
    runner: Runner,
    routing: { cluster: Cluster; fencing: Fencing } | null,
    maxBytes: number,
    dismiss: (client: Client) => void,
  ) {
    const cluster = routing?.cluster ?? null;
    const monotonic = () => runner.clock.monotonic();
    this.runner = runner;
    this.cluster = cluster;
    this.records = cluster ?? {
      replyCache: new ReplyCache(monotonic, maxBytes),
      fences: new Fences(monotonic, maxBytes, false),
    };
    this.holders = new Holders(runner, cluster);
    this.gateway = new Gateway(runner, cluster, this.records, this.holders, dismiss);
    const reporter = new Reporter(runner, cluster, this.records, this.holders, this.gateway);
    this.resolver = new Resolver(runner, cluster, reporter, routing?.fencing.completion ?? null, this.gateway.tag);
  }

  get coverage(): number {
    return this.gateway.coverage;
  }

  get stats(): SessionService['stats'] {
    const { replyCache, fences } = this.records;
    const receipts = this.cluster?.groups.all.reduce((sum, { requests }) => sum + requests.table.bytes, 0) ?? 0;
    return {
      open: this.gateway.clients.size,
      opened: this.gateway.opened,
      bytes: replyCache.bytes + fences.bytes + receipts,
    };
  }

  open(client: Client): string {
    const { server, store } = this.runner;
    this.holders.observe();
    const { tag, serial, coverage } = this.gateway.open(client);
    return tokenOf({ gateway: server.nodeId, tag, serial, coverage }, client.user!.name, store.tokens);
  }

  resolve(
    client: Client,
    token: string,
    first: number,
    ageMs: number,
    requests: readonly Buffer[],
  ): Promise<Verdict[]> {
    const { session } = client;
    if (session === null) throw NEEDS_SESSION;
    const name = readToken(token, client.user!.name, this.runner.store.tokens);
    if (name.tag === session.tag && name.serial === session.serial) throw OWN_SESSION;
    // The client has measured the age after it had the token of its present session.
    const sentAt = session.openedAt - DRIFT * ageMs;
    return this.resolver.resolve(name, first, sentAt, requests).then((recorded) => {
      const isKnown = name.coverage === EVERYTHING && this.runner.clock.monotonic() - sentAt < KEEP_MS;
      const resolved = {
        session: isKnown ? sessionName(name.tag, name.serial) : null,
        first,
        requests,
        verdicts: recorded,
      };
      const verdicts = publishLostMessages(this.runner, client, resolved);
      for (const verdict of verdicts) this.verdicts[typeof verdict === 'string' ? COUNTED_AS[verdict] : 'reply']++;
      return verdicts;
    });
  }

  nameOf(client: Client, token: string): string {
    const { tag, serial } = readToken(token, client.user!.name, this.runner.store.tokens);
    return sessionName(tag, serial);
  }

  cron(): void {
    this.records.replyCache.sweep();
    this.records.fences.sweep();
    this.holders.observe();
    this.gateway.sweep();
  }
}
