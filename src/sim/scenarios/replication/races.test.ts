// @isolation simulated
/**
 * The matrix of races (`sim/checkers/race-matrix`): on stores alone, across a cut within a cluster, and between sites.
 * The judge is a single node, which the compatibility suite holds against Redis.
 */

import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { COMMANDS } from '../../../commands/index.ts';
import { fingerprint } from '../../checkers/fingerprint.ts';
import { allPairs, KEY_KINDS, type RaceCase, STARTS, WITHOUT_EXAMPLES, writesOf } from '../../checkers/race-matrix.ts';
import { type Facts, wrongFacts } from '../../checkers/races.ts';
import { SimCluster } from '../../cluster.ts';
import { effort, longTest, SEED, test, tieredTest, tiers } from '../../effort.ts';
import { Side } from '../../sides.ts';
import { SiteScene } from '../../site-scene.ts';
import { SeededRandom } from '../../world/random.ts';
import { VirtualTime } from '../../world/time.ts';

type Say = (line: string) => unknown;

/** Writers that can be kept from seeing each other. */
interface Stage {
  readonly time: { now(): number };
  readonly writers: readonly Say[];
  sleep(ms: number): Promise<void>;
  separate(): Promise<void>;
  meet(): Promise<void>;
}

const HOUR_MS = 3_600_000;
const DUE_MS = 60_000;

class Script {
  readonly deadlines: Record<string, number> = {};

  constructor(now: number) {
    for (const [i, name] of ['early', 'usual', 'late', 'latest'].entries())
      this.deadlines[name] = now + (i + 1) * HOUR_MS;
    this.deadlines['due'] = now + DUE_MS;
  }

  /** The keys of a race have one tag, so that a side of a cut has all of them or none. */
  async send(say: Say, text: string, key: string, writer = 0): Promise<void> {
    const names: Record<string, string> = { K: key, D: `${key}d`, S: `${key}s` };
    const word = (w: string) => names[w] ?? (w[0] === '@' ? this.deadlines[w.slice(1)] : w);
    const own = text.replaceAll('?', 'abc'[writer]).replaceAll('#', '124'[writer]);
    for (const line of own.split(' & ')) await say(line.split(' ').map(word).join(' '));
  }

  async begin(say: Say, { kind, start }: RaceCase, key: string): Promise<void> {
    await this.send(say, KEY_KINDS[kind].source, `${key}s`);
    if (start !== 'missing') await this.send(say, KEY_KINDS[kind].make, key);
    if (start === 'dated' || start === 'due')
      await this.send(say, `PEXPIREAT K @${start === 'due' ? 'due' : 'usual'}`, key);
  }

  async factsOf(say: Say, kind: string, key: string): Promise<Facts> {
    const facts: Record<string, string> = {};
    for (const [prefix, name] of [
      ['', key],
      ['other ', `${key}d`],
    ]) {
      const type = String(await say(`TYPE ${name}`));
      if (type === 'none') continue;
      const read = async (line: string) => (await say(line.replace('K', name))) as string[];
      const all = [
        ['type', type],
        ['deadline', this.nameOf(await read('PEXPIRETIME K'))],
        ...(await this.contents(read, type, kind)),
      ];
      for (const [fact, value] of all) facts[prefix + fact] = String(value);
    }
    return facts;
  }

  private nameOf(ms: unknown): string {
    return (
      Object.keys(this.deadlines).find((name) => this.deadlines[name] === ms) ?? (ms === -1 ? 'never' : String(ms))
    );
  }

  private async contents(read: (line: string) => Promise<string[]>, type: string, kind: string): Promise<unknown[][]> {
    const pairs = (flat: string[]) => flat.flatMap((x, i) => (i % 2 === 0 ? [[x, flat[i + 1]]] : []));
    if (type === 'set') return (await read('SMEMBERS K')).map((member) => [member, 'there']);
    if (type === 'list') return (await read('LRANGE K 0 -1')).map((element) => [element, 'there']);
    if (type === 'zset') return pairs(await read('ZRANGE K 0 -1 WITHSCORES'));
    if (type === 'ReJSON-RL') return leavesOf('$', JSON.parse(String(await read('JSON.GET K'))));
    if (type === 'hash') {
      const fields = pairs(await read('HGETALL K'));
      const ends = await read(`HPEXPIRETIME K FIELDS ${fields.length} ${fields.map(([field]) => field).join(' ')}`);
      return [...fields, ...fields.map(([field], i) => [`${field} deadline`, this.nameOf(ends[i])])];
    }
    if (type === 'stream') {
      const groups = (await read('XINFO GROUPS K')).map((group) => group[1]);
      const pending = groups.includes('g') ? await read('XPENDING K g 1-1 2-1 9') : [];
      const entries = (await read('XRANGE K - +')).map((entry) => [entry[1][1], 'there']);
      return [
        ...entries,
        ...groups.map((name) => [`group ${name}`, 'there']),
        ...pending.map(([id, by]) => [`pending ${id}`, by]),
      ];
    }
    if (kind === 'sketch' && (await read('GETRANGE K 0 3')).toString() === 'HYLL')
      return [['count', await read('PFCOUNT K')]];
    if (kind !== 'bits') return [['value', await read('GET K')]];
    const [high, field] = await read('BITFIELD_RO K GET u32 0 GET u16 32');
    const bits = [...Number(high).toString(2).padStart(32, '0')].flatMap((bit, i) =>
      bit === '1' ? [[`bit ${i}`, 1]] : [],
    );
    return [...bits, ['field', field]];
  }
}

/** The facts of a JSON value. As in a list, an element is named by itself. */
function leavesOf(path: string, value: unknown): unknown[][] {
  if (Array.isArray(value)) return value.map((element) => [`${path} ${element}`, 'there']);
  if (typeof value !== 'object') return [[path, value]];
  return Object.entries(value!).flatMap(([name, inner]) => leavesOf(`${path}.${name}`, inner));
}

/** All orders of the writers' commands that keep those of each writer in order. */
function ordersOf(queues: readonly (readonly string[])[]): [writer: number, line: string][][] {
  const orders = queues.flatMap((queue, i) =>
    queue.length === 0
      ? []
      : ordersOf(queues.with(i, queue.slice(1))).map((rest): [number, string][] => [[i, queue[0]], ...rest]),
  );
  return orders.length === 0 ? [[]] : orders;
}

/**
 * Returns the commands that store this sorted set. A `*STORE` command reaches the other writers in that form, so its
 * scores stay although a second writer removes their source, and a third writer's increments add to them.
 */
function asPlainWrites(zset: Facts): string {
  const members = Object.entries(zset).filter(([fact]) => !/^(type$|deadline$|other )/.test(fact));
  return `DEL K & ZADD K ${members.map(([member, score]) => `${score} ${member}`).join(' ')}`;
}

/**
 * Returns the commands as which a write reaches the other writers, where that shows only among three of them. Returns
 * null for all other writes.
 * @param alone the key after this write alone
 */
function amongThree(write: string, alone: Facts, isIdle: boolean): string | null {
  if (/^\w+STORE K .*\bK\b/.test(write) && alone['type'] === 'zset') return asPlainWrites(alone);
  // An edit travels even if its side has had those bytes already.
  if (write.startsWith('SETRANGE ')) return write;
  if (isIdle) return null;
  // An NX that has found no key replaces a second writer's value, and a third writer's edit applies on top of it.
  if (/^M?SETNX |^SET .* NX$/.test(write)) return 'SET K ?';
  // A product or a power counts as a SET of its result, to which a third writer's increment adds.
  if (/^JSON.NUM(MULT|POW)BY K n /.test(write)) return `JSON.SET K n ${alone['$.n']}`;
  // An INCRBY that has found an integer also adds to the others' floats, and the order decides how the sum is rounded.
  return /\bINCRBY K /.test(write) ? write.replace('INCRBY ', 'INCRBYFLOAT ') : null;
}

async function openJudge() {
  const time = new VirtualTime();
  const one = await Side.open(9, time, true);
  const script = new Script(time.now());
  const say = (line: string) => one.reply(line);
  /** @param passesAt the number of steps after which the deadline `due` passes */
  const after = async (race: RaceCase, steps: readonly [number, string][], passesAt: number) => {
    await script.begin(say, race, 'k');
    for (let i = 0; i <= steps.length; i++) {
      if (i === passesAt)
        for (const key of ['k', 'kd']) if (say(`PEXPIRETIME ${key}`) === script.deadlines['due']) say(`DEL ${key}`);
      if (i < steps.length) await script.send(say, steps[i][1], 'k', steps[i][0]);
    }
    const facts = await script.factsOf(say, race.kind, 'k');
    say('DEL k kd ks');
    one.store.journal.w.reset();
    return facts;
  };
  const cache = new Map<string, Facts>();
  const known: typeof after = async (race, steps, passesAt) => {
    const name = [race.kind, race.start, steps, passesAt].join();
    if (!cache.has(name)) cache.set(name, await after(race, steps, passesAt));
    return cache.get(name)!;
  };
  return async (race: RaceCase, got: Facts): Promise<string[]> => {
    const alone: Facts[] = [];
    /** What each writer comes to if it has chosen by what it saw: nothing if it changed nothing, and XX was met. */
    const chosen: string[][] = [];
    for (const [i, write] of race.writes.entries()) {
      const passesAt = i === 0 ? -1 : 0;
      alone.push(await known(race, [[i, write]], passesAt));
      const isIdle = isDeepStrictEqual(alone[i], await known(race, [], passesAt));
      const plain = race.writes.length > 2 ? amongThree(write, alone[i], isIdle) : null;
      chosen.push(plain?.split(' & ') ?? (isIdle ? [] : write.replace(' XX', '').split(' & ')));
    }
    // of two types that were made under one key, one shows
    const hasMade = (write: string, i: number) =>
      alone[i]['type'] === got['type'] && (/^(DEL|COPY)|STORE/.test(write) || /missing|due/.test(race.start));
    const isLost = (i: number) => ![undefined, got['type']].includes(alone[i]['type']);
    const shown = (writers: string[][]) =>
      race.writes.some(hasMade) ? writers.map((lines, i) => (isLost(i) ? [] : lines)) : writers;
    const sent = race.writes.map((write) => write.split(' & '));
    // Beside a writer of a lost type, two others still race as a pair does: as they were sent, or as they have chosen.
    const readings = [sent, shown(chosen), ...(race.writes.length > 2 ? [shown(sent)] : [])];
    const orders: Facts[] = [];
    for (const steps of new Map(readings.map((r) => [JSON.stringify(r), r])).values().flatMap(ordersOf))
      for (let at = 0; at <= (race.start === 'due' ? steps.length : 0); at++) orders.push(await after(race, steps, at));
    const wrong = wrongFacts(got, { writes: race.writes, before: await known(race, [], -1), alone, orders });
    return wrong.map((fact) => `${race.kind}, ${race.start}: ${race.writes.join(' | ')}: ${fact} is ${got[fact]}`);
  };
}

async function play(stage: Stage, races: readonly RaceCase[]): Promise<void> {
  const script = new Script(stage.time.now());
  const keyOf = (i: number) => `{r${i}}`;
  for (const [i, race] of races.entries()) await script.begin(stage.writers[0], race, keyOf(i));
  await stage.meet();
  await stage.separate();
  for (const [writer, say] of stage.writers.entries()) {
    for (const [i, { writes }] of races.entries())
      if (writer < writes.length) await script.send(say, writes[writer], keyOf(i), writer);
    if (writer === 0) assert.ok(stage.time.now() < script.deadlines['due']);
    await stage.sleep(Math.max(5, script.deadlines['due'] + 5 - stage.time.now()));
  }
  await stage.meet();
  const judge = await openJudge();
  const wrong: string[] = [];
  for (const [i, race] of races.entries()) {
    const got = await script.factsOf(stage.writers[0], race.kind, keyOf(i));
    assert.deepEqual(await script.factsOf(stage.writers.at(-1)!, race.kind, keyOf(i)), got, JSON.stringify(race));
    wrong.push(...(await judge(race, got)));
  }
  assert.ok(wrong.length === 0, `${wrong.length} facts are wrong:\n${wrong.join('\n')}`);
}

/** The first learns by events in order, the second by the same backwards, the third by states. */
async function stores(): Promise<Stage> {
  const time = new VirtualTime();
  const sides = await Promise.all([1, 2, 3].map((seed) => Side.open(seed, time)));
  const meet = async () => {
    const made = sides.map((side) => side.made.splice(0));
    const keys = new Set(made.flat().map(({ key }) => key));
    for (const key of keys) for (const side of sides.slice(0, 2)) sides[2].join(key, side.state(key));
    for (const m of [...made[1], ...made[2]]) sides[0].apply(m, -1);
    for (const m of [...made[0], ...made[2]].reverse()) sides[1].receive(m);
    for (const key of keys) assert.equal(new Set(sides.map((side) => fingerprint(side.state(key)))).size, 1, key);
  };
  for (const { store } of sides) store.keys.removalRules = { ...store.keys.removalRules, mayRemove: () => false };
  const writers = sides.map((side) => (line: string) => side.run(line));
  return { time, writers, sleep: (ms) => time.advance(ms), separate: async () => {}, meet };
}

function sample(races: readonly RaceCase[], count: number): RaceCase[] {
  const random = new SeededRandom(SEED);
  return races.filter(() => random.int(races.length) < count);
}

function triples(count: number): RaceCase[] {
  const random = new SeededRandom(SEED);
  const pick = <T>(list: readonly T[]) => list[random.int(list.length)];
  return Array.from({ length: count }, () => {
    const kind = pick(Object.keys(KEY_KINDS));
    return { kind, start: pick(STARTS), writes: [0, 1, 2].map(() => pick(writesOf(kind))) };
  });
}

test('every command that writes a key is in the matrix, or has a reason not to be', () => {
  const lines = Object.keys(KEY_KINDS).flatMap(writesOf);
  const excused = Object.values(WITHOUT_EXAMPLES).flat();
  const writes = COMMANDS.flatMap((spec) => [
    { ...spec },
    ...(spec.subcommands ?? []).map((sub) => ({ ...sub, name: `${spec.name} ${sub.name}` })),
  ]).filter(({ flags, keys }) => flags?.includes('write') && keys !== undefined);
  const isPlayed = (name: string) => lines.some((line) => line.startsWith(`${name.toUpperCase()} `));
  assert.deepEqual(
    writes
      .map(({ name }) => name)
      .filter((name) => !isPlayed(name))
      .sort(),
    excused.sort(),
  );
});

for (const count of tiers([200], [2000], [Number.POSITIVE_INFINITY]))
  tieredTest('pairs of writes', async () => play(await stores(), sample(allPairs(), count)));

longTest('three writers', async () => play(await stores(), triples(effort(1100, 20_000))));

longTest('three writers in cases that searches have found', async () =>
  play(await stores(), [
    { kind: 'text', start: 'missing', writes: ['SET K ? KEEPTTL', 'SETRANGE K # ?', 'MSETNX K ?'] },
    { kind: 'text', start: 'lasting', writes: ['SETRANGE K # ?', 'SET K ? XX', 'GETDEL K'] },
    { kind: 'set', start: 'dated', writes: ['SET K ?', 'SDIFFSTORE K K S', 'SADD K x'] },
    { kind: 'counter', start: 'due', writes: ['INCRBYFLOAT K 0.#', 'INCRBYFLOAT K 0.#', 'DEL K & INCRBY K #00'] },
    { kind: 'counter', start: 'dated', writes: ['INCRBYFLOAT K 0.#', 'INCRBYFLOAT K 0.#', 'INCRBY K #00'] },
    {
      kind: 'document',
      start: 'dated',
      writes: ['JSON.CLEAR K n', 'JSON.NUMPOWBY K n #', 'JSON.SET K n 0 NX & JSON.NUMINCRBY K n #00'],
    },
  ]),
);

longTest('across a cut within a cluster', () => {
  const cluster = new SimCluster({ seed: SEED, nodes: 3, partitions: 4 });
  const { machines, network, time } = cluster;
  const [alone, ...others] = machines;
  const writers = machines.slice(0, 2).map((m) => async (line: string) => {
    const outcome = await cluster.ask(m, line.split(' '), 8000);
    return outcome.kind === 'ok' ? outcome.reply : outcome.message;
  });
  const separate = async () => {
    for (const { host } of others) {
      network.cut(alone.host, host);
      network.cut(host, alone.host);
    }
    await time.sleep(5000);
  };
  const meet = async () => {
    network.healAll();
    assert.ok(await cluster.ready(60_000));
    await time.sleep(15_000);
  };
  const stage = { time, writers, sleep: (ms: number) => time.sleep(ms), separate, meet };
  return cluster.play(() => play(stage, sample(allPairs(), 660)));
});

longTest('between three sites', () => {
  const s = new SiteScene({ seed: SEED, sizes: [1, 1, 1] });
  const writers = s.sites.map((site) => (line: string) => s.call(site, ...line.split(' ')));
  const separate = async () => {
    for (const site of s.sites) s.cut(site);
  };
  const meet = () => s.heal().then(() => s.time.sleep(10_000));
  const stage = { time: s.time, writers, sleep: (ms: number) => s.time.sleep(ms), separate, meet };
  return s.play(() => s.startAll().then(() => play(stage, triples(440))));
});
