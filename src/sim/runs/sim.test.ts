// @isolation simulated
/** Whole runs: a seed is a history, real nodes pass, and faults that the settings don't cover are found. */

import assert from 'node:assert/strict';
import { checkConvergence } from '../checkers/convergence.ts';
import { withShare } from '../clients/workload.ts';
import { SimCluster } from '../cluster.ts';
import { cases, laterTest, longTest, releaseTest, scaledTest, seeds, test, tiers } from '../effort.ts';
import { FAULTS, type Fault, USUAL_FAULTS } from '../faults/nemesis.ts';
import { Scene } from '../scene.ts';
import { type RunOptions, type RunResult, runSeed } from './run.ts';

const ALONE: RunOptions = { seed: 1, nodes: 1, seconds: 6, faults: FAULTS };
const FEW_COMMANDS = { thinkMs: 100 };

function explain(result: RunResult): string {
  const failed = result.verdicts.filter((v) => v.problems.length > 0);
  return failed.map((v) => `seed ${result.seed}: ${v.checker}: ${v.problems.slice(0, 3).join('\n')}`).join('\n');
}

function failures(result: RunResult): string[] {
  return result.verdicts.filter((v) => v.problems.length > 0).map((v) => v.checker);
}

/** Runs a seed twice, and checks that both runs had the same trace. */
async function runTwice(options: RunOptions): Promise<RunResult> {
  const first = await runSeed({ ...options, hasDigest: true });
  const second = await runSeed({ ...options, hasDigest: true });
  assert.notEqual(first.digest, null);
  assert.equal(second.digest, first.digest);
  assert.deepEqual(second.stats, first.stats);
  return first;
}

test('one seed, one run: the same trace to the byte; another seed, another', async () => {
  const first = await runTwice({ ...ALONE, seed: 3, workload: FEW_COMMANDS });
  assert.notEqual((await runSeed({ ...ALONE, seed: 4, workload: FEW_COMMANDS, hasDigest: true })).digest, first.digest);
});

scaledTest('a single node, killed, cut from power, paused, its disk full: every promise holds', async () => {
  const seen = new Set<string>();
  for (const seed of seeds(1, 5)) {
    const result = await runSeed({ ...ALONE, seed, cluster: { appendfsync: 'always' } });
    assert.ok(result.passed, explain(result));
    for (const v of result.verdicts) if (v.judged > 0) seen.add(v.checker);
    assert.ok(result.stats.acknowledged > 300 && result.stats.episodes > 0);
  }
  // a checker that judged nothing proves nothing
  for (const checker of [
    'nothing lost',
    'increments',
    'siblings exact',
    'order when calm',
    'sibling reads',
    'nothing undead',
  ])
    assert.ok(seen.has(checker), checker);
});

longTest('three nodes, nothing wrong: order, siblings and increments are exact, and again to the byte', async () => {
  const options: RunOptions = { seed: 1, nodes: 3, seconds: 3, faults: [] };
  const result = await runTwice(options);
  assert.ok(result.passed, explain(result));
});

/** From a few kinds of faults to many at once. */
const CLUSTERS = cases<{ faults: Fault[]; nodes: number; direct?: number }>(
  [{ faults: [...FAULTS], nodes: 4 }],
  [
    { faults: ['kill', 'power', 'clock'], nodes: 3 },
    { faults: ['join', 'leave', 'kill'], nodes: 4 },
    { faults: ['full'], nodes: 4 },
    { faults: ['cut', 'pause', 'kill', 'full'], nodes: 5, direct: 1 },
    { faults: ['slow', 'loss', 'swizzle', 'slowdisk'], nodes: 3, direct: 1 },
  ],
);

for (const { faults, nodes, direct } of CLUSTERS)
  for (const seed of seeds(1, 1))
    scaledTest(`${nodes} nodes under ${faults.join(', ')}, seed ${seed}`, async () => {
      const result = await runSeed({
        seed,
        nodes,
        seconds: 8,
        faults,
        workload: direct === undefined ? {} : { direct },
      });
      assert.ok(result.passed, explain(result));
    });

longTest(
  'while background work may take a fifth of the time, everything still comes together, and again to the byte',
  async () => {
    const options: RunOptions = {
      seed: 2,
      nodes: 4,
      seconds: 6,
      faults: ['join', 'leave', 'kill', 'cut'],
      // every request that waits for another node takes longer than that
      cluster: { settings: [['background-latency-ms', '1']] },
    };
    const result = await runTwice(options);
    assert.ok(result.passed, explain(result));
  },
);

releaseTest('a crowd at few keys, with pipelines, while nodes are slow or stall', async () => {
  const workload = { clients: 10, thinkMs: 8, hotShare: 0.9, coldKeys: 6, direct: 0, bursts: 0.5 };
  for (const seed of seeds(0, 2)) {
    const result = await runSeed({ seed, nodes: 3, seconds: 6, faults: ['slow', 'pause'], workload });
    assert.ok(result.passed, explain(result));
  }
});

/** Fields and scores that count; lists, sets and streams that are added to. */
const COLLECTIONS = { classes: { h: 25, z: 25, l: 25, s: 25, o: 25 }, direct: 0.2 };

longTest('3 nodes, nothing wrong: fields count exactly, and every element is there once', async () => {
  const result = await runSeed({ seed: 1, nodes: 3, seconds: 4, faults: [], workload: COLLECTIONS });
  assert.ok(result.passed, explain(result));
  const judged = (name: string) => result.verdicts.find((v) => v.checker === name)!.judged;
  assert.ok(judged('pushes') > 100 && judged('increments') > 100);
});

for (const faults of tiers<Fault[]>([], [['kill', 'power']], [['cut'], ['pause', 'slow'], ['join', 'leave']]))
  laterTest(`collections, while there is ${faults.join(', ')}`, async () => {
    for (const seed of seeds(0, 1)) {
      const result = await runSeed({ seed, nodes: 4, seconds: 6, faults: [...faults], workload: COLLECTIONS });
      assert.ok(result.passed, explain(result));
    }
  });

releaseTest('JSON, whatever happens: numbers count exactly, and every element is there once', async () => {
  const workload = { classes: { n: 50, u: 50 }, hotShare: 0.6, coldKeys: 20 };
  for (const seed of seeds(0, 3, 60)) {
    const result = await runSeed({ seed, nodes: seed % 2 === 0 ? 5 : 3, seconds: 4, faults: FAULTS, workload });
    assert.ok(result.passed, explain(result));
    for (const name of ['pushes', 'increments'])
      assert.ok(result.verdicts.find((v) => v.checker === name)!.judged > 20);
  }
});

releaseTest('fields with deadlines, whatever happens: none is back after its time', async () => {
  const workload = { classes: { f: 60, h: 20, r: 10 }, hotShare: 0.6, thinkMs: 10 };
  for (const seed of seeds(0, 2)) {
    const result = await runSeed({ seed, nodes: 4, seconds: 5, faults: FAULTS, workload });
    assert.ok(result.passed, explain(result));
    assert.ok(result.verdicts.find((v) => v.checker === 'nothing undead')!.judged > 40);
  }
});

/** Queues with as many who wait as those who push. */
const QUEUES = { classes: { q: 80, r: 10 }, hotShare: 1, direct: 0 };

for (const faults of cases<Fault[]>([['pause', 'slow']], [[], ['kill'], ['cut']]))
  scaledTest(`queues that clients wait at, with ${faults.join(', ') || 'nothing wrong'}`, async () => {
    const result = await runSeed({ seed: 1, nodes: 3, seconds: 6, faults: [...faults], workload: QUEUES });
    assert.ok(result.passed, explain(result));
    assert.ok(result.verdicts.find((v) => v.checker === 'queues')!.judged > 200);
  });

/** Commands over keys of several coordinators, and single ones on the same keys. */
const FAMILIES = { classes: { m: 60, r: 20, c: 10 }, direct: 0 };

for (const nodes of tiers([], [3], [5]))
  laterTest(`${nodes} nodes, nothing wrong: commands over several keys are isolated`, async () => {
    const result = await runSeed({ seed: nodes, nodes, seconds: 4, faults: [], workload: FAMILIES });
    assert.ok(result.passed, explain(result));
    const isolation = result.verdicts.find((v) => v.checker === 'isolation when calm')!;
    assert.ok(isolation.judged > 400 && isolation.undecided === 0, JSON.stringify(isolation));
  });

releaseTest('commands over several keys, while nodes are cut off, stall and die', async () => {
  for (const seed of seeds(0, 2)) {
    const result = await runSeed({ seed, nodes: 3, seconds: 8, faults: ['cut', 'pause', 'kill'], workload: FAMILIES });
    assert.ok(result.passed, explain(result));
  }
});

/** Transactions and scripts that move amounts between accounts of several coordinators, or look at all of them. */
const TRANSFERS = { classes: { t: 60, r: 20, c: 10 }, direct: 0 };

for (const nodes of tiers([], [3], [5]))
  laterTest(
    `${nodes} nodes, nothing wrong: transactions and scripts are isolated, and each look finds the same sum`,
    async () => {
      const result = await runSeed({ seed: nodes, nodes, seconds: 4, faults: [], workload: TRANSFERS });
      assert.ok(result.passed, explain(result));
      const isolation = result.verdicts.find((v) => v.checker === 'isolation when calm')!;
      assert.ok(isolation.judged > 400 && isolation.undecided === 0, JSON.stringify(isolation));
    },
  );

longTest('transfers are made whole or not at all, while nodes are cut off, stall and die', async () => {
  for (const [seed, nodes] of [
    [1, 3],
    [2, 5],
  ]) {
    const result = await runSeed({
      seed,
      nodes,
      seconds: 8,
      faults: ['cut', 'pause', 'kill'],
      workload: TRANSFERS,
    });
    assert.ok(result.passed, explain(result));
  }
});

/** Clients that tell of what they have written, at once or in scripts and transactions, and others who go and look. */
const NEWS = { classes: { p: 90, r: 10 } };

const NEWS_RUNS = [
  [['pause', 'kill'], 2, 3],
  [[], 1, 3],
  [['cut', 'slow'], 3, 5],
] as const;

for (const [faults, seed, nodes] of tiers([], NEWS_RUNS.slice(0, 1), NEWS_RUNS.slice(1)))
  laterTest(
    `${nodes} nodes, ${faults.join(', ') || 'nothing wrong'}: whoever hears of a write can read it, and hears all in order`,
    async () => {
      const result = await runSeed({ seed, nodes, seconds: 3, faults: [...faults], workload: NEWS });
      assert.ok(result.passed, explain(result));
      const judged = (name: string) => result.verdicts.find((v) => v.checker === name)!.judged;
      assert.ok(judged('messages') > 1000 && judged('heard, and there') > 300);
    },
  );

/** Faults and workloads under which bugs have been found. */
const FRUITFUL: (Omit<RunOptions, 'seed' | 'seconds'> & { seconds?: number })[] = [
  { faults: ['pause'], nodes: 3 },
  { faults: ['cut'], nodes: 3 },
  { faults: ['break'], nodes: 5 },
  { faults: ['clog'], nodes: 5, workload: { direct: 1 } },
  { faults: ['wipe'], nodes: 3 },
  { faults: ['join', 'leave'], nodes: 4, seconds: 6 },
  { faults: ['join', 'slow', 'pause'], nodes: 3, seconds: 15, workload: { bursts: 0.3 }, mixed: true },
  { faults: ['slow', 'pause'], nodes: 5, seconds: 20, workload: { bursts: 0.2 } },
  { faults: USUAL_FAULTS, nodes: 3, workload: { bursts: 0.3 } },
  { faults: USUAL_FAULTS, nodes: 5, workload: { bursts: 0.3 } },
  { faults: FAULTS, nodes: 6, seconds: 15, workload: { direct: 1 } },
  { faults: FAULTS, nodes: 5, workload: { bursts: 0.3, classes: withShare('m', 0.3) }, mixed: true },
];

for (const options of tiers([], FRUITFUL.slice(0, 2), FRUITFUL.slice(2)))
  for (const seed of seeds(0, 1, 10))
    laterTest(`seed ${seed}, ${options.nodes} nodes under ${options.faults.join(', ')}`, async () => {
      const result = await runSeed({ seconds: 8, ...options, seed });
      assert.ok(result.passed, explain(result));
    });

longTest('without fsync a power cut loses what was acknowledged, and the checkers say so', async () => {
  // the same deaths, with a disk that forgets: a planted bug in the engine
  const lossy: Fault[] = ['power'];
  const silent = new Set(['nothing lost', 'increments', 'siblings exact']);
  for (let seed = 1; silent.size > 0 && seed <= 100; seed++) {
    const result = await runSeed({
      ...ALONE,
      seed,
      seconds: 15,
      faults: lossy,
      cluster: {
        appendfsync: 'always',
        tamper: ({ engine }) => {
          engine.setSync = async () => {};
        },
      },
    });
    for (const checker of failures(result)) silent.delete(checker);
  }
  assert.deepEqual([...silent], []);
});

test('what one node acknowledges out of order is found', async () => {
  // a planted bug: INCR says one less, now and then
  const result = await runSeed({
    ...ALONE,
    faults: [],
    cluster: {
      tamper: (ports) => {
        const { transport } = ports;
        const listen = transport.listen.bind(transport);
        transport.listen = (options, accept) =>
          listen(options, (connection) => {
            accept(connection);
            const write = connection.write.bind(connection);
            connection.write = (buf, start, end) => {
              const text = buf.latin1Slice(start, end);
              if (!/^:[2-9]\r\n$/.test(text)) return write(buf, start, end);
              const wrong = Buffer.from(`:${Number(text[1]) - 1}\r\n`, 'latin1');
              return write(wrong, 0, wrong.length);
            };
          });
      },
    },
  });
  assert.deepEqual(failures(result), ['order when calm']);
});

test('a dead process does nothing more, and its successor has its data', async () => {
  const cluster = new SimCluster({ seed: 5, nodes: 1, appendfsync: 'always' });
  const { time } = cluster;
  const [machine] = cluster.machines;
  await time.until(cluster.startAll(), 10_000);
  const ask = (...command: string[]) => time.until(cluster.ask(machine, command), 10_000);
  assert.deepEqual(await ask('SET', 'k', 'v'), { kind: 'ok', reply: 'OK' });
  const ghost = machine.server!;
  const doubtful = cluster.ask(machine, ['SET', 'k', 'w']);
  await time.advance(1);
  cluster.kill(machine);
  assert.equal((await time.until(doubtful, 10_000)).kind, 'unknown');
  assert.equal((await ask('GET', 'k')).kind, 'error');
  const { steps } = time;
  await time.advance(60_000);
  assert.ok(time.steps - steps < 50, 'timers of the dead have gone');
  void cluster.start(machine);
  await time.advance(1000);
  const found = await ask('GET', 'k');
  assert.ok(found.kind === 'ok' && (found.reply === 'v' || found.reply === 'w'));
  assert.notEqual(machine.server, ghost);
  const copies = await time.until(cluster.copies(['k', 'nothing']), 1000);
  assert.deepEqual(checkConvergence(copies).problems, []);
  assert.equal(copies.get('k')![0].live, true);
  assert.deepEqual(cluster.problems, []);
});

test('of two MSETNX over keys of different coordinators, asked of different nodes at one moment, one wins', async () => {
  const s = new Scene({ seed: 5, nodes: 3, partitions: 64, appendfsync: 'everysec' });
  await s.play(async () => {
    const { machines } = s.cluster;
    for (let round = 0; round < 60; round++) {
      const keys: string[] = [];
      for (let i = 0; keys.length < 2; i++) {
        const key = `m${round}.${i}`;
        if (keys.length === 0 || s.cluster.homes(keys[0])[0] !== s.cluster.homes(key)[0]) keys.push(key);
      }
      const asked = [machines[round % 3], machines[(round + 1) % 3]];
      const replies = await Promise.all(
        asked.map(async (m, i) => {
          await s.sleep(i * (round % 5) * 0.3);
          const pairs = keys.flatMap((k) => [k, `by${i}`]);
          return s.cluster.client().call(m.address, ['MSETNX', ...pairs], 8000);
        }),
      );
      const winners = replies.flatMap((r, i) => (r.kind === 'ok' && r.reply === 1 ? [`by${i}`] : []));
      assert.equal(winners.length, 1, `round ${round}: ${JSON.stringify(replies)}`);
      const values = await Promise.all(keys.map((k) => s.cluster.client().call(machines[2].address, ['GET', k], 8000)));
      const shown = values.map((v) => (v.kind === 'ok' ? v.reply : '?'));
      assert.deepEqual(shown, [winners[0], winners[0]], `round ${round}`);
    }
  });
});
