// @isolation simulated
/** Under a minimum of two copies, libraries and indexes have the guarantees of keys. */

import assert from 'node:assert/strict';
import { framePayload } from '../../../rdb/encoding.ts';
import { slotOf } from '../../../ring/slots.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const DURABLE = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];

/** The function `price` returns the given number. */
const shop = (price: number, comment = '') =>
  `#!lua name=shop\nredis.register_function('price', function() return ${price} end) --${comment}`;
const NEW_LIBRARY = "#!lua name=new\nredis.register_function('fresh', function() return 1 end)";
const words = (line: string) => line.split(' ');

const CHANGES = [
  ['FUNCTION', 'LOAD', 'REPLACE', shop(80)],
  ...[
    'FUNCTION DELETE shop',
    'FUNCTION FLUSH',
    'FT.CREATE other SCHEMA a TAG',
    'FT.ALTER old SCHEMA ADD b TAG',
    'FT.ALIASADD second old',
    'FT.ALIASUPDATE live old',
    'FT.ALIASDEL live',
    'FT.DROPINDEX old',
    'FT.DROPINDEX old DD',
  ].map(words),
];
const READS = [
  'FCALL price 0',
  'FCALL price 1 k',
  'FCALL fresh 0',
  'FUNCTION LIST',
  'FUNCTION DUMP',
  'FT._LIST',
  'FT.ALIASLIST old',
  'FT.SEARCH unknown *',
  'FT.CREATE old SCHEMA a TAG',
  `CLUSTER COUNTKEYSINSLOT ${slotOf('k')}`,
  `CLUSTER GETKEYSINSLOT ${slotOf('k')} 10`,
].map(words);

class DurableScene extends GroupScene {
  constructor(nodes: number, settings = DURABLE) {
    super(nodes, { appendfsync: 'always', settings });
  }

  /** Plays a story on a cluster that has the library `shop`, and the index `old` with the alias `live`. */
  withDefinitions(story: () => Promise<void>): Promise<void> {
    return this.play(async () => {
      const [at] = this.machines;
      assert.equal(await this.call(at, 'FUNCTION', 'LOAD', shop(100)), 'shop');
      for (const line of ['FT.CREATE old PREFIX 1 old: SCHEMA a TAG', 'FT.ALIASADD live old'])
        assert.equal(await this.call(at, ...words(line)), 'OK');
      await story();
    });
  }

  /** Sends commands that may have any bytes. Resolves with the last reply, as JSON. */
  async send(at: Machine, ...commands: string[][]): Promise<string> {
    const client = this.strictClient();
    await client.connect(at.address);
    return JSON.stringify((await client.send(commands)).at(-1)?.reply);
  }

  /** Calls back once, when the node has checked its quorum and begins to make a change. */
  beforeChange({ server }: Machine, callback: () => void): void {
    let isFirst = true;
    for (const { map } of [server!.functions, server!.searches.definitions])
      map.valueChanged.add(() => {
        if (isFirst) callback();
        isFirst = false;
      });
  }
}

const entriesAt = ({ server }: Machine) => [
  ...server!.functions.map.entries,
  ...server!.searches.definitions.map.entries,
];

for (const [state, noticeMs] of [
  ['has long been alone', 5000],
  ['has only just been cut off', 0],
] as const)
  test(`a node that ${state} neither changes nor shows definitions`, () => {
    const scene = new DurableScene(3);
    return scene.withDefinitions(async () => {
      const [lone] = scene.machines;
      const restore = ['FUNCTION', 'RESTORE', framePayload(() => {}).latin1Slice(), 'FLUSH'];
      const before = entriesAt(lone);
      scene.isolate(lone);
      await scene.time.sleep(noticeMs);
      const commands = [...CHANGES, ...READS];
      const replies = await Promise.all([
        ...commands.map((command) => scene.call(lone, ...command)),
        scene.send(lone, restore),
        ...[CHANGES[0], restore, words('FCALL price 0'), words('FT._LIST')].map((one) =>
          scene.send(lone, ['MULTI'], one, ['EXEC']),
        ),
      ]);
      // A function that names a key counts as a write, whose outcome a node that is cut off may not know.
      for (const [i, reply] of replies.entries())
        assert.match(
          String(reply),
          commands[i] === READS[1] ? /^-(NOREPLICAS|INDOUBT) / : /NOREPLICAS /,
          `${i}: ${reply}`,
        );
      assert.deepEqual(entriesAt(lone), before);
      // An operator can still reconfigure the node.
      for (const line of ['ACL SETUSER guest on', 'CONFIG SET read-min-nodes 1', 'CONFIG SET write-min-nodes 1'])
        assert.match(String(await scene.call(lone, ...words(line))), /^(OK|-ERR set, but not at )/);
      assert.equal(await scene.call(lone, ...CHANGES[0]), 'shop');
    });
  });

for (const change of [CHANGES[0], CHANGES[3], words('FLUSHALL')])
  test(`${change[0]} is in doubt if the other nodes die before they have saved it`, () => {
    const scene = new DurableScene(3);
    return scene.withDefinitions(async () => {
      const [lone, ...others] = scene.machines;
      scene.beforeChange(lone, () => scene.time.after(0, () => others.map((m) => scene.kill(m))));
      assert.match(String(await scene.call(lone, ...change)), /^-INDOUBT /);
    });
  });

test('a change is in doubt while only one disk has it, although the other nodes have it in memory', () => {
  const scene = new DurableScene(3);
  return scene.withDefinitions(async () => {
    const [at, ...others] = scene.machines;
    for (const m of others) m.disk.hang = { parts: ['node'], onlySyncs: false };
    // Each peer gets the change twice, and must not take the second for saved.
    scene.beforeChange(at, () => {
      for (const peer of at.server!.routing!.cluster.peers.byId.values()) at.server!.functions.map.remindPeer(peer);
    });
    assert.match(String(await scene.call(at, ...CHANGES[0])), /^-INDOUBT /);
    for (const m of others) m.disk.endHang();
  });
});

test('five nodes change a definition only while every key can be written, and show it while any can be read', () => {
  const scene = new DurableScene(5);
  return scene.withDefinitions(async () => {
    const [at, one, other] = scene.homes('k');
    scene.kill(one);
    assert.equal(await scene.call(at, ...CHANGES[0]), 'shop');
    scene.kill(other);
    assert.match(String(await scene.call(at, 'FUNCTION', 'FLUSH')), /^-NOREPLICAS /);
    assert.equal(await scene.call(at, 'FCALL', 'price', 0), 80);
  });
});

for (const [name, kind] of [
  ['restarts', test],
  ['has crashed', longTest],
  ['was cut off', longTest],
] as const)
  kind(`a node that ${name} never serves the definitions that a majority has replaced`, () => {
    const scene = new DurableScene(3);
    return scene.withDefinitions(async () => {
      const [first, witness, late] = scene.machines;
      if (name === 'restarts') await scene.stop(late);
      else if (name === 'has crashed') scene.kill(late);
      else scene.isolate(late);
      // Other messages overtake a large one.
      assert.equal(await scene.call(first, 'FUNCTION', 'LOAD', 'REPLACE', shop(80, 'x'.repeat(1_000_000))), 'shop');
      assert.equal(await scene.call(first, 'FUNCTION', 'LOAD', NEW_LIBRARY), 'new');
      for (const line of ['FT.CREATE new PREFIX 1 new: SCHEMA a TAG', 'FT.ALIASUPDATE live new', 'FT.DROPINDEX old'])
        assert.equal(await scene.call(first, ...words(line)), 'OK');
      assert.equal(await scene.call(first, 'HSET', 'new:1', 'a', 'b'), 1);
      for (const m of [first, witness]) scene.powerCut(m);
      if (name !== 'was cut off') await scene.start(late);
      scene.network.healAll();
      const expected = {
        'FCALL price 0': 80,
        'FCALL price 1 k': 80,
        'FCALL fresh 0': 1,
        'FCALL fresh 1 k': 1,
        'FT._LIST': ['new'],
        'FT.SEARCH live * NOCONTENT': [1, 'new:1'],
      };
      const firstAnswer = async (line: string) => {
        for (let tries = 0; ; tries++) {
          const reply = await scene.call(late, ...words(line));
          // After a crash of all nodes, the two that are back wait a minute for the third.
          const isWaiting = name === 'has crashed' && String(reply).startsWith('-LOADING');
          if (tries === 5000 || !(isWaiting || /^-(NOREPLICAS|TRYAGAIN|INDOUBT|CLUSTERDOWN)/.test(String(reply))))
            return [line, reply];
          await scene.time.sleep(isWaiting ? 100 : 2);
        }
      };
      const answers = Promise.all(Object.keys(expected).map(firstAnswer));
      await scene.time.sleep(200);
      await scene.start(witness);
      assert.deepEqual(Object.fromEntries(await answers), expected);
    });
  });

test('under durable-writes a change needs the other disk too', () => {
  const scene = new DurableScene(3, [['durable-writes', '1']]);
  return scene.withDefinitions(async () => {
    const [lone, ...others] = scene.machines;
    for (const m of others) scene.kill(m);
    for (const change of CHANGES) assert.match(String(await scene.call(lone, ...change)), /^-NOREPLICAS /);
    assert.equal(await scene.call(lone, 'FCALL', 'price', 0), 100);
  });
});
