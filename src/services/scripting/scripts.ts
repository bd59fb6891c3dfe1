/**
 * The cache of Lua scripts, by their SHA1, and the VM that runs them.
 *
 * The node that loads a script sends it to all members, and a node that lacks a script requests it from them. So a
 * script is available everywhere, even on a node that was down, and is lost only if all nodes lose it.
 *
 * A script that runs for longer than `busy-reply-threshold` is paused periodically, as long as it has not written.
 * During a pause other clients get `-BUSY`, and may kill the script. A script that has read something restarts from
 * its beginning if any write happens during a pause. After `MAX_LOST_PAUSES` such restarts it is no longer paused.
 */
import { hash } from 'node:crypto';
import { ReplyError } from '../../base/errors.ts';
import { MAX_EVAL_SCRIPTS } from '../../base/limits.ts';
import { ASK_SCRIPT, FORGET_SCRIPTS, TELL_SCRIPT } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { type Script, ScriptError, type ScriptHost, type ScriptVM } from '../../ports/script-vm.ts';
import type { Client } from '../../session/client.ts';

type ClusterView = Pick<Cluster, 'status' | 'peers' | 'rpc'>;

/** The reply to other clients while a script or function is paused. */
const BUSY = new ReplyError('BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.');
const BUSY_FUNCTION = new ReplyError(
  'BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.',
);

const NOT_BUSY = new ReplyError('NOTBUSY No scripts in execution right now.');

/** Time for a peer to answer, in ms. */
const ANSWER_MS = 1000;

/** What a script says about itself in its first line (`#!lua flags=...`). */
export interface ScriptFlags {
  /** True if the script has no such line, so it is not known in advance whether the script writes. */
  readonly none: boolean;
  readonly noWrites: boolean;
  readonly noCluster: boolean;
}

export interface KnownScript {
  readonly sha: string;
  readonly source: Buffer;
  readonly script: Script;
  readonly flags: ScriptFlags;
  readonly seesAllKeys: boolean;
  /** True if the script came from SCRIPT LOAD. Such a script is never evicted, and stays until SCRIPT FLUSH. */
  loaded: boolean;
}

const FLAGS = ['no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys'];

/** The flags in the first line, and the length of that line without its end. */
function readFlags(source: Buffer): { flags: ScriptFlags; length: number } {
  if (source[0] !== 35 || source[1] !== 33)
    return { flags: { none: true, noWrites: false, noCluster: false }, length: 0 };
  const length = source.indexOf(10);
  if (length < 0) throw new ReplyError('ERR Invalid script shebang');
  const [engine, ...options] = source.latin1Slice(0, length).trim().split(/\s+/);
  if (engine !== '#!lua') throw new ReplyError(`ERR Unexpected engine in script shebang: ${engine}`);
  const flags = new Set<string>();
  for (const option of options) {
    if (!option.startsWith('flags=')) throw new ReplyError(`ERR Unknown lua shebang option: ${option}`);
    for (const flag of option.slice(6).split(',')) {
      if (flag === '' && option.length === 6) continue;
      if (!FLAGS.includes(flag)) throw new ReplyError(`ERR Unexpected flag in script shebang: ${flag}`);
      flags.add(flag);
    }
  }
  return { flags: { none: false, noWrites: flags.has('no-writes'), noCluster: flags.has('no-cluster') }, length };
}

/** Returns true if the source names a command that reads the whole keyspace. */
export function seesAllKeys(source: Buffer): boolean {
  return /['"[](keys|scan|dbsize|randomkey)['"\]]/i.test(source.latin1Slice());
}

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
  isKilled: boolean;
  /** True if no write has happened during the pause, so the script can continue. Otherwise it restarts. */
  isFresh: boolean;
}

export class Scripts {
  /** Scripts that were forgotten to make room for others. */
  evicted = 0;
  readonly vm: ScriptVM;
  /** The paused script; other clients are refused meanwhile. */
  busy: PausedScript | null = null;
  /** Set by tests: scripts may run every command. */
  mayRunAll = false;
  private readonly known = new Map<string, KnownScript>();
  private readonly cluster: ClusterView | null;

  constructor(vm: ScriptVM, cluster: ClusterView | null) {
    this.vm = vm;
    this.cluster = cluster;
    if (cluster !== null) this.answerPeers(cluster);
  }

  get(sha: string): KnownScript | undefined {
    return this.known.get(sha);
  }

  get count(): number {
    return this.known.size;
  }

  /**
   * Compiles and caches a script, and sends it to the other nodes if it is new. Throws an error reply if it is invalid.
   */
  add(source: Buffer, loaded: boolean): KnownScript {
    const sha = hash('sha1', source);
    const known = this.known.get(sha);
    if (known === undefined || (loaded && !known.loaded)) this.broadcastScript(source, loaded);
    return this.put(sha, source, loaded);
  }

  private put(sha: string, source: Buffer, loaded: boolean): KnownScript {
    let known = this.known.get(sha);
    if (known === undefined) {
      const { flags, length } = readFlags(source);
      const own = Buffer.from(source);
      try {
        known = {
          sha,
          source: own,
          script: this.vm.compile(own.subarray(length)),
          flags,
          seesAllKeys: seesAllKeys(own),
          loaded,
        };
      } catch (error) {
        if (!(error instanceof ScriptError)) throw error;
        throw new ReplyError(`ERR Error compiling script (new function): ${error.message}`);
      }
    }
    // the latest scripts come last
    this.known.delete(sha);
    this.known.set(sha, known);
    known.loaded ||= loaded;
    this.makeRoom();
    return known;
  }

  /**
   * Evicts the oldest EVAL scripts above the limit. Programs that embed values in scripts create new ones without end.
   */
  private makeRoom(): void {
    let n = this.known.size - MAX_EVAL_SCRIPTS;
    for (const known of this.known.values()) {
      if (n <= 0) return;
      if (known.loaded) continue;
      n--;
      this.evicted++;
      this.known.delete(known.sha);
      this.vm.drop(known.script);
    }
  }

  // ------------------------------------------------------------------ one that takes long

  pause(client: Client, run: ScriptHost, call: readonly string[] | null, began: number, events: number | null): void {
    this.busy = { client, run, call, beganAt: began, events, isKilled: false, isFresh: true };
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
    busy.isFresh = busy.isFresh && (busy.events ?? events) === events && !busy.isKilled;
    if (busy.isFresh) return busy;
    client.keepProgress().lostPauses++;
    this.vm.abandon();
    return busy;
  }

  /** Frees the VM for other code, such as a library that a peer has sent. A paused script then starts again. */
  vacate(): void {
    if (this.busy === null) return;
    this.busy.isFresh = false;
    this.vm.abandon();
  }

  /** SCRIPT KILL and FUNCTION KILL: each ends only its own kind. */
  kill(isFunction: boolean): void {
    const { busy } = this;
    if (busy === null) throw NOT_BUSY;
    if (busy.call === null && isFunction) throw BUSY;
    if (busy.call !== null && !isFunction) throw BUSY_FUNCTION;
    busy.isKilled = true;
  }

  /** Ends this client's paused script, if it has one, because the client has disconnected or its command has moved on. */
  abandon(client: Client): void {
    if (this.busy?.client !== client) return;
    this.busy = null;
    if (client.suspension.isWaiting) client.keepProgress().lostPauses++;
    this.vm.abandon();
  }

  forget(): void {
    for (const { script } of this.known.values()) this.vm.drop(script);
    this.known.clear();
  }

  // ------------------------------------------------------------------ other nodes

  private answerPeers({ rpc }: ClusterView): void {
    rpc.on(TELL_SCRIPT, (_, r) => {
      const loaded = r.u8() === 1;
      this.onScript(r.str(), loaded);
    });
    rpc.on(ASK_SCRIPT, (_, r, w) => {
      const known = this.known.get(r.str());
      w.u8(known === undefined ? 0 : known.loaded ? 2 : 1);
      if (known !== undefined) w.str(known.source.latin1Slice());
    });
    rpc.on(FORGET_SCRIPTS, () => this.forget());
  }

  /** Adds a script that another node has sent. */
  private onScript(text: string, loaded: boolean): void {
    const source = Buffer.from(text, 'latin1');
    this.put(hash('sha1', source), source, loaded);
  }

  private peers() {
    if (this.cluster === null || this.cluster.status.isAlone) return [];
    // Peers of unknown health are included, because a node that has just returned may be sent scripts to run at once.
    return [...this.cluster.peers.byId.values()].filter((peer) => peer.link !== null);
  }

  private broadcastScript(source: Buffer, loaded: boolean): void {
    for (const peer of this.peers())
      this.cluster!.rpc.call(
        peer,
        TELL_SCRIPT,
        (w) => {
          w.u8(loaded ? 1 : 0);
          w.str(source.latin1Slice());
        },
        ANSWER_MS,
      )
        // A failure is ignored, because the peer requests the script when it needs it.
        .catch(() => {});
  }

  /** True if there is no peer from which a script could be requested. */
  get isAlone(): boolean {
    return this.peers().length === 0;
  }

  /** Requests a script from the peers, and adds it to the cache if any peer has it. */
  async fetchFromPeers(sha: string): Promise<void> {
    const { cluster } = this;
    const asked = this.peers().map(async (peer) => {
      const r = await cluster!.rpc.call(peer, ASK_SCRIPT, (w) => w.str(sha), ANSWER_MS);
      const how = r.u8();
      if (how === 0) throw new Error('the peer does not have the script');
      this.onScript(r.str(), how === 2);
    });
    await Promise.any(asked).catch(() => {});
  }

  /** Implements SCRIPT FLUSH: empties the cache on this node and on all linked peers. */
  async forgetAll(): Promise<void> {
    this.forget();
    await Promise.all(
      this.peers().map((peer) => this.cluster!.rpc.call(peer, FORGET_SCRIPTS, () => {}, ANSWER_MS).catch(() => {})),
    );
  }
}
