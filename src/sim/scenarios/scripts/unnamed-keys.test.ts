// @isolation simulated
/** Under a minimum of copies, a script uses an unnamed key in its first run, and replicas still check that key. */
import assert from 'node:assert/strict';
import { timesWaited } from '../../../connection/wait-reasons.ts';
import { longTest, seeds, test } from '../../effort.ts';
import { ClientScene } from '../../scenes/client-scene.ts';
import { SeededRandom } from '../../world/random.ts';

const DURABLE = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
  ['appendfsync', 'always'],
];
const COPY = "EVAL return(redis.call('SET',KEYS[1],redis.call('GET',ARGV[1]),'GET')) 1 copy source";
const count = (key: string) => `EVAL redis.call('INCR',KEYS[1])return(redis.call('INCR',ARGV[1])) 1 all ${key}`;

test('the lead runs a script with unnamed keys once', () => {
  const s = new ClientScene(3, DURABLE);
  return s.play(async () => {
    const program = await s.program([count('warm')]);
    const before = timesWaited.restart;
    assert.deepEqual(await program.send(...['a', 'b', 'c', 'a'].map(count)), [1, 1, 1, 2]);
    assert.equal(timesWaited.restart, before);
  });
});

test('a script does not copy an unnamed key of which the replicas have a newer value', () => {
  const s = new ClientScene(3, DURABLE);
  return s.play(async () => {
    const program = await s.program(['SET source old', COPY]);
    // The lead misses a write without knowing it.
    const [first, second] = s.others.map(({ server }) => server!);
    for (const { keys } of [first, second]) {
      const [db, slot] = [keys.databases[0], keys.groups.slotOf('source')];
      keys.strings.set(db, keys.find(db, 'source', slot), 'source', slot, 'new', 0);
      keys.outbox!.clear();
    }
    assert.deepEqual(await program.send(COPY, 'GET copy'), ['old', 'new']);
  });
});

longTest('an unnamed key of majority-keys needs its majority, although the named key needs none', () => {
  const s = new ClientScene(3, [['majority-keys', 'strict:*']]);
  return s.play(async () => {
    const [home, ...others] = s.machines;
    for (const machine of others) s.kill(machine);
    await s.time.sleep(10_000);
    assert.match(JSON.stringify(await s.ask(home, count('strict:a').split(' '))), /NOREPLICAS/);
    assert.deepEqual(await s.ask(home, count('plain').split(' ')), await s.ask(home, ['EXISTS', 'all']));
    assert.match(JSON.stringify(await s.ask(home, ['GET', 'all'])), /"1"/);
  });
});

for (const nodes of [3, 5])
  for (const seed of seeds(0, 2))
    longTest(`on ${nodes} nodes, such scripts count exactly while nodes fail (seed ${seed})`, () => {
      const s = new ClientScene(nodes, DURABLE);
      const random = new SeededRandom(seed);
      return s.play(async () => {
        let isOver = false;
        const keys = ['a', 'b', 'c', 'd'];
        const replies = new Map(keys.map((key) => [key, [] as number[]]));
        const work = async () => {
          for (const program = await s.program(); !isOver; await s.time.sleep(300 * random.next())) {
            const key = random.pick(keys);
            replies.get(key)!.push((await program.send(count(key)))[0] as number);
          }
        };
        const workers = [work(), work(), work()];
        for (let round = 0; round < 4; round++) {
          // A failure that follows another at once may get an error.
          await s.time.sleep(15_000 + 2000 * random.next());
          const victim = round % 2 === 0 ? s.home : random.pick(s.machines);
          if (round < 2) s.kill(victim);
          else s.isolate(victim);
          await s.time.sleep(3000 * random.next());
          s.network.healAll();
          if (round < 2) await s.start(victim);
          assert.ok(await s.ready(60_000));
        }
        isOver = true;
        await Promise.all(workers);
        for (const all of replies.values())
          assert.deepEqual(
            all.toSorted((a, b) => a - b),
            all.map((_, i) => i + 1),
          );
        assert.deepEqual(await (await s.program()).send('GET all'), [String([...replies.values()].flat().length)]);
      });
    });
