// @isolation simulated
/**
 * Do the checkers see what they are for? Each rule that the design stands on is left out in turn (`base/planted-bugs`),
 * and some checker must say so; with the rule in place the same history passes. Where chance brings the bug out soon,
 * it is a seed; elsewhere a scene.
 */

import assert from 'node:assert/strict';
import type { Break } from '../../../base/planted-bugs.ts';
import { SILENT_MS } from '../../../cluster/bus/failure-detector.ts';
import { KeyState } from '../../../crdt/state/state.ts';
import type { FamilyOp, Op } from '../../checkers/history.ts';
import { checkIsolation } from '../../checkers/isolation.ts';
import { problemsOf, type Verdict } from '../../checkers/verdict.ts';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, releaseTest, test } from '../../effort.ts';
import { type RunOptions, runSeed } from '../../runs/run.ts';
import { Scene } from '../../scene.ts';
import { SLOW_DISK } from '../../world/disk.ts';
import { planted } from '../../world/planted.ts';

/** Everybody at the same few keys, by way of any node. */
const CROWD = {
  clients: 10,
  thinkMs: 8,
  hotShare: 0.9,
  coldKeys: 6,
  classes: { r: 30, c: 30, x: 30, d: 10 },
  direct: 0,
  bursts: 0.5,
};

/** With the rule no checker complains of this history; without it each of `checkers` does. */
async function finds(name: Break, checkers: readonly string[], history: () => Promise<Verdict[]>): Promise<void> {
  assert.deepEqual(problemsOf(await history()).slice(0, 3), [], 'with the rule in place');
  const found = await planted(name, history);
  const named = found.filter((v) => v.problems.length > 0).map((v) => v.checker);
  for (const checker of checkers) assert.ok(named.includes(checker), `${name}: ${named.join(', ') || 'nothing'} found`);
}

/** A search for a planted bug gives up after this many seeds. */
const MAX_SEEDS = 150;

/**
 * The same for a bug that chance brings out: some seed finds it, and with the rule in place finds nothing.
 * @param first the seed at which the search begins, which decides only how long it takes
 */
async function findsAmong(
  name: Break,
  checkers: readonly string[],
  historyOf: (seed: number) => Promise<Verdict[]>,
  first = 1,
): Promise<void> {
  for (let seed = first; seed < first + MAX_SEEDS; seed++) {
    const found = await planted(name, () => historyOf(seed));
    const named = found.filter((v) => v.problems.length > 0).map((v) => v.checker);
    if (!checkers.every((c) => named.includes(c))) continue;
    assert.deepEqual(problemsOf(await historyOf(seed)).slice(0, 3), [], `seed ${seed} with the rule in place`);
    return;
  }
  assert.fail(`${name}: nothing found with ${MAX_SEEDS} seeds`);
}

const run = (options: Omit<RunOptions, 'seed'>) => async (seed: number) =>
  (await runSeed({ ...options, seed })).verdicts;

/**
 * A scene of the cluster's machines in the key's order: its coordinator, its other homes, and those who hold nothing.
 */
function scene(
  options: Partial<ClusterOptions> & Pick<ClusterOptions, 'nodes'>,
  key: string,
  play: (s: Scene, machines: Machine[]) => Promise<void>,
): () => Promise<Verdict[]> {
  return () => {
    const s = new Scene({ seed: 1, appendfsync: 'everysec', ...options });
    return s.judge(() => {
      const homes = s.cluster.homes(key);
      return play(s, [...homes, ...s.cluster.machines.filter((m) => !homes.includes(m))]);
    });
  };
}

/** The same with nodes that go by their own clocks, so that a wrong one has an effect. */
const sceneOfClocks: typeof scene = (options, key, play) => () => planted('trustsOwnClock', scene(options, key, play));

// ---------------------------------------------------------------------- from seeds
// they take a minute together, and only what changes the checkers or the simulator can break them

releaseTest('a join that keeps only the latest version', () =>
  findsAmong('joinsByTimestamp', ['siblings exact'], run({ nodes: 3, seconds: 2, faults: ['cut'] })),
);

releaseTest('contexts that one node shortens by itself', () =>
  findsAmong('compactsAlone', ['siblings exact'], run({ nodes: 3, seconds: 2, faults: ['cut', 'kill'] })),
);

releaseTest('a forwarded command that is sent again whatever has become of it', () =>
  findsAmong(
    'resendsBlindly',
    ['order when calm'],
    run({ nodes: 3, seconds: 2, faults: ['pause'], workload: CROWD }),
    8,
  ),
);

longTest('a coordinator without tenure', () =>
  finds(
    'assumesInSync',
    ['nothing undead'],
    sceneOfClocks({ nodes: 3, partitions: 1 }, 'r0', async (s, [first, second, third]) => {
      s.cluster.kill(first);
      await s.until('the first is missed', () => !s.trusts(second, first) && !s.trusts(third, first));
      // longer than what the clock's lease has in hand
      await s.sleep(20_000);
      await s.ask(second, 'set', ['SET', 'r0', 'new']);
      // the exchange is to find it, and it has not yet
      for (const m of [second, third]) s.parts(m).hints.forgetOwner(s.parts(m).ring.preferenceList(0)[0]);
      s.cluster.skew(first, -60_000);
      void s.cluster.start(first);
      await s.until(
        'the first is back',
        () => first.state === 'up' && s.trusts(first, second) && s.trusts(second, first),
      );
      await s.ask(first, 'set', ['SET', 'r0', 'newer']);
      await s.ask(first, 'get', ['GET', 'r0']);
    }),
  ),
);

releaseTest('a reply that goes out despite news', () =>
  findsAmong(
    'repliesDespiteNewerState',
    ['order when calm'],
    run({ nodes: 3, seconds: 6, faults: ['slow', 'pause'], workload: CROWD }),
    35,
  ),
);

/** While a lent key is on its way to a COPY, a client changes it, and then finds that the copy is not there yet. */
async function copyOfGrantedKey(): Promise<Verdict[]> {
  const history: FamilyOp[] = [];
  const verdicts = await scene({ nodes: 3 }, 'a', async (s, [grantor]) => {
    const { cluster, time } = s;
    const target = [...'bcdefghij'].find((key) => cluster.homes(key)[0] !== grantor)!;
    const [holder] = cluster.homes(target);
    const ask = async (at: Machine, ...args: string[]) => {
      // commands that touch in time count as concurrent
      await s.sleep(1);
      const invokeMs = time.monotonic();
      const outcome = await cluster.client().call(at.address, args, 8000);
      assert.equal(outcome.kind, 'ok');
      const reply = outcome.reply === null ? null : String(outcome.reply);
      const who = { id: history.length + 1, client: history.length, node: at.index };
      history.push({ ...who, family: 'f', args, invokeMs, respondMs: time.monotonic(), result: 'ok', reply });
    };
    await s.sleep(2000);
    await ask(grantor, 'set', 'a', 'old');
    await s.sleep(100);
    const { network } = cluster;
    network.setFaults(grantor.host, holder.host, { ...network.faults, delay: { kind: 'fixed', ms: 150 } });
    const copying = ask(holder, 'copy', 'a', target);
    await s.until('it is lent', () => s.parts(grantor).leases.stats.given > 0);
    await ask(grantor, 'set', 'a', 'new');
    await ask(holder, 'get', target);
    await copying;
    await ask(holder, 'get', target);
  })();
  history.sort((a, b) => a.invokeMs - b.invokeMs);
  return [...verdicts, checkIsolation(history, [{ fromMs: 0, toMs: Number.POSITIVE_INFINITY }])];
}

longTest('a lender that goes on serving what it has lent', () =>
  finds('servesGranted', ['isolation when calm'], copyOfGrantedKey),
);

/** Clients that tell of what they write. */
const NEWS: Omit<RunOptions, 'seed'> = { nodes: 3, seconds: 0.5, faults: [], workload: { classes: { p: 95, r: 5 } } };

releaseTest('a message that does not wait for what it tells of', () =>
  findsAmong('overtakesWrites', ['heard, and there', 'messages'], run(NEWS)),
);

releaseTest('messages that go out wherever their commands have run', () =>
  findsAmong('publishesWhereRun', ['messages'], run(NEWS)),
);

/** A coordinator is stopped with an increment that has not gone out, and the others know that it is away. */
async function stopped(
  s: Scene,
  key: string,
  [first, second, third]: Machine[],
  increment: () => Promise<unknown> = () => s.ask(first, 'incr', ['INCR', key]),
) {
  await s.ask(first, 'incr', ['INCR', key]);
  await s.sleep(1000);
  const { stats } = first.server!.keys;
  const { events } = stats;
  const { network } = s.cluster;
  for (const m of [second, third]) network.clog(first.host, m.host);
  const reply = increment();
  await s.until('it has run', () => stats.events > events);
  s.cluster.pause(first);
  await s.until('the first is missed', () => !s.trusts(second, first) && !s.trusts(third, first));
  // longer than anybody waits for an acknowledgement
  await s.sleep(2 * SILENT_MS);
  const resume = () => {
    s.cluster.resume(first);
    for (const m of [second, third]) network.unclog(first.host, m.host);
  };
  return { reply, resume };
}

/** Another has counted on meanwhile, so what the first one ran is undone, and runs again. */
longTest('a message of a run that is undone', async () => {
  const script = "redis.call('incr', KEYS[1]); return redis.call('publish', 'news', 'counted')";
  const hear = async () => {
    const heard: unknown[] = [];
    await scene({ nodes: 3, partitions: 1 }, 'c0', async (s, machines) => {
      const [first, second] = machines;
      const subscriber = s.cluster.client();
      subscriber.onMessage = (message) => heard.push((message as string[]).at(-1));
      await subscriber.call(second.address, ['SUBSCRIBE', 'news'], 4000);
      const count = () => s.cluster.client().call(first.address, ['EVAL', script, '1', 'c0'], 8000);
      const { reply, resume } = await stopped(s, 'c0', machines, count);
      await s.ask(second, 'incr', ['INCR', 'c0']);
      resume();
      await reply;
      await s.sleep(500);
    })();
    return heard;
  };
  assert.deepEqual(await hear(), ['counted']);
  assert.deepEqual(await planted('tellsAtOnce', hear), ['counted', 'counted']);
});

/** Another takes over and counts on; it is about to do so once more when the first one's increment arrives. */
test('a replica takes a write that rests on less than it has seen', () =>
  finds(
    'takesStale',
    ['order when calm'],
    scene({ nodes: 3, partitions: 1 }, 'c0', async (s, [first, second, third]) => {
      s.orderly = true;
      const { network } = s.cluster;
      const { reply, resume } = await stopped(s, 'c0', [first, second, third]);
      await s.ask(second, 'incr', ['INCR', 'c0']);
      s.parts(second).repair.syncState.lose();
      network.clog(third.host, second.host);
      const next = s.ask(second, 'incr', ['INCR', 'c0']);
      await s.sleep(5);
      const { stats } = s.parts(second).receiver;
      const { diverged } = stats;
      resume();
      await s.until('the second has got it', () => stats.diverged > diverged);
      network.clog(first.host, second.host);
      network.clog(first.host, third.host);
      network.unclog(third.host, second.host);
      await next;
      network.unclog(first.host, second.host);
      network.unclog(first.host, third.host);
      await reply;
    }),
  ));

longTest('acknowledgements that wait at the door after a stall are taken for missing', () =>
  finds(
    'givesUpAfterStall',
    ['order when calm'],
    scene({ nodes: 3, partitions: 1 }, 'c0', async (s, [first, second, third]) => {
      s.orderly = true;
      const { reply, resume } = await stopped(s, 'c0', [first, second, third]);
      await s.ask(second, 'incr', ['INCR', 'c0']);
      resume();
      await reply;
    }),
  ),
);

/**
 * A coordinator hears of a command and is heard by nobody: it runs it, and the client's own node, left without an
 * answer, has another one run it too.
 */
async function ranTwice(s: Scene, [first, second, third]: Machine[], ask: () => Promise<Op>): Promise<void> {
  s.cluster.network.cut(first.host, second.host);
  s.cluster.network.cut(first.host, third.host);
  const runs = [first, second].map((m) => ({ stats: m.server!.keys.stats, before: m.server!.keys.stats.events }));
  const answer = ask();
  await s.until('the first has run it', () => runs[0].stats.events > runs[0].before);
  s.cut(first, second);
  s.cut(first, third);
  assert.equal((await answer).result, 'ok');
  assert.ok(runs[1].stats.events > runs[1].before, 'the second has run it');
}

longTest('a forwarded write stands although nobody has taken it: an increment counts twice', () =>
  finds(
    'standsAlone',
    ['increments'],
    scene({ nodes: 3, partitions: 1 }, 'c0', async (s, machines) => {
      const increment = () => s.ask(machines[2], 'incr', ['INCR', 'c0']);
      await increment();
      await s.sleep(1000);
      await ranTwice(s, machines, increment);
    }),
  ),
);

longTest('a forwarded write stands although nobody has taken it: what its client has deleted since comes back', () =>
  finds(
    'standsAlone',
    ['nothing undead'],
    scene({ nodes: 3, partitions: 1 }, 'r0', async (s, machines) => {
      const [first, , third] = machines;
      await s.until('it need not ask for keys first', () => s.parts(first).readiness.isInSync(0));
      await s.sleep(1000);
      await ranTwice(s, machines, () => s.ask(third, 'setnx', ['SET', 'r0', 'v', 'NX']));
      await s.sleep(100);
      await s.ask(third, 'del', ['DEL', 'r0']);
    }),
  ),
);

// ---------------------------------------------------------------------- reaping

/** So far ahead is the clock of the one who reaps that every tombstone is old enough. */
const AHEAD_MS = 40_000;
/** Rounds of reaping of the only partition. */
const ROUNDS_MS = 2500;

longTest('reaping while somebody holds hints: a frame that was given up on comes after all', () =>
  finds(
    'reapsDespiteHints',
    ['nothing undead'],
    sceneOfClocks({ nodes: 3, partitions: 1 }, 'r0', async (s, [first, second, third]) => {
      for (const other of [second, third]) s.cut(first, other);
      await s.until('the second takes over', () => !s.trusts(second, first));
      // sessions across the cut are gone, so that there are new ones as soon as it is healed
      await s.sleep(7000);
      s.cluster.network.clog(second.host, third.host);
      await s.ask(second, 'set', ['SET', 'r0', 'old']);
      for (const other of [second, third]) s.heal(first, other);
      await s.until('the first has it', () => s.has(first, 'r0') && s.trusts(first, second));
      await s.ask(first, 'del', ['DEL', 'r0']);
      s.cluster.skew(first, AHEAD_MS);
      await s.sleep(ROUNDS_MS);
      s.cluster.network.unclog(second.host, third.host);
      await s.sleep(1000);
    }),
  ),
);

const underWay = (clogMs: number) =>
  sceneOfClocks({ nodes: 3, partitions: 1 }, 'r0', async (s, [first, second, third]) => {
    await s.ask(first, 'set', ['SET', 'r0', 'old']);
    await s.sleep(500);
    s.cluster.network.clog(second.host, third.host);
    // what a read repair does
    s.parts(second).stateTransfer.send(s.parts(second).peers.get(third.server!.nodeId), s.place(second, 'r0'));
    await s.sleep(20);
    await s.ask(first, 'del', ['DEL', 'r0']);
    s.cluster.skew(first, AHEAD_MS);
    await s.sleep(clogMs);
    s.cluster.network.unclog(second.host, third.host);
    await s.sleep(1000);
  });

longTest('reaping while a state is under way', () =>
  finds('reapsDespiteFrames', ['nothing undead'], underWay(ROUNDS_MS)),
);

longTest('nothing is reaped while a state is on a link that its sender has given up on', async () =>
  assert.deepEqual(problemsOf(await underWay(7000)()), []),
);

longTest('reaping while another node holds a copy', () =>
  finds(
    'reapsDespiteCopies',
    ['nothing undead'],
    sceneOfClocks(
      { nodes: 4, partitions: 1, appendfsync: 'always' },
      'r0',
      async (s, [first, second, third, other]) => {
        s.cluster.kill(third);
        await s.until('the third is missed', () => !s.trusts(first, third));
        await s.ask(first, 'set', ['SET', 'r0', 'old']);
        await s.until('the other stands in', () => s.has(other, 'r0'));
        // it can't give its copy to all owners as long as it does not reach one
        s.cut(other, second);
        void s.cluster.start(third);
        await s.until('the third is back', () => s.trusts(first, third) && s.trusts(other, third));
        await s.until('hints are delivered', () => s.cluster.machines.every((m) => s.parts(m).hints.count === 0));
        await s.ask(first, 'del', ['DEL', 'r0']);
        s.cluster.skew(first, AHEAD_MS);
        await s.sleep(ROUNDS_MS);
      },
    ),
  ),
);

// ---------------------------------------------------------------------- causality

longTest('a chain that hides what a crash has taken', () =>
  finds(
    'hidesGaps',
    ['siblings exact'],
    scene({ nodes: 3 }, 'd0', async (s, [first, second, third]) => {
      await s.ask(first, 'dset', ['DSET', 'd0', 'a']);
      await s.sleep(2500);
      // A power cut may spare an unsynced write, so this one must not reach the first node's disk at all.
      first.disk.hang = { parts: ['journal'], onlySyncs: false };
      await s.ask(first, 'dset', ['DSET', 'd0', 'b']);
      s.cluster.powerCut(first);
      first.disk.endHang();
      s.cut(first, second);
      s.cut(first, third);
      void s.cluster.start(first);
      await s.until('it serves', () => first.state === 'up');
      await s.ask(first, 'dset', ['DSET', 'd0', 'c']);
    }),
  ),
);

/**
 * An increment that one replica misses, and the next one, which removes the first, that reaches it alone: so it has to
 * remember a removal.
 */
async function removalAhead(s: Scene, key: string, [first, second, third]: Machine[]): Promise<void> {
  await s.ask(first, 'incr', ['INCR', key]);
  await s.sleep(1000);
  third.disk.failing = 'SQLITE_FULL: database or disk is full';
  await s.ask(first, 'set', ['SET', 'filler', 'x']);
  const { journal } = third.server!.store;
  await s.until('its disk is full', () => journal.failure !== null);
  await s.ask(first, 'incr', ['INCR', key]);
  third.disk.failing = null;
  await s.until('it writes again', () => journal.failure === null);
  s.cut(first, second);
  s.cut(second, third);
  s.cluster.network.cut(third.host, first.host);
  const { db, slot } = s.place(third, key);
  // it may be packed at any time
  const copy = () => db.shards[third.server!.keys.partitionOf(slot)].peek(key)!;
  const before = copy().contextHash();
  const last = s.ask(first, 'incr', ['INCR', key]);
  await s.until('it has the last increment', () => copy().contextHash() !== before);
  s.cut(first, third);
  await last;
  assert.equal(copy().toState().context.size, 2, 'a gap');
}

longTest('a removal of what has not come yet is forgotten', () =>
  finds(
    'forgetsRemovals',
    ['same context, same state'],
    scene({ nodes: 3, partitions: 1 }, 'x0', async (s, machines) => {
      const [, second, third] = machines;
      await removalAhead(s, 'x0', machines);
      s.heal(second, third);
      await s.sleep(8000);
    }),
  ),
);

longTest('tokens without the remembered removals', () =>
  finds(
    'tokensWithoutRemovals',
    ['same context, same state'],
    scene({ nodes: 3, partitions: 1 }, 'x0', async (s, machines) => {
      const [first, second, third] = machines;
      await removalAhead(s, 'x0', machines);
      const doubts = (a: Machine, b: Machine) => !s.trusts(a, b) && !s.trusts(b, a);
      await s.until('each is alone', () => doubts(first, second) && doubts(second, third) && doubts(third, first));
      // what was under way has become hints
      await s.sleep(7000);
      const seen = await s.ask(third, 'dget', ['DGET', 'x0']);
      await s.ask(second, 'dset', ['DSET', 'x0', 'v', 'CONTEXT', seen.token!]);
      // the first hears of it before it tells what it has itself: its hint is lost, as in a crash
      s.parts(first).hints.forgetOwner(second.server!.nodeId);
      s.heal(first, second);
      await s.sleep(8000);
    }),
  ),
);

longTest('an entry that one replica has lost spreads as a removal', () =>
  finds(
    'joinsLosses',
    ['siblings exact'],
    scene({ nodes: 3 }, 'd0', async (s, [first, second]) => {
      await s.ask(first, 'dset', ['DSET', 'd0', 'a']);
      await s.ask(first, 'dset', ['DSET', 'd0', 'b']);
      await s.sleep(500);
      const whole = (await s.cluster.object(second, 'd0'))!.toState();
      const rest = new KeyState(whole.context.clone());
      for (const e of [...whole.entries()].slice(1)) rest.insert(e);
      const { db, key, slot } = s.place(second, 'd0');
      s.damaged.add('d0');
      second.server!.keys.remoteEvents.replaceState(db, key, slot, rest);
    }),
  ),
);

// ---------------------------------------------------------------------- storage

/** A stand-in's copy goes to the owner, which loses power as soon as nobody else has it. */
const stray = (seed: number, alike: boolean, syncMs: number) =>
  scene({ seed, nodes: 3, n: 1, r: 1, w: 1, partitions: 1 }, 'r0', async (s, [owner, ...others]) => {
    if (!alike) await s.ask(owner, 'set', ['SET', 'r1', 'x']);
    await s.sleep(2500);
    s.cluster.kill(owner);
    await s.until('the owner is missed', () => others.every((m) => !s.trusts(m, owner)));
    await s.ask(others[0], 'set', ['SET', 'r0', 'v']);
    await s.sleep(2500);
    void s.cluster.start(owner);
    await s.until('the owner is back', () => owner.state === 'up' && others.every((m) => s.trusts(m, owner)));
    owner.disk.times = { ...SLOW_DISK, sync: { min: syncMs, mean: 1 } };
    await s.until('nobody stands in any more', () => others.every((m) => !s.has(m, 'r0')));
    owner.disk.times = SLOW_DISK;
    s.cluster.powerCut(owner);
    await s.sleep(1000);
  });

// The bug shows only if the power fails before the owner's next sync, and the time of that sync is chance.
releaseTest('a stray copy is dropped before its owner has the key on disk', () =>
  findsAmong('dropsUnsynced', ['nothing lost'], (seed) => stray(seed, false, 1500)(), 3),
);

longTest('a stray copy stays until its owner has the key on disk, whatever the trees say', async () =>
  assert.deepEqual(problemsOf(await stray(2, true, 4000)()), []),
);

releaseTest('rows that each node drops by its own clock', () =>
  findsAmong('dropsByOwnClock', ['nothing undead'], (seed) =>
    sceneOfClocks({ nodes: 3, seed }, 'e0', async (s, [first, second, third]) => {
      await s.ask(first, 'set', ['SET', 'e0', 'old']);
      await s.sleep(200);
      s.cut(first, third);
      s.cut(second, third);
      await s.until('the third is missed', () => !s.trusts(first, third));
      await s.ask(first, 'set', ['SET', 'e0', 'new', 'PX', '30000'], { ttlMs: 30_000 });
      s.cluster.skew(second, 50_000);
      await s.sleep(5000);
      s.cluster.skew(second, 0);
      s.cluster.skew(first, 50_000);
      await s.sleep(5000);
    })(),
  ),
);
