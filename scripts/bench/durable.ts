/**
 * Measures rates at an equal promise: a write counts when it is on the disks of two servers. Gramme keeps that promise
 * in the durable profile and in a group. A primary with two replicas keeps it if the client waits with `WAITAOF`.
 *
 * The primary and its replicas have `appendfsync always`, and their clients send `WAITAOF 1 1 0` behind each write or
 * pipeline, without a further round trip. Gramme's clients are spread over the nodes. The three kinds of writes take
 * turns after a warm-up, and the latency is that of a whole pipeline. No row has a single client, because its `WAITAOF`
 * may wait a second for a replica's next report.
 */
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { startPeers } from './cluster-costs.ts';
import { percentile } from './paced.ts';
import { endServer, peerName, startProcesses } from './servers.ts';
import { machine, markdown, middleRound, type Row, thousands, withP99 } from './table.ts';

const TURN_MS = 3000;
const KEYS = 20_000;
const VALUE = 'x'.repeat(100);
const GROUP_PREFIX = 'group:';
const MINIMUMS = ['--write-min-nodes', '2', '--read-min-nodes', '2'];
const DIRECTIVES = ['--appendfsync', 'always', ...MINIMUMS, '--linearizable-keys', 'group', GROUP_PREFIX];
/** Waits without a timeout for the primary's disk and for that of one replica. */
const WAITAOF = ['WAITAOF', '1', '1', '0'];

interface Load {
  name: string;
  clients: number;
  /** The number of writes that a client sends before it waits. */
  pipeline: number;
}

/** No load has a single client, because its `WAITAOF` may wait for a replica's next report, which takes a second. */
const LOADS: Load[] = [
  { name: '48 clients', clients: 48, pipeline: 1 },
  { name: '12 clients, -P 16', clients: 12, pipeline: 16 },
];

interface Target {
  ports: readonly number[];
  prefix: string;
  needsWait: boolean;
}

interface Turn {
  perSecond: number;
  p99: number;
}

/** Sends one pipeline, and resolves when its writes are on two disks. */
async function writeDurably(client: Pipeline, { prefix, needsWait }: Target, writes: number): Promise<void> {
  const check = (reply: string | null) => {
    if (reply === null || reply[0] === '-') throw new Error(`a durable write was answered ${reply}`);
  };
  for (let i = 0; i < writes; i++) client.send(['SET', prefix + Math.floor(Math.random() * KEYS), VALUE], check);
  if (needsWait) client.send(WAITAOF, check);
  await client.drained();
}

/** Counts only the pipelines that end within the turn, so that a slow last `WAITAOF` does not lower the rate. */
async function turn(target: Target, { clients, pipeline }: Load): Promise<Turn> {
  const { ports } = target;
  const all = await Promise.all(Array.from({ length: clients }, (_, i) => Pipeline.connect(ports[i % ports.length])));
  const times: number[] = [];
  const endsAt = performance.now() + TURN_MS;
  await Promise.all(
    all.map(async (client) => {
      for (let sentAt = performance.now(); sentAt < endsAt;) {
        await writeDurably(client, target, pipeline);
        const now = performance.now();
        if (now <= endsAt) times.push(now - sentAt);
        sentAt = now;
      }
      client.close();
    }),
  );
  const perSecond = (times.length * pipeline * 1000) / TURN_MS;
  return { perSecond, p99: percentile(Float64Array.from(times).sort(), 0.99) };
}

/** Returns the turns of each target. A round of warm-up comes first, and each round begins with another target. */
async function inTurns(targets: readonly Target[], load: Load, rounds: number): Promise<Turn[][]> {
  for (const target of targets) await turn(target, load);
  const turns = targets.map((): Turn[] => []);
  for (let round = 0; round < rounds; round++) {
    for (const i of targets.keys()) {
      const next = (round + i) % targets.length;
      turns[next].push(await turn(targets[next], load));
    }
  }
  return turns;
}

/** Returns null if the installed opponent lacks `WAITAOF`. */
export async function durableTable(rounds: number): Promise<string | null> {
  const peers = await startPeers('always');
  const cluster = await startProcesses(3, ...DIRECTIVES);
  try {
    const primary = peers[0].server;
    const [entry] = (await primary.call('COMMAND', 'INFO', 'WAITAOF')) as unknown[];
    if (entry === null) return null;
    const targets: Target[] = [
      { ports: [primary.port], prefix: 'key:', needsWait: true },
      { ports: cluster.ports, prefix: 'key:', needsWait: false },
      { ports: cluster.ports, prefix: GROUP_PREFIX, needsWait: false },
    ];
    const rows: Row[] = [];
    for (const load of LOADS) {
      const [theirs, ...ours] = await inTurns(targets, load, rounds);
      for (const [i, name] of ['durable profile', 'a group'].entries()) {
        const [a, b, ratio] = middleRound(ours[i], theirs, ({ perSecond }) => perSecond);
        rows.push([`${name}, ${load.name}`, withP99(a), withP99(b), ratio.toFixed(2)]);
      }
    }
    const how = `the middle of ${rounds} rounds of ${TURN_MS / 1000} s, ${thousands(KEYS)} keys, ${VALUE.length} bytes`;
    return markdown(rows, [`${machine()}; ${how}`], ['`SET`', 'Gramme', `${peerName()} with \`WAITAOF\``, 'ratio']);
  } finally {
    await cluster.stop();
    for (const peer of peers.reverse()) await endServer(peer);
  }
}
