/**
 * The scenes of the matrix of connection ends: each kind of wait meets each kind of end.
 *
 * A client sends a pipeline in three parts: a command *before* the wait, the *waiting* command or commands, and a write
 * *after* them. The end comes during the wait. Later the wait's cause is removed, and the scene records what has run and
 * which replies have arrived. `scenarios/connections/ends.test.ts` has the expected results.
 */

import assert from 'node:assert/strict';
import { encode } from '../../connect/wire/values.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import { type Connection, NOBODY } from '../../ports/transport.ts';
import { CLIENT_PORT, type ClusterOptions, type Machine, SimCluster } from '../cluster.ts';
import { type Limits, withLimits } from '../faults/limits.ts';
import { SeededRandom } from '../world/random.ts';
import { ErrorReply, Push, RespReader } from '../world/resp-reader.ts';
import { closeWithFin, SimTransport } from '../world/transport.ts';

/** A command that was sent this many ms ago has run, or has begun to wait. */
const STEP_MS = 10;
/** A wait lasts this many ms after an end that takes effect at once, and after one that has a timeout. */
const SHORT_MS = 150;
const LONG_MS = 7000;
/** Everything that can still run has run after this many ms. */
const SETTLE_MS = 3000;
const CALL_MS = 30_000;
const QUERY_BUFFER_BYTES = 1024 * 1024;
const SLOW_SCRIPT = "local e = os.clock() + 0.03 while os.clock() < e do end return redis.call('INCR', KEYS[1])";

type Words = readonly string[];

class Stage extends SimCluster {
  /** The hash tag of the scene's keys. */
  tag = '';
  socket!: Connection;
  clientId = '';
  /** The number of coming replies that belong to the preparation of a wait. */
  unrecorded = 0;
  /** For each reply that has arrived, true if it is an error. */
  readonly errors: boolean[] = [];
  gotGoodbye = false;

  get first(): Machine {
    return this.machines[0];
  }

  key(name: string): string {
    return `{${this.tag}}${name}`;
  }

  /** Chooses keys that this machine coordinates. */
  useKeysOf(machine: Machine): void {
    const { keys, routing } = machine.server!;
    const isOwn = (tag: string) => routing === null || !routing.cluster.routeOf(keys.groups.slotOf(tag)).coordinator;
    this.tag = Array.from({ length: 100 }, (_, i) => `t${i}`).find(isOwn)!;
  }

  /** Sends a command on a connection of its own. */
  async call(words: Words, at = this.first): Promise<unknown> {
    const client = this.client();
    const outcome = await client.call(at.address, words, CALL_MS);
    client.drop();
    return outcome.kind === 'ok' ? outcome.reply : outcome.kind;
  }

  async connect(seed: number): Promise<void> {
    const transport = new SimTransport(this.network, '10.3.0.1', new PausableTime(this.time), new SeededRandom(seed));
    this.socket = await transport.connect({ host: this.first.host, port: CLIENT_PORT, timeoutMs: CALL_MS });
    const reader = new RespReader();
    this.socket.handler = {
      ...NOBODY,
      onData: (buf, start, end) => {
        for (const reply of reader.read(buf.latin1Slice(start, end)))
          if (this.clientId === '') this.clientId = String(reply);
          else if (reply instanceof Push) this.gotGoodbye = reply.items[0] === 'goodbye';
          else if (this.unrecorded > 0) this.unrecorded--;
          else this.errors.push(reply instanceof ErrorReply);
      },
      onEnd: () => this.socket.destroy(),
    };
    this.send(['CLIENT', 'ID']);
    await this.time.waitFor('the id of the client', () => this.clientId !== '', CALL_MS, 1);
  }

  send(...commands: Words[]): void {
    this.write(commands.map((words) => encode(words).latin1Slice()));
  }

  write(texts: readonly string[]): void {
    const bytes = Buffer.from(texts.join(''), 'latin1');
    this.socket.write(bytes, 0, bytes.length);
  }

  /** Delays what the other nodes send to the first, and returns the function that ends the delay. */
  delayPeers(): () => void {
    const hosts = this.machines.slice(1).map(({ host }) => host);
    for (const host of hosts) this.network.clog(host, this.first.host);
    return () => {
      for (const host of hosts) this.network.unclog(host, this.first.host);
    };
  }
}

type Release = () => unknown;

interface Wait {
  /** True if only a cluster has this wait. */
  needsPeers?: boolean;
  /** True if the second node coordinates the keys. */
  isElsewhere?: boolean;
  /** True if the waiting command takes an item from the key `list`. Otherwise each of them increments the key `n`. */
  pops?: boolean;
  /** True if the client's own end follows the pipeline without a delay. */
  isBrief?: boolean;
  /** The wait ends after this many ms at the latest, because the nodes would otherwise take it for a failure. */
  longestMs?: number;
  limits?: Limits;
  /** The default is one increment. */
  commands?(s: Stage): Words[];
  /** Creates the cause of the wait, and returns the function that removes it. */
  begin?(s: Stage): Release | Promise<Release>;
}

const increment = (s: Stage): Words => ['INCR', s.key('n')];
const pushLater = (s: Stage) => () => s.call(['RPUSH', s.key('list'), 'item']);

async function pause(s: Stage, machine: Machine): Promise<Release> {
  await s.call(['CLIENT', 'PAUSE', '600000', 'WRITE'], machine);
  return () => s.call(['CLIENT', 'UNPAUSE'], machine);
}

export const WAITS = {
  nothing: { isBrief: true },
  disk: {
    async begin(s) {
      await s.call(['SET', s.key('n'), '0']);
      for (const { server } of s.machines) await server!.store.reload();
      for (const { disk } of s.machines) disk.hang = { parts: ['reads'], onlySyncs: false };
      return () => s.machines.map(({ disk }) => disk.endHang());
    },
  },
  BLPOP: { pops: true, commands: (s) => [['BLPOP', s.key('list'), '0']], begin: pushLater },
  BLMOVE: {
    pops: true,
    commands: (s) => [['BLMOVE', s.key('list'), s.key('taken'), 'LEFT', 'LEFT', '0']],
    begin: pushLater,
  },
  WAIT: {
    needsPeers: true,
    commands: (s) => [increment(s), ['WAIT', '5', '0']],
    begin: (s) => () => s.call(['CLIENT', 'UNBLOCK', s.clientId]),
  },
  pause: { begin: (s) => pause(s, s.first) },
  'remote pause': { needsPeers: true, isElsewhere: true, begin: (s) => pause(s, s.machines[1]) },
  forwarded: { needsPeers: true, isElsewhere: true, longestMs: SHORT_MS, begin: (s) => s.delayPeers() },
  backpressure: {
    needsPeers: true,
    longestMs: SHORT_MS,
    limits: { 'intake-least-commands': 4, 'intake-commands': 4 },
    commands: (s) => Array(12).fill(increment(s)),
    begin: (s) => s.delayPeers(),
  },
  'slow journal': {
    limits: { 'journal-unwritten-bytes': 1000 },
    async begin(s) {
      s.first.disk.hang = { parts: ['journal'], onlySyncs: false };
      await s.call(['SET', s.key('large'), 'x'.repeat(2000)]);
      await s.time.sleep(2 * SHORT_MS);
      return () => s.first.disk.endHang();
    },
  },
  turn: { commands: (s) => Array(4).fill(['EVAL', SLOW_SCRIPT, '1', s.key('n')]) },
  output: {
    limits: { 'output-pause-bytes': 100_000, 'reply-flush-bytes': 60_000, 'socket-buffer-bytes': 1000 },
    commands: (s) => [['GET', s.key('large')], increment(s)],
    async begin(s) {
      await s.call(['SET', s.key('large'), 'x'.repeat(70_000)]);
      s.socket.pause();
      s.unrecorded = 3;
      s.send(...Array(s.unrecorded).fill(['GET', s.key('large')]));
      await s.time.sleep(STEP_MS);
      return () => s.socket.resume();
    },
  },
  freeze: {
    needsPeers: true,
    async begin(s) {
      s.pause(s.first);
      await s.time.sleep(SETTLE_MS);
      return () => s.resume(s.first);
    },
  },
} satisfies Record<string, Wait>;

interface End {
  /** True if the end takes effect only after a timeout. */
  isSlow?: boolean;
  isByClient?: boolean;
  /** The result is awaited after the wait's cause has been removed. */
  come(s: Stage): unknown;
}

export const ENDS = {
  'half-close': { isByClient: true, come: (s) => s.socket.halfClose() },
  'FIN, reset': { isByClient: true, come: (s) => closeWithFin(s.socket) },
  reset: { isByClient: true, come: (s) => s.socket.destroy() },
  QUIT: { isByClient: true, come: (s) => s.send(['QUIT'], ['INCR', s.key('never')]) },
  'CLIENT KILL': { come: (s) => s.call(['CLIENT', 'KILL', 'ID', s.clientId]) },
  'not RESP': { isByClient: true, come: (s) => s.write(['*x\r\n', `INCR ${s.key('never')}\r\n`]) },
  'input limit': {
    come(s) {
      const half = 'x'.repeat(QUERY_BUFFER_BYTES / 2);
      s.write([`*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$${4 * half.length}\r\n`]);
      for (let i = 0; i < 3; i++) s.write([half]);
    },
  },
  timeout: { isSlow: true, come: (s) => s.first.server!.config.set([['timeout', '1']], true) },
  'sent away': {
    isSlow: true,
    come: (s) => s.first.server!.drain.sendAway([s.first.server!.clients.get(Number(s.clientId))!]),
  },
  shutdown: { isSlow: true, come: (s) => s.stop(s.first) },
} satisfies Record<string, End>;

export type WaitName = keyof typeof WAITS;
export type EndName = keyof typeof ENDS;

export const isPossible = (wait: WaitName, nodes: number) => nodes > 1 || !(WAITS[wait] as Wait).needsPeers;

export interface Cell {
  wait: WaitName;
  end: EndName;
  nodes: number;
  seed: number;
  /** True if the client sends `CLIENT CAPA goodbye` first. */
  asksForGoodbye?: boolean;
  print?: ClusterOptions['print'];
}

/** Returns the cells of three nodes in which the client itself ends its connection. `sim:compare` plays them. */
export function cellsOf(seed: number): Cell[] {
  const ends = (Object.keys(ENDS) as EndName[]).filter((end) => (ENDS[end] as End).isByClient);
  return (Object.keys(WAITS) as WaitName[]).flatMap((wait) => ends.map((end) => ({ wait, end, nodes: 3, seed })));
}

/**
 * Plays one cell, and returns its digest and its result. The result has the parts that have run, a colon, and the parts
 * whose replies have arrived:
 *
 * - `b`, `w` and `a` are the command before, the waiting commands, and the write after them. `b` is not a write.
 * - `~` stands for some of the waiting commands.
 * - `e` is the reply to the end itself.
 * - A capital letter is an error reply.
 */
export async function playCell({ wait: waitName, end: endName, asksForGoodbye, ...options }: Cell) {
  const [wait, end]: [Wait, End] = [WAITS[waitName], ENDS[endName]];
  const settings = [['client-query-buffer-limit', String(QUERY_BUFFER_BYTES)]];
  const s = new Stage({ ...options, settings, partitions: 4, hasDigest: true, scriptsTakeTime: true });
  let result = '';
  const story = async () => {
    // The nodes of a new cluster write without a quorum read once they are in sync.
    if (s.clustered) await s.time.sleep(SETTLE_MS);
    // A pipeline that arrives in two pieces would leave another part of itself in a paused socket.
    s.first.transport!.splitShare = 0;
    s.useKeysOf(s.machines[wait.isElsewhere ? 1 : 0]);
    await s.connect(options.seed);
    if (asksForGoodbye) {
      s.unrecorded = 1;
      s.send(['CLIENT', 'CAPA', 'goodbye']);
      await s.time.sleep(STEP_MS);
    }
    const commands = wait.commands?.(s) ?? [increment(s)];
    const release = await wait.begin?.(s);
    s.send(['PING']);
    await s.time.sleep(STEP_MS);
    s.send(...commands);
    // If the wait pauses reading, then the last part stays in the socket.
    if (!wait.isBrief) await s.time.sleep(STEP_MS);
    s.send(['INCR', s.key('after')]);
    if (!wait.isBrief || !end.isByClient) await s.time.sleep(STEP_MS);
    const ended = end.come(s);
    await s.time.sleep(Math.min(end.isSlow ? LONG_MS : SHORT_MS, wait.longestMs ?? LONG_MS));
    const hasStopped = s.first.server === null;
    if (!hasStopped) await release?.();
    await ended;
    if (s.first.server === null) {
      if (hasStopped && !wait.pops) await release?.();
      await s.start(s.first);
      assert.ok(await s.ready(CALL_MS));
    }
    await s.time.sleep(SETTLE_MS);
    assertNothingRemains(s);
    result = `${await whatHasRun(s, wait, commands)}:${repliesOf(s.errors, commands.length)}`;
  };
  await withLimits(wait.limits ?? {}, () => s.play(story));
  return { result, gotGoodbye: s.gotGoodbye, digest: s.trace.digest()! };
}

function assertNothingRemains(s: Stage): void {
  for (const gauges of s.gauges().values()) assert.equal(gauges['waiting commands'], 0);
  assert.equal(s.first.server!.clients.size, 0, 'the connection is closed');
}

async function whatHasRun(s: Stage, wait: Wait, commands: readonly Words[]): Promise<string> {
  const count = async (name: string) => Number(await s.call(['GET', s.key(name)]));
  assert.equal(await s.call(['EXISTS', s.key('never')]), 0, 'nothing behind the end runs');
  const after = ['', 'a'][await count('after')];
  assert.notEqual(after, undefined, 'no command runs twice');
  if (wait.pops) {
    const pushed = await s.call(['RPUSH', s.key('list'), 'probe']);
    return (s.first.incarnation === 1 && pushed === 1 ? 'w' : '') + after;
  }
  const [n, writes] = [await count('n'), commands.filter((words) => words.includes(s.key('n'))).length];
  assert.ok(n <= writes, 'no command runs twice');
  return (n === writes ? 'w' : n > 0 ? '~' : '') + after;
}

function repliesOf(errors: readonly boolean[], waiting: number): string {
  const parts = [errors.slice(0, 1), errors.slice(1, 1 + waiting), ...errors.slice(1 + waiting).map((x) => [x])];
  const letterOf = (part: readonly boolean[], i: number) => {
    if (part.length === 0) return '';
    if (i === 1 && part.length < waiting) return '~';
    return part.includes(true) ? 'BWAE'[i] : 'bwae'[i];
  };
  return parts.map(letterOf).join('');
}
