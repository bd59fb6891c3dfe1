/**
 * Gives commands the Lua scripts of this node (`script-store.ts`) and of its peers (`script-exchange.ts`), and pauses a
 * script that runs for long.
 *
 * A script that runs for longer than `busy-reply-threshold` is paused periodically, as long as it has neither written
 * nor published. During a pause other clients get `-BUSY`, and may kill the script. A script that has read something
 * restarts from its beginning if any write happens during a pause. After `MAX_LOST_PAUSES` such restarts it is no
 * longer paused.
 */
import { hash } from 'node:crypto';
import { errorFromText } from '../../base/error-codes.ts';
import { ReplyError } from '../../base/errors.ts';
import { SCRIPT_OVERRUN_MS } from '../../base/limits.ts';
import { ASK_KILL } from '../../cluster/bus/rpc-types.ts';
import type { Client, Progress } from '../../connection/client.ts';
import type { Clock, Random } from '../../ports/clock.ts';
import type { Script, ScriptHost, ScriptVM } from '../../ports/script-vm.ts';
import { LoadHistory } from './load-history.ts';
import { type ClusterView, ScriptExchange } from './script-exchange.ts';
import { type KnownScript, ScriptStore } from './script-store.ts';

/** The reply to other clients while a script or function is paused. */
const BUSY = new ReplyError('BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.');
const BUSY_FUNCTION = new ReplyError(
  'BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.',
);

const NOT_BUSY = new ReplyError('NOTBUSY No scripts in execution right now.');

/** A command that is forwarded, or that runs again after a rollback, has begun within this many ms. */
const IN_FLIGHT_MS = 20_000;

/**
 * A node that a script has stalled reads from other replicas before each slice, until it has caught up. So the pauses
 * that a script loses by waiting count only once in this many ms, and the script can still be killed meanwhile.
 */
const CATCH_UP_MS = 2000;

/** A script that takes long and has written nothing. */
interface PausedScript {
  readonly client: Client;
  readonly run: ScriptHost;
  /** The command that runs a function; null for a script. */
  readonly call: readonly string[] | null;
  /** When it began, in ms of the monotonic clock. */
  readonly beganAt: number;
  /** The number of this node's writes when the pause began. Null if the script has read nothing that could change. */
  readonly events: number | null;
  /** What the script keeps between its runs. The client has this object until the script ends. */
  readonly progress: Progress;
  /** True if no write has happened during the pause, so the script can continue. Otherwise it restarts. */
  isFresh: boolean;
}

const isUnfinished = ({ client, progress }: PausedScript) => client.progress === progress && !client.isClosed;

export class Scripts {
  readonly cache: ScriptStore;
  readonly exchange: ScriptExchange | null;
  readonly vm: ScriptVM;
  /** The paused script; other clients are refused meanwhile. */
  busy: PausedScript | null = null;
  /**
   * The scripts that have lost their pause because they wait, for example for a quorum read. They can be killed too.
   */
  private waiting: PausedScript[] = [];
  /** The functions that the current run of a script or transaction has called. */
  readonly calledFunctions = new Set<Script>();
  /** The number of times that `add` has got a script that was new. */
  addedCount = 0;
  /** Set by tests: scripts may run every command. */
  mayRunAll = false;
  private readonly clock: Clock;
  private readonly cluster: ClusterView | null;
  private lastSeed: number;

  constructor(vm: ScriptVM, clock: Clock, random: Random, cluster: ClusterView | null) {
    // The first seed has 52 bits, which leaves as many again for counting.
    const bytes = random.bytes(7);
    this.lastSeed = bytes.readUIntBE(0, 6) * 16 + (bytes[6] & 15);
    this.cache = new ScriptStore(vm, clock, new LoadHistory(this.lastSeed, clock));
    this.exchange = cluster && new ScriptExchange(this.cache, clock, cluster);
    this.clock = clock;
    this.vm = vm;
    this.cluster = cluster;
    if (cluster !== null) this.answerPeers(cluster);
  }

  /**
   * Returns the random seed for a script. Seeds count up from a random start, so a process never repeats one, and is
   * very unlikely to meet those of another process.
   */
  nextSeed(): number {
    return ++this.lastSeed;
  }

  /**
   * Compiles and caches a script, and sends it to the other nodes if it is new. Throws an error reply if it is invalid,
   * or if it is loaded and does not fit.
   */
  add(source: Buffer, isLoaded: boolean): KnownScript {
    const { cache } = this;
    const sha = hash('sha1', source);
    const isNew = isLoaded ? !cache.isLoaded(sha) : cache.get(sha) === undefined;
    if (isNew && isLoaded) cache.mustFit(source);
    const known = cache.put(source, isLoaded, sha);
    if (isNew) {
      this.addedCount++;
      this.exchange?.broadcast(known, isLoaded);
    } else if (isLoaded) this.exchange?.offers.offer(sha);
    return known;
  }

  /**
   * Forgets the scripts that have ended, and the retired ones that no command or transaction of these clients needs.
   */
  cron(clients: ReadonlyMap<number, Client>): void {
    if (this.waiting.length > 0) this.waiting = this.waiting.filter(isUnfinished);
    if (!this.cache.hasRetired) return;
    let oldest = this.clock.monotonic();
    for (const { transaction, isInExec, scriptSince } of clients.values())
      if (isInExec || transaction?.hasScript) oldest = Math.min(oldest, scriptSince - 1);
    this.cache.dropRetiredWhile((at) => at <= oldest - (this.cluster === null ? 0 : IN_FLIGHT_MS));
  }

  /**
   * Gives the libraries that an undone run has called fresh variables. The old ones may hold values that the run has
   * written, or that were made up for it (`commands/core/lookahead`). A paused run goes on, and keeps its variables.
   */
  resetLibraries(): void {
    if (this.busy === null) for (const script of this.calledFunctions) this.vm.drop(script);
  }

  // ------------------------------------------------------------------ one that takes long

  pause(client: Client, run: ScriptHost, call: readonly string[] | null, began: number, events: number | null): void {
    const progress = client.keepProgress();
    // A script that starts again is paused after its first slice, and does not block its node for the whole threshold.
    progress.began = began;
    this.busy = { client, run, call, beganAt: began, events, progress, isFresh: true };
  }

  /** Returns the `-BUSY` error that most of this client's commands get during a pause, or null if it is served. */
  busyFor(client: Client): ReplyError | null {
    const { busy } = this;
    if (busy === null || busy.client === client || client.origin !== 'connection') return null;
    return busy.call === null ? BUSY : BUSY_FUNCTION;
  }

  /**
   * Ends the pause of this client's script and returns its state, or null if the client has no paused script.
   * @param events the number of this node's writes so far
   */
  resume(client: Client, events: number): PausedScript | null {
    const { busy } = this;
    if (busy === null || busy.client !== client) return null;
    this.busy = null;
    busy.isFresh = busy.isFresh && (busy.events ?? events) === events && !busy.progress.isKilled;
    if (busy.isFresh) return busy;
    busy.progress.lostPauses++;
    this.vm.abandon();
    return busy;
  }

  /** Frees the VM for other code, such as a library that a peer has sent. A paused script then starts again. */
  vacate(): void {
    if (this.busy === null) return;
    this.busy.isFresh = false;
    this.vm.abandon();
  }

  /** The script that SCRIPT KILL or FUNCTION KILL would end on this node, or null. */
  get killable(): PausedScript | null {
    return this.busy ?? this.waiting.find(isUnfinished) ?? null;
  }

  /** SCRIPT KILL and FUNCTION KILL: each ends only its own kind. */
  kill(isFunction: boolean): void {
    const busy = this.killable;
    if (busy === null) throw NOT_BUSY;
    if (busy.call === null && isFunction) throw BUSY;
    if (busy.call !== null && !isFunction) throw BUSY_FUNCTION;
    busy.progress.isKilled = true;
  }

  /**
   * Like `kill`, for the scripts that run at the peers, since a script runs where its keys are. A peer responds only
   * once it pauses its script, which is after `busyAfterMs`.
   */
  async killAtPeers(isFunction: boolean, busyAfterMs: number): Promise<void> {
    let refusal = NOT_BUSY;
    const timeoutMs = busyAfterMs + SCRIPT_OVERRUN_MS;
    const asked = this.exchange!.peers().map(async (peer) => {
      const why = await this.cluster!.rpc.call(peer, ASK_KILL, isFunction, timeoutMs);
      if (why === null) return;
      if (why !== NOT_BUSY.message) refusal = errorFromText(why);
      throw refusal;
    });
    await Promise.any(asked).catch(() => Promise.reject(refusal));
  }

  /**
   * Ends this client's paused script, if it has one, because the client has disconnected or its command has moved on.
   */
  abandon(client: Client): void {
    const { busy } = this;
    if (busy?.client !== client) return;
    this.busy = null;
    const now = this.clock.monotonic();
    if (now - busy.progress.waitedAt >= CATCH_UP_MS) {
      busy.progress.waitedAt = now;
      busy.progress.lostPauses++;
    }
    this.waiting.push(busy);
    this.vm.abandon();
  }

  // ------------------------------------------------------------------ other nodes

  private answerPeers({ rpc }: ClusterView): void {
    rpc.on(ASK_KILL, (_, isFunction) => {
      try {
        this.kill(isFunction);
        return null;
      } catch (error) {
        if (!(error instanceof ReplyError)) throw error;
        return error.message;
      }
    });
  }

  /** True if there is no peer from which a script could be requested, and none is about to be linked. */
  get isAlone(): boolean {
    const { exchange } = this;
    return exchange === null || (!exchange.awaitsLinks && exchange.peers().length === 0);
  }

  /** Requests a script from the peers, and adds it to the cache if any peer has it. Resolves with true if so. */
  async fetchFromPeers(sha: string, isEval = false): Promise<boolean> {
    return this.exchange?.fetch(sha, isEval) ?? false;
  }

  /** Implements SCRIPT FLUSH. This node's cache is empty at once, and those of its peers when the promise resolves. */
  async forgetAll(): Promise<void> {
    if (this.exchange === null) this.cache.clear();
    else await this.exchange.flush();
  }
}
