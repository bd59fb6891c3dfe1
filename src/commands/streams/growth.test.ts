// @isolation simulated
/** Checks that the index of a stream matches its items, and that a command's work does not grow with the stream. */
import assert from 'node:assert/strict';
import { Leaf } from '../../crdt/btree/leaf.ts';
import { makeId } from '../../crdt/collections/stream.ts';
import { Group, indexOfStream } from '../../crdt/collections/stream-index.ts';
import { STREAM } from '../../crdt/core/kinds.ts';
import { effort, test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { readId } from './args.ts';

/** Returns how often `run` reads a record of a B-tree, or tells a group of an entry. */
function workOf(run: () => unknown): number {
  const { readRecord } = Leaf.prototype;
  const { changeEntry } = Group.prototype;
  let work = 0;
  Leaf.prototype.readRecord = function (i) {
    work++;
    readRecord.call(this, i);
  };
  Group.prototype.changeEntry = function (field, entry) {
    work++;
    changeEntry.call(this, field, entry);
  };
  try {
    run();
  } finally {
    Leaf.prototype.readRecord = readRecord;
    Group.prototype.changeEntry = changeEntry;
  }
  return work;
}

const probes = (id: string, old: string) => [
  `XADD k ${id} f v`,
  'XREADGROUP GROUP g me STREAMS k >',
  'XREADGROUP GROUP g me COUNT 1 STREAMS k 0',
  'XREADGROUP GROUP g me COUNT 1 CLAIM 0 STREAMS k >',
  'XREADGROUP GROUP g me CLAIM 99999 STREAMS k >',
  `XCLAIM k g you 0 ${id}`,
  'XPENDING k g - + 1 you',
  'XINFO STREAM k',
  `XACKDEL k g ACKED IDS 1 ${id}`,
  `XDELEX k DELREF IDS 1 ${old}`,
  'XTRIM k MAXLEN 0 ACKED',
  'XGROUP CREATE k new $',
  'XREADGROUP GROUP new me STREAMS k >',
  'XGROUP DELCONSUMER k g you',
  'XGROUP DESTROY k new',
];

test('the work of a command does not grow with the entries, groups, consumers and producers of its stream', async () => {
  const works: number[][] = [];
  // XINFO STREAM reads up to 100 entries, so the smaller stream has as many.
  for (const count of [100, 500]) {
    const side = await Side.open(1, new VirtualTime());
    side.run('XGROUP CREATE k g 0 MKSTREAM');
    side.run('XGROUP CREATE k behind 0');
    for (let i = 1; i <= count; i++) {
      side.run(`XADD k ${i}-1 f v`);
      side.run(`XIDMPRECORD k producer${i} message ${i}-1`);
      side.run(`XREADGROUP GROUP g consumer${i} STREAMS k >`);
      side.run(`XGROUP CREATE k group${i} $`);
    }
    // The first round builds the parts of the index that only some commands need.
    for (const line of probes('9000-1', '1-1')) side.run(line);
    works.push(probes('9001-1', '2-1').map((line) => workOf(() => side.run(line))));
  }
  for (const [i, line] of probes('id', 'id').entries())
    assert.ok(works[1][i] < 1.5 * works[0][i] + 20, `${line} takes ${works[0][i]} steps, and then ${works[1][i]}`);
});

test('the first CLAIM or deletion of a stream does not visit all of its pending entries', async () => {
  const side = await Side.open(1, new VirtualTime());
  side.run('XGROUP CREATE k g 0 MKSTREAM');
  for (let i = 1; i <= 2000; i++) {
    side.run(`XADD k ${i}-1 f v`);
    if (i % 100 === 0) side.run('XREADGROUP GROUP g dead STREAMS k >');
  }
  for (const line of ['XREADGROUP GROUP g me COUNT 1 CLAIM 0 STREAMS k >', 'XDELEX k DELREF IDS 1 7-1']) {
    const work = workOf(() => side.run(line));
    assert.ok(work < 200, `${line} takes ${work} steps`);
  }
});

test('an index that has followed writes and merges gives the replies of a new one', async () => {
  const random = new SeededRandom(1);
  const pick = <T>(...all: T[]) => all[Math.floor(random.next() * all.length)];
  const time = new VirtualTime();
  const sides = [await Side.open(1, time), await Side.open(2, time)];
  const ids = ['1-1'];
  // A large entry keeps the stream from being packed, which would discard the index after each command.
  sides[0].run(`XADD k 1-1 f ${'v'.repeat(5000)}`);
  sides[1].receive(sides[0].made.pop()!);
  for (const side of sides) side.run('XCFGSET k IDMP-DURATION 2');
  for (let step = 0; step < effort(250, 5000); step++) {
    await time.advance(50);
    const side = pick(...sides);
    const [group, consumer, id] = [pick('g', 'h'), pick('a', 'bb', '\xff'), pick(...ids.slice(1).slice(-8), '2-1')];
    const line = pick(
      ...Array<string>(4).fill(`XADD k IDMP ${consumer} m${step} * f v`),
      `XGROUP CREATE k ${group} ${pick('0', '$')}`,
      `XGROUP ${pick(`DESTROY k ${group}`, `SETID k ${group} ${id}`, `DELCONSUMER k ${group} ${consumer}`)}`,
      `XREADGROUP GROUP ${group} ${consumer} COUNT 2 STREAMS k >`,
      `XREADGROUP GROUP ${group} ${consumer} COUNT 2 CLAIM 300 STREAMS k >`,
      `XCLAIM k ${group} ${consumer} 0 ${id}`,
      `XNACK k ${group} FAIL IDS 1 ${id}`,
      `XACKDEL k ${group} ${pick('ACKED', 'DELREF')} IDS 1 ${id}`,
      'merge',
    );
    if (line === 'merge') for (const event of sides.find((s) => s !== side)!.made.splice(0)) side.receive(event);
    else if (line.startsWith('XADD')) ids.push(side.run(line) as string);
    else side.run(line);
    if (step % 10 !== 0) continue;
    const items = side.state('k').itemsOf(STREAM)!;
    // A snapshot has no causal context, so its index searches all entries for late ones.
    const [followed, fresh] = [items, items.snapshot()].map((one) => {
      const index = indexOfStream(one);
      const { messageCount, producerCount } = index.messagesSince(makeId(time.now() - 2000, 0));
      const groups = index.all().map((g) => {
        const byTime: string[] = [];
        g.eachPendingByTime(({ field }) => byTime.push(field));
        const consumers = g.consumers();
        assert.equal(consumers.length, g.consumerCount);
        for (const one of consumers)
          assert.deepEqual(one, { ...g.consumer(one.name), pending: g.pendingCount(one.name) });
        return [g.name, g.last, byTime, consumers, g.lateEntries(Infinity).map(({ field }) => field)];
      });
      const awaited = ids.map((text) => [index.isAheadOfAGroup(readId(text)), index.pendingFieldsOf(readId(text))]);
      return { groups, awaited, messageCount, producerCount, count: index.groupCount, progress: index.progress };
    });
    assert.deepEqual(followed, fresh, `after step ${step}`);
  }
});
