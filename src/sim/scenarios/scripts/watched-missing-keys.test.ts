// @isolation simulated
/** EXEC fails if a watched key has existed since WATCH, even if the key is missing both then and now. */

import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { laterTest, longTest, test, tiers } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';

/** After this many ms, every tombstone of a scene has been collected. */
const COLLECTED_MS = 100_000;

/** A step is a command in which `K` stands for the watched key, a pause in ms, or one of the actions of `Watches`. */
type Step = string | number;

interface Case {
  readonly name: string;
  readonly before?: readonly Step[];
  readonly between: readonly Step[];
  /** True if the key does not exist at any time between WATCH and EXEC, so that the transaction must run. */
  readonly runs?: true;
  /** True if only the node that has answered WATCH can know that the key has not existed. */
  readonly needsHistory?: true;
  readonly isForOneNode?: true;
  /** True if `npm test` leaves the case out. */
  readonly isLong?: true;
}

const EXPIRED = ['hold expiry', 'SET K 1 PX 20', 50];
const DELETED = ['SET K 1', 'DEL K'];
const OTHERS = Array.from({ length: 30 }, (_, i) => [`SET K:${i} 1`, `DEL K:${i}`, 100]).flat();
const KNOWN = { runs: true, needsHistory: true } as const;

const CASES: readonly Case[] = [
  { name: 'SET and DEL', between: DELETED },
  { name: 'a push and a pop', between: ['RPUSH K a', 'LPOP K'] },
  { name: 'a script that sets and deletes', between: ['script'] },
  { name: 'a TTL that ends, before the removal', between: EXPIRED },
  { name: 'a TTL that ends, after the removal', between: ['SET K 1 PX 20', 5000] },
  { name: 'a hash whose only field expires', between: ['HSETEX K PX 20 FIELDS 1 a 1', 5000] },
  { name: 'SET, DEL and a checkpoint', between: [...DELETED, 'unload'] },
  { name: 'SET and DEL after a long wait', between: [70_000, ...DELETED], isLong: true },
  { name: 'a tombstone that is collected', between: [...DELETED, COLLECTED_MS], isLong: true },
  { name: 'a second tombstone that is collected', before: DELETED, between: [...DELETED, COLLECTED_MS], isLong: true },
  { name: 'SET, DEL and a WATCH of another client', between: [...DELETED, 'unload', 'WATCH K', 'UNWATCH'] },
  { name: 'an eviction', between: ['SET K 1', 'evict', 3000] },
  { name: 'RENAME away', between: ['SET K 1', 'RENAME K K:new', 3000] },
  { name: 'MOVE away', between: ['SET K 1', 'MOVE K 1', 3000], isForOneNode: true },
  { name: 'SET and FLUSHDB', between: ['SET K 1', 'FLUSHDB'] },
  { name: 'SET, DEL and FLUSHALL', before: DELETED, between: [...DELETED, 'FLUSHALL'] },
  { name: 'a key on disk and FLUSHALL', between: ['SET K 1', 'unload', 'FLUSHALL'] },
  { name: 'a key on disk and DEL', between: ['SET K 1', 'unload', 'DEL K', 'unload'] },
  { name: 'SET and SWAPDB', between: ['SET K 1', 'SWAPDB 0 1'], isForOneNode: true },
  {
    name: 'SWAPDB there and back',
    before: ['SET K 1', 'MOVE K 1'],
    between: ['SWAPDB 0 1', 'SWAPDB 0 1'],
    isForOneNode: true,
  },
  { name: 'an expired key is set and deleted', before: EXPIRED, between: DELETED },
  { name: 'an expired key is set and expires', before: EXPIRED, between: EXPIRED },
  { name: 'an expired key is set and removed', before: EXPIRED, between: [...EXPIRED, 'allow expiry', 5000] },
  { name: 'an expired key on disk is set and deleted', before: [...EXPIRED, 'unload'], between: DELETED },

  { name: 'nothing', between: ['GET K', 'DEL K'], runs: true },
  { name: 'a wait of some seconds', between: [12_000], runs: true },
  { name: 'other keys are deleted', between: OTHERS, runs: true },
  { name: 'an old tombstone leaves memory', before: DELETED, between: ['unload'], runs: true },
  { name: 'an expired key stays', before: EXPIRED, between: [100], runs: true },
  { name: 'SWAPDB of two missing keys', between: ['SWAPDB 0 1'], runs: true, isForOneNode: true },
  {
    name: 'SWAPDB brings an expired key',
    before: [...EXPIRED, 'SWAPDB 0 1'],
    between: ['SWAPDB 0 1'],
    runs: true,
    isForOneNode: true,
  },
  { name: 'a flush of an expired key', before: EXPIRED, between: ['FLUSHALL'], ...KNOWN },
  { name: 'an expired key is removed', before: EXPIRED, between: ['allow expiry', 5000], ...KNOWN },
  { name: 'DEL of an expired key', before: EXPIRED, between: ['DEL K'], ...KNOWN },
  { name: 'a flush of other keys', before: ['SET K:other 1'], between: ['FLUSHALL'], ...KNOWN },
  { name: 'an old tombstone is collected', before: DELETED, between: [COLLECTED_MS], ...KNOWN, isLong: true },
];

interface Place {
  readonly nodes: number;
  readonly client: 'the coordinator' | 'another node';
  readonly isGroup?: true;
  /** True if the transaction must run on the client's node, which then takes a lease on the key. */
  readonly isLeased?: true;
  /** What happens to the key's coordinator just before EXEC. */
  readonly fault?: 'restarts' | 'is killed';
}

class Watches extends GroupScene {
  async connect(at: Machine) {
    const client = this.strictClient();
    await client.connect(at.address);
    return async (...lines: string[]) => (await client.send(lines.map((line) => line.split(' ')))).at(-1)!.reply;
  }

  coordinatorOf(key: string, { isGroup }: Place): Machine {
    if (isGroup) return this.roles()[0];
    return this.machines.find(({ server }) => {
      const { keys, routing } = server!;
      return routing?.cluster.routes.coordinates(keys.partitionOf(keys.groups.slotOf(key))) ?? true;
    })!;
  }

  async step(step: Step, key: string, at: Machine): Promise<void> {
    if (typeof step === 'number') await this.time.sleep(step);
    else if (step === 'unload') for (const { server } of this.machines) await server!.store.reload();
    else if (step.endsWith(' expiry'))
      for (const m of this.machines) await this.must(m, 'DEBUG', 'SET-ACTIVE-EXPIRE', step === 'hold expiry' ? 0 : 1);
    else if (step === 'script')
      await this.must(at, 'EVAL', "redis.call('SET', KEYS[1], 1) redis.call('DEL', KEYS[1])", 1, key);
    else if (step === 'evict') await this.evict(key, at);
    else await this.must(at, ...step.split(' ').map((word) => word.replace(/^K(?=$|:)/, key)));
  }

  private async must(at: Machine, ...words: (string | number)[]): Promise<void> {
    assert.doesNotMatch(String(await this.call(at, ...words)), /^-/, words.join(' '));
  }

  private async evict(key: string, at: Machine): Promise<void> {
    const { keys } = at.server!;
    keys.writer.evict(keys.databasesByNumber[0], (await this.object(at, key))!);
    keys.listener.onBackgroundWrite?.();
  }

  /** Returns true if the transaction has run. */
  async run({ before = [], between }: Case, key: string, place: Place): Promise<boolean> {
    const coordinator = this.coordinatorOf(key, place);
    const homes = this.homes(key);
    const others = this.machines.filter((m) => m !== coordinator);
    const at = place.client === 'the coordinator' ? coordinator : (others.find((m) => !homes.includes(m)) ?? others[0]);
    const send = await this.connect(at);
    for (const step of before) await this.step(step, key, coordinator);
    assert.equal(await send(`WATCH ${key}`, `EXISTS ${key}`), 0);
    for (const step of between) await this.step(step, key, coordinator);
    if (place.fault !== undefined) {
      // The pause lets the writes reach the coordinator's disk and all replicas.
      await this.time.sleep(1100);
      this.kill(coordinator);
      await (place.fault === 'restarts' ? this.heal() : this.time.sleep(place.isGroup ? 1500 : 500));
    }
    const reply = await send('MULTI', ...(place.isLeased ? ['CLIENT GETNAME'] : []), `SET ${key} mine`, 'EXEC');
    assert.ok(reply === null || Array.isArray(reply), JSON.stringify(reply));
    await this.heal();
    await this.step('allow expiry', key, coordinator);
    if (place.fault !== undefined) await this.time.sleep(10_000);
    return reply !== null;
  }
}

function check(place: Place, isLong: boolean): Promise<void> {
  const scene = new Watches(place.nodes, { settings: [['databases', '2'], ...(place.isGroup ? GROUPS : [])] });
  const hasHistory = !place.isLeased && place.fault === undefined;
  return scene.play(async () => {
    await scene.time.sleep(3000);
    const wrong: string[] = [];
    for (const [i, one] of CASES.entries()) {
      if ((one.isLong && !isLong) || (one.isForOneNode && place.nodes > 1)) continue;
      // The manual allows either reply in these cases, and a group's keys are never evicted.
      if ((one.needsHistory && !hasHistory) || (place.isGroup && one.between.includes('evict'))) continue;
      // A flush pauses the groups, which changes the routes. The manual then allows either reply too.
      if (place.isGroup && one.runs && one.between.includes('FLUSHALL')) continue;
      // The hold on expiry does not outlast a fault, and a fault takes some of the seconds that a WATCH may wait.
      if (place.fault !== undefined && one.runs && (one.before === EXPIRED || one.between.includes(12_000))) continue;
      const hasRun = await scene.run(one, `${place.isGroup ? 'balance' : 'k'}:${i}`, place);
      if (hasRun !== (one.runs ?? false)) wrong.push(`${one.name}: EXEC has ${hasRun ? 'run' : 'failed'}`);
    }
    assert.deepEqual(wrong, []);
  });
}

const ALONE: Place = { nodes: 1, client: 'the coordinator' };
const FORWARDED: Place = { nodes: 3, client: 'another node' };
const PLACES: readonly Place[] = [
  ALONE,
  { nodes: 3, client: 'the coordinator' },
  FORWARDED,
  { ...FORWARDED, isLeased: true },
  { ...FORWARDED, fault: 'restarts' },
  { ...FORWARDED, fault: 'is killed' },
  { nodes: 5, client: 'the coordinator' },
  { nodes: 5, client: 'another node' },
  { nodes: 5, client: 'another node', isLeased: true },
  { nodes: 5, client: 'another node', fault: 'is killed' },
  { nodes: 3, client: 'the coordinator', isGroup: true },
  { ...FORWARDED, isGroup: true },
  { ...FORWARDED, isGroup: true, fault: 'restarts' },
  { ...FORWARDED, isGroup: true, fault: 'is killed' },
];

function nameOf({ nodes, client, isGroup, isLeased, fault }: Place): string {
  const where = nodes === 1 ? 'one node' : `${nodes} nodes${isGroup ? ' in a group' : ''}, at ${client}`;
  return `on ${where}${isLeased ? ', with a lease' : ''}${fault === undefined ? '' : `, if the coordinator ${fault}`}`;
}

for (const place of [ALONE, FORWARDED])
  test(`WATCH notices a key that comes and goes, ${nameOf(place)}`, () => check(place, false));

const isRare = ({ nodes, fault }: Place) => nodes === 5 || fault === 'restarts';
const COMMON = PLACES.filter((place) => !isRare(place));

for (const place of tiers([], COMMON, PLACES.filter(isRare)))
  laterTest(`WATCH notices every missing key's past, ${nameOf(place)}`, () => check(place, true));

for (const place of [ALONE, FORWARDED])
  longTest(`a flood of watched keys takes limited memory and breaks no other WATCH, ${nameOf(place)}`, () => {
    const scene = new Watches(place.nodes, { settings: [] });
    return scene.play(async () => {
      const [at] = scene.machines;
      const [quiet, written, flood] = [await scene.connect(at), await scene.connect(at), await scene.connect(at)];
      const idleBytes = () => Math.max(...scene.machines.map(({ server }) => server!.keys.absences.idleBytes));
      await quiet('WATCH a b c d');
      await written('WATCH e');
      await flood('SET e 1', 'DEL e');
      for (let round = 0; round < 80; round++) {
        const names = Array.from({ length: 200 }, (_, i) => `${round}:${i}`.padEnd(1000, 'x'));
        assert.deepEqual(await flood(`WATCH ${names.join(' ')}`, 'MULTI', 'EXEC'), []);
        assert.ok(idleBytes() < 4.5 * 1024 * 1024);
      }
      assert.deepEqual(await quiet('MULTI', 'EXEC'), []);
      assert.equal(await written('MULTI', 'EXEC'), null);
      await scene.time.sleep(310_000);
      assert.ok(scene.machines.every(({ server }) => server!.keys.absences.isEmpty));
    });
  });
