/**
 * Shares the cached scripts (`script-store.ts`) and their flushes between the nodes of a site.
 *
 * A node sends a new script to its peers, and requests a script that a command needs from them. Scripts from
 * `SCRIPT LOAD` are also offered over every new link (`script-offers.ts`), and a node is not ready before it has taken
 * those offers. So a loaded script survives as long as one node that has it keeps running.
 *
 * Scripts are only in memory. The floors of flushes (`load-history.ts`) are stored too, because the nodes that know a
 * flush may all restart while another node, which has missed it, keeps running.
 */
import { hash } from 'node:crypto';
import { ByteReader, encode } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_SCRIPT, FORGET_SCRIPTS, loadIdList, OFFER_SCRIPTS, TELL_SCRIPT } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { START_MS } from '../../cluster/readiness/startup-gate.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Engine } from '../../ports/engine.ts';
import { type LoadIds, latestOf } from './load-history.ts';
import { type Offer, ScriptOffers } from './script-offers.ts';
import type { KnownScript, ScriptStore } from './script-store.ts';

export type ClusterView = Pick<Cluster, 'status' | 'peers' | 'rpc' | 'readiness'>;

/** Time for a peer to answer, in ms. */
const ANSWER_MS = 1000;
/** The longest time for which a command waits for the links of a starting node, in ms. */
const LINKS_MS = 2 * START_MS;
const FLOORS_KEY = 'script-floors';

/** The first byte of the response to `ASK_SCRIPT`. */
const MISSING = 0;
const EVALUATED = 1;
const LOADED = 2;

export class ScriptExchange {
  readonly offers: ScriptOffers;
  /** The peers whose scripts this node has taken completely at some time. */
  private readonly takenFrom = new WeakSet<Peer>();
  /** True if this node has had the scripts of all reachable peers since it last waited for its links. */
  private hasCaughtUp = false;
  /** The requests for the sources of offered scripts, by SHA1. They never reject. */
  private readonly requests = new Map<string, Promise<unknown>>();
  /** The commands that wait for this node's links, oldest first, each with its deadline in monotonic ms. */
  private readonly waiters = new Set<{ until: number; resolve: () => void }>();
  private engine: Pick<Engine, 'setMeta'> | null = null;
  private readonly cache: ScriptStore;
  private readonly clock: Clock;
  private readonly cluster: ClusterView;

  constructor(cache: ScriptStore, clock: Clock, cluster: ClusterView) {
    const { rpc } = cluster;
    this.cache = cache;
    this.clock = clock;
    this.cluster = cluster;
    this.offers = new ScriptOffers(cache, rpc);
    rpc.on(TELL_SCRIPT, (peer, { isLoaded, script }) => void this.takeScript(peer, script, isLoaded, false));
    rpc.on(ASK_SCRIPT, (_, { sha, isEval }) => this.answerRequest(sha, isEval ?? false));
    rpc.on(OFFER_SCRIPTS, (peer, offer) => this.takeOffer(peer, offer));
    rpc.on(FORGET_SCRIPTS, () => this.report());
  }

  async open(engine: Pick<Engine, 'getMeta' | 'setMeta'>): Promise<void> {
    const stored = await engine.getMeta(FLOORS_KEY);
    if (stored !== null) this.cache.flush(loadIdList.read(new ByteReader(stored)));
    this.engine = engine;
  }

  // ------------------------------------------------------------------ links and readiness

  peers(): Peer[] {
    if (this.cluster.status.isAlone) return [];
    // Peers of unknown health are included, because a node that has just returned may be sent scripts to run at once.
    return [...this.cluster.peers.byId.values()].filter((peer) => peer.link !== null);
  }

  /** True if this node is starting, so that the peers which have a script may not be linked yet. */
  get awaitsLinks(): boolean {
    return this.cluster.readiness.isStarting && !this.cluster.status.isAlone;
  }

  /** True if this node has started, and a reachable peer has yet to offer some of its scripts. */
  get isCatchingUp(): boolean {
    const isAwaited = (peer: Peer) => peer.mayAnswer && !this.takenFrom.has(peer);
    return !this.hasCaughtUp && this.peers().some(isAwaited);
  }

  sweep(now: number): void {
    this.offers.sweep(now);
    this.hasCaughtUp = !this.cluster.readiness.isStarting && !this.isCatchingUp;
    for (const waiter of this.waiters) {
      if (this.awaitsLinks && now < waiter.until) return;
      this.waiters.delete(waiter);
      waiter.resolve();
    }
  }

  private waitForLinks(): Promise<void> {
    return new Promise((resolve) => this.waiters.add({ until: this.clock.monotonic() + LINKS_MS, resolve }));
  }

  // ------------------------------------------------------------------ scripts

  /** Sends a script that is new at this node to the peers. */
  broadcast({ sha, source, loadIds }: KnownScript, isLoaded: boolean): void {
    const question = { isLoaded, script: { source, loadIds } };
    // A peer that misses the script of an `EVAL` requests it when it needs it.
    const onFailure = () => isLoaded && this.offers.offer(sha);
    for (const peer of this.peers()) this.cluster.rpc.call(peer, TELL_SCRIPT, question, ANSWER_MS).catch(onFailure);
  }

  /** Requests a script from the peers, and caches it if any peer has it. Resolves with true if so. */
  async fetch(sha: string, isEval: boolean): Promise<boolean> {
    if (this.awaitsLinks) await this.waitForLinks();
    const asked = this.peers().map(async (peer) => {
      if (!(await this.request(peer, sha, isEval))) throw new Error('the peer does not have the script');
      return true;
    });
    return Promise.any(asked).catch(() => false);
  }

  private async request(peer: Peer, sha: string, isEval: boolean): Promise<boolean> {
    const { how, script } = await this.cluster.rpc.call(peer, ASK_SCRIPT, { sha, isEval: isEval || null }, ANSWER_MS);
    return script !== null && this.takeScript(peer, script, how === LOADED, isEval);
  }

  private answerRequest(sha: string, isEval: boolean) {
    const { cache } = this;
    const source = isEval ? cache.sourceOf(sha) : cache.get(sha)?.source;
    if (source === undefined) return { how: MISSING, script: null };
    return {
      how: cache.isLoaded(sha) ? LOADED : EVALUATED,
      script: { source, loadIds: cache.get(sha)?.loadIds ?? [] },
    };
  }

  /** Caches the script that a peer has sent, and returns true, unless it is flushed and no `EVAL` waits for it. */
  private takeScript(
    peer: Peer,
    { source, loadIds }: Pick<KnownScript, 'source' | 'loadIds'>,
    isLoaded: boolean,
    isEval: boolean,
  ): boolean {
    const { cache } = this;
    const sha = hash('sha1', source);
    if (isEval) cache.put(source, false, sha, []);
    return this.adopt(peer, { sha, source }, isLoaded, loadIds) || isEval;
  }

  /** Caches a script with a peer's load ids. Returns false if all of them are flushed. */
  private adopt(peer: Peer, { sha, source }: Pick<KnownScript, 'sha' | 'source'>, isLoaded: boolean, loadIds: LoadIds) {
    const { cache } = this;
    const unflushed = cache.history.unflushed(loadIds);
    if (unflushed.length === 0) return false;
    const isNew = isLoaded && !cache.isLoaded(sha);
    cache.put(source, isLoaded, sha, unflushed);
    // The peer may not reach every other node.
    if (isNew) this.offers.offer(sha, peer);
    return true;
  }

  private async takeOffer(peer: Peer, { floors, scripts, isComplete }: Offer): Promise<void> {
    if (this.cache.flush(floors)) this.spreadFloors();
    await Promise.all(scripts.map(({ sha, loadIds }) => this.takeOffered(peer, sha, loadIds)));
    if (isComplete) this.takenFrom.add(peer);
  }

  private async takeOffered(peer: Peer, sha: string, loadIds: LoadIds): Promise<void> {
    // All peers offer the same scripts to a node that has started, which fetches each source only once.
    while (this.requests.has(sha)) await this.requests.get(sha);
    const known = this.cache.get(sha);
    if (known !== undefined) return void this.adopt(peer, known, true, loadIds);
    if (this.cache.history.unflushed(loadIds).length === 0) return;
    const request = this.request(peer, sha, false);
    const forget = () => this.requests.delete(sha);
    this.requests.set(sha, request.then(forget, forget));
    await request.catch((error) => {
      // A script that this node has too little memory to compile must not hold up the others.
      if (!(error instanceof ReplyError)) throw error;
    });
  }

  // ------------------------------------------------------------------ flushes

  /**
   * Flushes the loads that this node or a responding peer has seen. The peers first report those loads, and then get
   * the floors, so a message that arrives after the flush has ended removes no later load.
   */
  async flush(): Promise<void> {
    const { history } = this.cache;
    const { rpc } = this.cluster;
    const own = this.report();
    // The peers get the floors only after their reports, which must not include loads that react to this flush.
    this.cache.flush(own);
    if (this.awaitsLinks) await this.waitForLinks();
    const reports = new Map<Peer, LoadIds>();
    const ask = async (peer: Peer) => reports.set(peer, await rpc.call(peer, FORGET_SCRIPTS, null, ANSWER_MS));
    await Promise.allSettled(this.peers().map(ask));
    // A loader's own report counts. Its further loads have followed the flush, for example in the same transaction.
    const all = [own, ...reports.values()];
    const reported = new Map([...latestOf(all.flat()), ...all.map(([first]) => first)]);
    const floors = latestOf([...history.floors, ...reported]);
    this.cache.flush(floors);
    this.spreadFloors();
    const offer = { floors, scripts: [], isComplete: false };
    await Promise.allSettled([...reports.keys()].map((peer) => rpc.call(peer, OFFER_SCRIPTS, offer, ANSWER_MS)));
  }

  /** Returns the loads that this node has seen, beginning with its own. */
  private report(): LoadIds {
    const { latest, seen } = this.cache.history;
    return [latest, ...seen];
  }

  private spreadFloors(): void {
    this.offers.offerAll();
    const stored = encode((w) => loadIdList.write(w, this.cache.history.floors));
    // A flush works without a disk too. After a restart, this node then has the floors only from its peers.
    this.engine?.setMeta(FLOORS_KEY, stored).catch(() => {});
  }
}
