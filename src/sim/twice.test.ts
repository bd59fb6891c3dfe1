/** Commands that ran on both sides of a cut: afterwards it is as if they had run once. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Machine } from './cluster.ts';
import type { Op } from './history.ts';
import { Scene } from './scene.ts';

/** The coordinator runs it and is heard by nobody; another one runs it too, and its answer counts. */
async function ranTwice(s: Scene, [first, second, third]: Machine[], ask: () => Promise<Op>): Promise<Op> {
  s.cluster.network.cut(first.host, second.host);
  s.cluster.network.cut(first.host, third.host);
  const { stats } = first.server!.keys;
  const before = stats.events;
  const answer = ask();
  await s.until('the first has run it', () => stats.events > before);
  s.cut(first, second);
  s.cut(first, third);
  return answer;
}

for (const [what, writesAt, afterMs] of [
  ['when all have heard of both', 2, 5000],
  ['where nobody has heard of the run that the client read', 1, 0],
  ['where it was run, before that is undone', 0, 0],
] as const)
  test(`who has read the run that does not count, and replaces it, replaces the other: ${what}`, async () => {
    const s = new Scene({ seed: 1, nodes: 3, partitions: 1, appendfsync: 'everysec' });
    const verdicts = await s.play(async () => {
      const machines = s.cluster.homes('d0');
      const [first, , third] = machines;
      const set = (at: Machine, value: string, seen: Op | null) =>
        s.ask(at, 'dset', ['DSET', 'd0', value, ...(seen === null ? [] : ['CONTEXT', seen.token!])], {
          seenOp: seen?.id ?? null,
        });
      const x = await set(third, 'x', null);
      await s.sleep(1000);
      await ranTwice(s, machines, () => set(third, 'v', x));
      const read = await s.ask(first, 'dget', ['DGET', 'd0']);
      assert.deepEqual(read.values, ['v']);
      for (const m of machines.slice(1)) s.heal(first, m);
      await s.sleep(afterMs);
      await set(machines[writesAt], 'w', read);
    });
    assert.deepEqual(
      verdicts.flatMap((v) => v.problems),
      [],
    );
  });
