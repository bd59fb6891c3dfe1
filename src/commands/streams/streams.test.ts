// @isolation simulated
/** Tests how streams merge when both sides of a network partition have written to them. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { scaled, scaledTest, test } from '../../sim/effort.ts';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const ALL = 'XRANGE k - +';

/** Converts entries of the form `id value` to the form that they have in a reply. */
function entries(...list: string[]): unknown[] {
  return list.map((entry) => {
    const [id, value] = entry.split(' ');
    return [id, ['f', value]];
  });
}

test('what both add is there, by id; of one id, the earlier first', async () => {
  await race({
    one: ['XADD k 1-1 f a', 'XADD k 3-1 f b'],
    other: ['XADD k 2-1 f c', 'XADD k 4-1 f d'],
    after: { [ALL]: entries('1-1 a', '2-1 c', '3-1 b', '4-1 d') },
  });
  await race({
    one: ['XADD k 1-1 f a', 'XADD k 2-1 f b'],
    other: ['XADD k 1-1 f c', 'XADD k 2-1 f d'],
    after: {
      [ALL]: entries('1-1 a', '1-1 c', '2-1 b', '2-1 d'),
      'XLEN k': 4,
      'XREAD STREAMS k 1-1': [['k', entries('2-1 b', '2-1 d')]],
      'XDEL k 1-1': 2,
    },
  });
});

scaledTest('ids that nodes make themselves never meet', async () => {
  const count = scaled(50, 300);
  const many = Array.from({ length: count }, (_, i) => `XADD k * f ${i}`);
  await race({ one: many, other: many, after: { 'XLEN k': 2 * count } });
  const time = new VirtualTime();
  const sides = [await Side.open(1, time), await Side.open(2, time)];
  const ids = sides.flatMap((side) => many.map((line) => side.run(line)));
  assert.equal(new Set(ids).size, 2 * count);
});

test('what is added stays, though the other side removes what it knows', async () => {
  const before = ['XADD k 1-1 f a', 'XADD k 2-1 f b', 'EXPIRE k 100'];
  const other = ['XADD k 3-1 f c'];
  await race({ before, one: ['XTRIM k MAXLEN 0'], other, after: { [ALL]: entries('3-1 c'), 'TTL k': 100 } });
  await race({ before, one: ['XDEL k 1-1 2-1'], other, after: { [ALL]: entries('3-1 c'), 'TTL k': 100 } });
  await race({ before, one: ['DEL k'], other, after: { [ALL]: entries('3-1 c'), 'TTL k': 100 } });
  await race({ before, one: ['XDEL k 1-1'], other: ['XDEL k 1-1'], after: { [ALL]: entries('2-1 b') } });
});

test('an empty stream is there, and shows only where nothing else is', async () => {
  const before = ['XADD k 5-1 f a'];
  const tooSmall = 'ERR The ID specified in XADD is equal or smaller than the target stream top item';
  await race({ before, one: ['XDEL k 5-1'], other: [], after: { 'TYPE k': 'stream', 'XADD k 5-1 f b': tooSmall } });
  await race({
    before,
    one: ['DEL k', 'RPUSH k a'],
    other: ['XDEL k 5-1'],
    after: { 'LRANGE k 0 -1': ['a'], 'DEL k': 1, 'TYPE k': 'none' },
  });
  await race({ one: ['RPUSH k a'], other: ['XADD k 1-1 f a'], after: { 'TYPE k': 'stream' } });
});

test('what merges in behind the last id that a group was given is delivered after all', async () => {
  const before = ['XADD k 1-1 f a', 'XGROUP CREATE k g 0'];
  const read = 'XREADGROUP GROUP g me STREAMS k >';
  await race({
    before,
    one: ['XADD k 5-1 f b', read],
    other: ['XADD k 3-1 f c', 'XADD k 4-1 f d'],
    after: {
      'XREADGROUP GROUP g me COUNT 1 STREAMS k >': [['k', entries('3-1 c')]],
      'XADD k 6-1 f e': '6-1',
      [read]: [['k', entries('4-1 d', '6-1 e')]],
      'XREADGROUP GROUP g you STREAMS k >': null,
      'XPENDING k g': [5, '1-1', '6-1', [['me', '5']]],
    },
  });
  await race({
    before,
    one: ['XADD k 5-1 f b', read, 'COPY k d'],
    other: ['XADD k 3-1 f c'],
    after: { 'XREADGROUP GROUP g me STREAMS d >': null },
  });
});

test('a copy of a stream delivers to each group the late entries that it lacks, and no others', async () => {
  const read = (group: string, key: string, count = 100) =>
    `XREADGROUP GROUP ${group} me COUNT ${count} STREAMS ${key} >`;
  const adds = (list: string[]) => list.map((entry) => `XADD k ${entry.replace(' ', ' f ')}`);
  const even = Array.from({ length: 20 }, (_, i) => `${2 * i + 2}-1 even`);
  const odd = ['3-1 odd', '4-1 same', '7-1 odd', '39-1 odd'];
  for (const [copy, reply] of Object.entries({ 'COPY k d': 1, 'RENAME k d': 'OK' }))
    await race({
      before: ['XADD k 1-1 f a', ...['g', 'h', 'some', 'all'].map((group) => `XGROUP CREATE k ${group} $`)],
      one: [...adds(even), read('g', 'k'), read('some', 'k')],
      other: [...adds(odd), read('h', 'k')],
      after: {
        [read('some', 'k', 1)]: [['k', entries(odd[0])]],
        'XGROUP SETID k all $': 'OK',
        [copy]: reply,
        'XLEN d': 25,
        [read('g', 'd')]: [['d', entries(...odd)]],
        [read('h', 'd')]: [['d', entries(...even)]],
        [read('some', 'd', 1)]: [['d', entries(odd[1])]],
        [read('some', 'd')]: [['d', entries(...odd.slice(2))]],
        [read('all', 'd')]: null,
        [read('g', 'd', 1)]: null,
      },
    });
});

test('a group that is set beyond the last id skips the entries up to there, but not one that merges in below', async () => {
  const read = 'XREADGROUP GROUP g me STREAMS k >';
  await race({
    before: ['XADD k 1-1 f a', 'XGROUP CREATE k g 0'],
    one: ['XADD k 3-1 f b', 'XGROUP SETID k g 9', 'XADD k 5-1 f c'],
    other: ['XADD k 2-1 f d', 'XADD k 6-1 f e'],
    after: { 'XADD k 10-1 f f': '10-1', [read]: [['k', entries('2-1 d', '10-1 f')]] },
  });
});

test('what both deliver is delivered twice and pending once; what one has delivered, the other need not', async () => {
  const before = ['XADD k 1-1 f a', 'XGROUP CREATE k g 0'];
  const read = 'XREADGROUP GROUP g me STREAMS k >';
  await race({
    before,
    one: [read],
    other: [read],
    after: { [read]: null, 'XPENDING k g': [1, '1-1', '1-1', [['me', '1']]] },
  });
  await race({
    before,
    one: ['XADD k 2-1 f b', read],
    other: ['XADD k 3-1 f c', read, 'XACK k g 1-1 3-1'],
    after: { [read]: null, 'XACK k g 1-1 2-1 3-1': 2 },
  });
  await race({
    before: [...before, 'XADD k 2-1 f b', 'XADD k 3-1 f c'],
    one: ['XREADGROUP GROUP g me COUNT 1 STREAMS k >'],
    other: ['XREADGROUP GROUP g you COUNT 2 STREAMS k >'],
    after: { [read]: [['k', entries('3-1 c')]] },
  });
});

test('an entry that one acknowledges and the other claims stays pending', async () => {
  const before = ['XADD k 1-1 f a', 'XGROUP CREATE k g 0', 'XREADGROUP GROUP g me STREAMS k >'];
  await race({
    before,
    one: ['XCLAIM k g you 0 1-1'],
    other: ['XACK k g 1-1'],
    after: { 'XPENDING k g': [1, '1-1', '1-1', [['you', '1']]], 'XACK k g 1-1': 1, 'XPENDING k g - + 9': [] },
  });
  await race({ before, one: ['XACK k g 1-1'], other: ['XACK k g 1-1'], after: { 'XPENDING k g - + 9': [] } });
  await race({
    before,
    one: ['XGROUP DESTROY k g'],
    other: ['XADD k 2-1 f b', 'XREADGROUP GROUP g me STREAMS k >'],
    after: { 'XINFO GROUPS k': [], 'XLEN k': 2, 'XGROUP CREATE k g 0': 'OK', 'XPENDING k g - + 9': [] },
  });
});

test('an entry that one gives back and the other acknowledges or claims stays pending', async () => {
  const before = ['XADD k 1-1 f a', 'XGROUP CREATE k g 0', 'XREADGROUP GROUP g me STREAMS k >'];
  const one = ['XNACK k g FAIL IDS 1 1-1'];
  await race({ before, one, other: ['XACK k g 1-1'], after: { 'XPENDING k g - + 9': [['1-1', '', -1, 1]] } });
  await race({
    before,
    one,
    other: ['XCLAIM k g you 0 1-1'],
    after: { 'XPENDING k g': [1, '1-1', '1-1', [['you', '1']]] },
  });
});

test('after a merge the messages of both sides are known', async () => {
  const time = new VirtualTime();
  const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
  const send = (side: Side, name: string) => side.run(`XADD k IDMP p ${name} * f v`);
  const ids = [send(a, 'x'), send(b, 'y')];
  for (const side of [a, b]) send(side, 'both');
  a.join('k', b.state('k'));
  b.join('k', a.state('k'));
  assert.deepEqual([send(b, 'x'), send(a, 'y')], ids);
  assert.equal(send(a, 'both'), send(b, 'both'));
  assert.deepEqual([a.run('XLEN k'), b.run('XLEN k')], [4, 4]);
});

scaledTest('old messages are forgotten, also those of producers that never return', async () => {
  const time = new VirtualTime();
  const side = await Side.open(1, time);
  const first = side.run('XADD k IDMP p x * f v');
  await time.advance(99_000);
  assert.equal(side.run('XADD k IDMP p x * f v'), first);
  await time.advance(2000);
  assert.notEqual(side.run('XADD k IDMP p x * f v'), first);
  for (let i = 100; i < scaled(180, 700); i++) {
    await time.advance(5000);
    side.run(`XADD k MAXLEN 1 IDMPAUTO p${i} * f v`);
  }
  const kept = String(side.run('DUMP k')).match(/p\d{3}/g)!.length;
  assert.ok(kept >= 20 && kept < 40, `${kept} producers are kept, and 20 have sent in time`);
});

scaledTest('a group gets every entry at least once, whoever adds, reads and meets', async () => {
  const step = fc.record({ who: fc.nat(2), what: fc.constantFrom('add', 'add', 'read', 'read', 'some', 'join') });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: 'max' }), async (steps) => {
      const time = new VirtualTime();
      const sides = [await Side.open(1, time), await Side.open(2, time), await Side.open(3, time)];
      sides[0].run('XGROUP CREATE k g 0 MKSTREAM');
      for (const side of sides.slice(1)) side.join('k', sides[0].state('k'));
      const given = new Set<string>();
      const added: string[] = [];
      const read = (side: Side, count: string) => {
        const reply = side.run(`XREADGROUP GROUP g c COUNT ${count} NOACK STREAMS k >`) as [
          string,
          [string, unknown][],
        ][];
        for (const [id] of reply?.[0][1] ?? []) given.add(id);
        return reply !== null;
      };
      for (const { who, what } of steps) {
        const side = sides[who];
        await time.advance(1);
        if (what === 'add') added.push(String(side.run('XADD k * f v')));
        else if (what === 'read') read(side, '100');
        else if (what === 'some') read(side, '1');
        else side.join('k', sides[(who + 1) % 3].state('k'));
      }
      for (let round = 0; round < 3; round++)
        for (const [i, side] of sides.entries()) side.join('k', sides[(i + 1) % 3].state('k'));
      for (let most = added.length + 2; read(sides[0], '2'); most--) assert.ok(most > 0, 'no end');
      assert.deepEqual([...given].sort(), added.sort());
    }),
    { numRuns: scaled(8, 382, 900) },
  );
});
