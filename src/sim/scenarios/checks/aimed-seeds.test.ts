// @isolation simulated
/** Random runs in which a node dies while it leaves, a running site is forgotten, or a process ends at a checkpoint. */

import assert from 'node:assert/strict';
import { checkFates } from '../../checkers/fates.ts';
import { type Op, op } from '../../checkers/history.ts';
import { problemsOf } from '../../checkers/verdict.ts';
import { bulkSeeds, test, tieredTest } from '../../effort.ts';
import { type RunOptions, runSeed } from '../../runs/run.ts';

/** These faults last for a minute or more, so the other clients are few and slow. */
const SPARSE = { clients: 2, thinkMs: 250, coldKeys: 12 };
const FATES = 'keys meet their fates';

function holds(name: string, all: number[], options: Omit<RunOptions, 'seed'>, checker: string): void {
  for (const seed of all)
    tieredTest(`seed ${seed}: ${name}`, async () => {
      const { verdicts } = await runSeed({ seed, workload: SPARSE, ...options });
      assert.deepEqual(problemsOf(verdicts).slice(0, 3), []);
      assert.ok(verdicts.find((v) => v.checker === checker)!.judged > 0, checker);
    });
}

holds('a node dies while it leaves', bulkSeeds(0, 4, 60), { nodes: 4, faults: ['leave-kill'], seconds: 8 }, FATES);

for (const [nodes, long] of [
  [[1, 1, 1], 6],
  [[3, 1], 1],
] as const)
  holds(
    `a running site is forgotten, among sites of ${nodes.join('+')} nodes`,
    bulkSeeds(0, long, 60),
    { nodes, faults: ['site-forget'], seconds: 8 },
    FATES,
  );

holds(
  'a single node ends at checkpoints, while its databases are swapped and its hashes rebuilt',
  bulkSeeds(0, 9, 100),
  { nodes: 1, faults: ['checkpoint'], seconds: 30 },
  'databases match their model',
);

holds('members end at checkpoints', bulkSeeds(0, 1, 30), { nodes: 3, faults: ['checkpoint'], seconds: 15 }, FATES);

test('the checker of fates complains of a key that is back or gone, unless a write is in doubt', () => {
  const complaints = (set: Partial<Op>, second: Op[], values: string[], areClocksRight = true) => {
    const history = [op({ id: 0, name: 'set', value: 'v', ...set }), ...second];
    return checkFates(history, new Map([['k', values]]), areClocksRight).problems.length;
  };
  const deleted = op({ id: 1, name: 'getdel', reply: 'v' });
  const prolonged = op({ id: 1, name: 'pexpire', reply: '1' });
  assert.equal(complaints({}, [], []), 1);
  assert.equal(complaints({}, [deleted], ['v']), 1);
  assert.equal(complaints({}, [{ ...deleted, result: 'unknown' }], ['v']), 0);
  assert.equal(complaints({ ttlMs: 1 }, [prolonged], []), 1);
  assert.equal(complaints({ ttlMs: 1 }, [prolonged], [], false), 0);
});
