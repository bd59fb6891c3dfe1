// @isolation simulated
/**
 * Busy connections at every node, and one fault at a time. A single pause, kill or dead link costs no error and
 * little time; and under any fault a command takes effect once at most.
 */
import assert from 'node:assert/strict';
import { SILENT_MS } from '../../../cluster/bus/failure-detector.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, seeds, test } from '../../effort.ts';
import type { Outcome } from '../../world/client.ts';
import { SeededRandom } from '../../world/random.ts';

const KEYS = 6;
const CONNECTIONS = 3;
const FAULT_MS = 1500;
const LONGEST_WAIT_MS = 400;
/**
 * A replica that has answered a read, and pauses before its disk has that state, is waited for until it is given up.
 */
const LONGEST_UNSTORED_MS = SILENT_MS + 50;
const LONGEST_DETOUR_MS = 500;
const LINKS = ['link', 'link after another'];

type Fault = (cluster: SimCluster, victim: Machine, other: Machine) => Promise<void>;

const cutFor = async (cluster: SimCluster, one: Machine[], others: Machine[]) => {
  const hosts = (list: Machine[]) => list.map((m) => m.host);
  cluster.network.partition(hosts(one), hosts(others));
  await cluster.time.sleep(FAULT_MS);
  cluster.network.healAll();
};

const FAULTS: Record<string, Fault> = {
  async pause(cluster, victim) {
    cluster.pause(victim, false);
    await cluster.time.sleep(FAULT_MS);
    cluster.resume(victim);
  },
  async kill(cluster, victim) {
    cluster.kill(victim);
    await cluster.time.sleep(FAULT_MS);
    await cluster.start(victim);
  },
  link: (cluster, victim, other) => cutFor(cluster, [victim], [other]),
  async 'link after another'(cluster, victim, other) {
    await cutFor(cluster, [victim], [other]);
    assert.ok(await cluster.ready(10_000));
    await cutFor(cluster, [victim], [cluster.machines.find((m) => m !== victim && m !== other)!]);
  },
  isolate: (cluster, victim) =>
    cutFor(
      cluster,
      [victim],
      cluster.machines.filter((m) => m !== victim),
    ),
  /** It dies before it can have dropped what nobody has taken. */
  async 'isolate and kill'(cluster, victim) {
    const cut = FAULTS['isolate'](cluster, victim, victim);
    await cluster.time.sleep(200);
    cluster.kill(victim);
    await cut;
    await cluster.start(victim);
  },
};

interface Call {
  at: Machine;
  words: string[];
  /** The commands that follow it in its pipeline. */
  later: string[][];
  outcome: Outcome;
  ms: number;
}

interface Run {
  seed: number;
  nodes: number;
  fault: string;
  appendfsync?: 'always' | 'everysec';
  settings?: string[][];
}

/** Counters are increased and read, and jobs are pushed and moved to a second list. */
async function run({ seed, nodes, fault, appendfsync, settings }: Run) {
  const cluster = new SimCluster({
    seed,
    nodes,
    appendfsync,
    settings,
  });
  const random = new SeededRandom(seed);
  const [victim, other] = [seed, seed + 1].map((i) => cluster.machines[i % nodes]);
  const calls: Call[] = [];
  const final = new Map<string, unknown>();
  let isOver = false;
  let jobs = 0;
  const step = (): string[] => {
    const [k, dice] = [random.int(KEYS), random.next()];
    if (dice < 0.55) return [dice < 0.4 ? 'INCR' : 'GET', `count${k}`];
    return dice < 0.8
      ? ['RPUSH', `{${k}}todo`, `job${jobs++}`]
      : ['LMOVE', `{${k}}todo`, `{${k}}doing`, 'LEFT', 'RIGHT'];
  };
  const connection = async (at: Machine) => {
    const client = cluster.client();
    while (!isOver) {
      const commands = Array.from({ length: 1 + random.int(4) }, step);
      const began = cluster.time.monotonic();
      const outcomes = await client.pipeline(at.address, commands, 20_000);
      const ms = cluster.time.monotonic() - began;
      for (const [i, outcome] of outcomes.entries())
        calls.push({ at, words: commands[i], later: commands.slice(i + 1), outcome, ms });
      await cluster.time.sleep(random.next() * 30);
    }
  };
  await cluster.play(async () => {
    await cluster.time.sleep(2000);
    const connections = cluster.machines.flatMap((m) => Array.from({ length: CONNECTIONS }, () => connection(m)));
    await cluster.time.sleep(200 + random.next() * 100);
    await FAULTS[fault](cluster, victim, other);
    await cluster.time.sleep(1500);
    isOver = true;
    await Promise.all(connections);
    assert.ok(await cluster.ready(60_000));
    await cluster.time.sleep(6000);
    for (const m of cluster.machines) await cluster.ask(m, ['DYNAMO', 'REPAIR'], 20_000);
    for (let k = 0; k < KEYS; k++)
      for (const words of [
        ['GET', `count${k}`],
        ...['todo', 'doing'].map((list) => ['LRANGE', `{${k}}${list}`, '0', '-1']),
      ]) {
        const outcome = await cluster.ask(other, words);
        assert.equal(outcome.kind, 'ok');
        if (outcome.kind === 'ok') final.set(words[1], outcome.reply);
      }
    await cluster.stopAll();
  });
  return { calls, final, victim };
}

type Result = Awaited<ReturnType<typeof run>>;

const replies = (calls: Call[], name: string, key: string) =>
  calls.flatMap(({ words, outcome }) =>
    words[0] === name && words[1] === key && outcome.kind === 'ok' ? [outcome.reply] : [],
  );
const repeats = (list: unknown[]) => list.filter((x, i) => x !== null && list.indexOf(x) !== i);

/**
 * Every acknowledged write has taken effect, and none twice.
 * @param isSerial no two clients got the same number or the same job either
 */
function tookEffectOnce({ calls, final }: Result, isSerial: boolean): void {
  for (let k = 0; k < KEYS; k++) {
    const numbers = replies(calls, 'INCR', `count${k}`);
    const open = calls.filter(
      (c) => c.words[0] === 'INCR' && c.words[1] === `count${k}` && c.outcome.kind === 'unknown',
    );
    const count = Number(final.get(`count${k}`));
    assert.ok(count >= numbers.length && count <= numbers.length + open.length, `${count} of ${numbers.length}`);
    const left = ['todo', 'doing'].flatMap((list) => final.get(`{${k}}${list}`) as string[]);
    const pushed = calls.filter(
      (c) => c.words[0] === 'RPUSH' && c.words[1] === `{${k}}todo` && c.outcome.kind === 'ok',
    );
    assert.deepEqual(
      pushed.map((c) => c.words[2]).filter((job) => !left.includes(job)),
      [],
    );
    if (isSerial) assert.deepEqual([numbers, replies(calls, 'LMOVE', `{${k}}todo`), left].flatMap(repeats), []);
  }
}

/** A read whose reply is lost can't run again if its pipeline then writes the key, since it would see that write. */
function isOvertakenRead({ words: [name, key], later, outcome }: Call): boolean {
  if (name !== 'GET' || outcome.kind === 'ok' || !outcome.message.startsWith('TRYAGAIN its reply was lost'))
    return false;
  return later.some((words) => words[0] === 'INCR' && words[1] === key);
}

const SHAPES = [
  [3, 'everysec'],
  [3, 'always'],
  [5, 'everysec'],
] as const;

async function costsNoError(options: Run): Promise<void> {
  const { fault, appendfsync } = options;
  const result = await run(options);
  const calls = result.calls.filter((c) => LINKS.includes(fault) || c.at !== result.victim);
  assert.deepEqual(
    calls.filter((c) => c.outcome.kind !== 'ok').map((c) => [c.words, c.outcome]),
    [],
  );
  tookEffectOnce(result, fault !== 'kill' || appendfsync === 'always');
  const longest = Math.max(...calls.map((c) => c.ms));
  const most = fault === 'pause' && appendfsync === 'always' ? LONGEST_UNSTORED_MS : LONGEST_WAIT_MS;
  assert.ok(longest <= (LINKS.includes(fault) ? LONGEST_DETOUR_MS : most), `${longest} ms`);
}

test('seed 1, 3 nodes, everysec: one pause costs no error, and little time', () =>
  costsNoError({ seed: 1, nodes: 3, fault: 'pause', appendfsync: 'everysec' }));

for (const seed of seeds(0, 2, 12))
  for (const [nodes, appendfsync] of seed === 1 ? SHAPES.slice(0, 1) : SHAPES) {
    const where = `seed ${seed}, ${nodes} nodes, ${appendfsync}`;
    for (const fault of seed === 1 ? ['kill'] : ['pause', 'kill', ...LINKS])
      longTest(`${where}: one ${fault} costs no error, and little time`, () =>
        costsNoError({ seed, nodes, fault, appendfsync }),
      );

    for (const fault of ['isolate', 'isolate and kill'])
      longTest(`${where}: after "${fault}" nothing counts twice`, async () => {
        tookEffectOnce(await run({ seed, nodes, fault, appendfsync }), false);
      });

    longTest(`${where}: with a majority a node that is cut off takes nothing that the others have too`, async () => {
      const result = await run({ seed, nodes, fault: 'isolate', appendfsync, settings: [['majority-keys', '*']] });
      tookEffectOnce(result, true);
      const isAnswered = ({ outcome }: Call) => outcome.kind === 'ok' || /may have run/.test(outcome.message);
      assert.ok(result.calls.every((c) => c.at === result.victim || isAnswered(c) || isOvertakenRead(c)));
      assert.ok(result.calls.some(({ outcome }) => outcome.kind !== 'ok' && /to write it/.test(outcome.message)));
    });
  }
