// @isolation simulated
/** When the lead answers reads alone, and that no way of writing makes such a read stale. */
import assert from 'node:assert/strict';
import { GRANT_MS } from '../../../cluster/readiness/read-grants.ts';
import { READ_LEASE_MS } from '../../../cluster/readiness/read-lease.ts';
import { problemsOf } from '../../checkers/verdict.ts';
import { type ClusterOptions, type Machine, SimCluster } from '../../cluster.ts';
import { longTest, releaseTest, test } from '../../effort.ts';
import { drawReadPlan, runReads } from '../../runs/read-run.ts';
import { ClientScene } from '../../scenes/client-scene.ts';
import { SiteScene } from '../../site-scene.ts';
import { planted } from '../../world/planted.ts';

const LED = ['cluster-coordinators', 'one'];
const DURABLE = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];
const statsOf = (machine: Machine) => machine.server!.routing!.stats;
const partsOf = (machine: Machine) => machine.server!.routing!.cluster;

/** Reads at the lead as a busy client does, until a read lease covers the reads or `limitMs` have passed. */
async function getsLease(cluster: SimCluster, lead: Machine, command = ['GET', 'k'], limitMs = 8000): Promise<boolean> {
  const [client, before] = [cluster.client(), statsOf(lead).leasedReads];
  for (let ms = 0; ms < limitMs && statsOf(lead).leasedReads < before + 20; ms += 10) {
    await client.call(lead.address, command, 2000);
    await cluster.time.sleep(10);
  }
  client.drop();
  return statsOf(lead).leasedReads > before;
}

class LeaseScene extends SimCluster {
  lead!: Machine;
  others!: Machine[];

  constructor(settings: string[][] = [], options: Partial<ClusterOptions> = {}) {
    super({ seed: 1, nodes: 3, partitions: 8, settings: [LED, ...settings], ...options });
  }

  /** Plays a story in which `k` is 'old'. */
  override play(story: () => Promise<void>): Promise<void> {
    return super.play(async () => {
      await this.time.sleep(3000);
      [this.lead, ...this.others] = this.homes('k');
      await this.call(this.lead, 'SET k old');
      await story();
    });
  }

  async call(at: Machine, line: string): Promise<unknown> {
    const outcome = await this.client().call(at.address, line.split(' '), 8000);
    return outcome.kind === 'ok' ? outcome.reply : outcome.message.split(' ')[0];
  }

  async lease(): Promise<void> {
    assert.ok(await getsLease(this, this.lead));
  }

  /** A firewall drops the lead's packets, and resets the other ends of its links. */
  wallOff(): void {
    for (const { host } of this.others) {
      this.network.partition([this.lead.host], [host]);
      this.network.resetAt(host, this.lead.host);
    }
  }
}

const USES: [name: string, settings: string[][], line: string, isLeased: boolean, nodes?: number][] = [
  ['the durable profile', DURABLE, 'GET k', true],
  ['the cache profile', [], 'MGET k j', true],
  ['a script', DURABLE, "EVAL return(redis.call('GET',KEYS[1])) 1 k", true],
  ['DGET', [], 'DGET k', true],
  ['two nodes', [], 'GET k', true, 2],
  ['an explicit R', [], 'DGET k R 2', false],
  ['cluster-r 3', [['cluster-r', '3']], 'GET k', false],
  ['read-min-nodes 3', [['read-min-nodes', '3']], 'GET k', false],
  ['majority-keys', [['majority-keys', 'k']], 'GET k', false],
  ['a group', [['linearizable-keys', 'g', 'k']], 'GET k', false],
  ['cluster-coordinators each', [['cluster-coordinators', 'each']], 'GET k', false],
  ['five nodes', [], 'GET k', false, 5],
];
for (const [name, settings, line, isLeased, nodes = 3] of USES)
  (settings === DURABLE ? test : longTest)(`with ${name}, ${line} uses ${isLeased ? 'a' : 'no'} read lease`, () => {
    const s = new LeaseScene(settings, { nodes });
    return s.play(async () => assert.equal(await getsLease(s, s.lead, line.split(' '), 3000), isLeased));
  });

test('a read under a read lease reaches no replica, and rare reads and an idle cluster ask for none', () => {
  const s = new LeaseScene(DURABLE);
  return s.play(async () => {
    const isBound = () => s.others.some((other) => partsOf(other).readGrants.isBound);
    for (let i = 0; i < 10; i++) {
      await s.call(s.lead, 'GET k');
      await s.time.sleep(20);
      assert.ok(!isBound());
      await s.time.sleep(200);
    }
    await s.lease();
    const { compares } = partsOf(s.lead).replicator.stats;
    await s.lease();
    assert.equal(partsOf(s.lead).replicator.stats.compares, compares);
    await s.time.sleep(2 * GRANT_MS);
    assert.ok(!isBound());
  });
});

longTest('no read lease is used while a member is down, and it returns with the member', () => {
  const s = new LeaseScene();
  return s.play(async () => {
    await s.lease();
    s.kill(s.others[1]);
    await s.time.sleep(GRANT_MS);
    assert.ok(!(await getsLease(s, s.lead, undefined, 2000)));
    await s.start(s.others[1]);
    await s.lease();
  });
});

/** Writes at another node, behind a firewall that the lead has not noticed, and returns what the lead then reads. */
async function readBehindWall(write: string, settings: string[][] = []): Promise<unknown> {
  const s = new LeaseScene(settings);
  let read: unknown;
  await s.play(async () => {
    await s.lease();
    s.wallOff();
    await s.time.sleep(5);
    assert.doesNotMatch(String(await s.call(s.others[0], write)), /^(INDOUBT|NOREPLICAS|TRYAGAIN|CLUSTERDOWN)/);
    const { leasedReads } = statsOf(s.lead);
    read = await s.call(s.lead, 'GET k');
    if (statsOf(s.lead).leasedReads === leasedReads) read = 'not leased';
    s.network.healAll();
  });
  return read;
}

const WRITES = ['SET k new', 'GETDEL k', 'MSET j 1 k new', "EVAL redis.call('DEL','k') 0", 'FLUSHALL'];
for (const write of WRITES)
  (write === WRITES[0] ? test : longTest)(`${write} at a successor waits until the read lease has run out`, async () =>
    assert.equal(await readBehindWall(write), 'not leased'),
  );

for (const bug of ['ignoresLeaseClock', 'writesBeforeRevocation'] as const)
  longTest(`planted: ${bug} makes a read stale`, async () =>
    assert.equal(await planted(bug, () => readBehindWall('SET k new', DURABLE)), 'old'),
  );

for (const [name, settings] of [
  ['', []],
  [' beside a group', [['linearizable-keys', 'g', 'lock:']]],
] as [string, string[][]][])
  longTest(`a flush at a replica${name} revokes the read lease, which returns later`, () => {
    const s = new LeaseScene(settings);
    return s.play(async () => {
      await s.lease();
      assert.equal(await s.call(s.others[0], 'FLUSHALL'), 'OK');
      assert.equal(partsOf(s.others[0]).readGrants.stats.waits, 1);
      await s.lease();
      assert.equal(await s.call(s.lead, 'GET k'), null);
    });
  });

test('a grant outlasts its read lease when chrony slews the two clocks apart at its highest rate', () => {
  const slew = 1 / 12;
  assert.ok(GRANT_MS / (1 + slew) > READ_LEASE_MS / (1 - slew));
});

longTest('a machine that was suspended goes by its wall clock', () => {
  const s = new LeaseScene(DURABLE);
  return s.play(async () => {
    await s.lease();
    s.wallOff();
    const woken = s.suspend(s.lead, 600);
    await s.time.sleep(5);
    assert.equal(await s.call(s.others[0], 'SET k new'), 'OK');
    assert.notEqual(await s.call(s.lead, 'GET k'), 'old');
    await woken;
    s.network.healAll();
  });
});

longTest('a successor neither expires keys nor takes a third node’s writes while its grant is in force', () => {
  const s = new LeaseScene();
  return s.play(async () => {
    await s.lease();
    const [first, second] = s.others.map(partsOf);
    assert.ok(!first.readGrants.acceptsFrom(first.peers.get(second.self)));
    s.wallOff();
    for (; first.readGrants.isBound; await s.time.sleep(1)) assert.ok(!first.status.mayRemove(0));
    s.network.healAll();
  });
});

longTest('the lead vouches only when it has fetched what a replica has written during its absence', () => {
  const s = new LeaseScene();
  return s.play(async () => {
    await s.lease();
    const [lone, third] = s.others;
    s.network.partition([lone.host], [s.lead.host, third.host]);
    await s.time.sleep(3000);
    assert.equal(await s.call(lone, 'SET k new'), 'OK');
    // Without its hint, only a comparison can bring the write to the lead.
    for (const other of [s.lead, third]) partsOf(lone).hints.forgetOwner(other.server!.nodeId);
    s.network.healAll();
    assert.ok(await getsLease(s, s.lead, undefined, 20_000));
    assert.equal(await s.call(s.lead, 'GET k'), 'new');
  });
});

/** The lead drops a write that its replicas have, and so their clients see. Returns what the lead then reads. */
async function readAfterRollback(): Promise<unknown> {
  const s = new LeaseScene(DURABLE);
  let read: unknown;
  await s.play(async () => {
    await s.lease();
    for (const { host } of s.others) s.network.clog(host, s.lead.host);
    const reply = s.call(s.lead, 'DSET k new TIMEOUT 10');
    await s.time.sleep(30);
    for (const { host } of s.others) s.network.unclog(host, s.lead.host);
    assert.equal(await reply, 'INDOUBT');
    await getsLease(s, s.lead);
    read = await s.call(s.lead, 'GET k');
  });
  return read;
}

longTest('a rollback ends the read lease, and planted: keepsLeaseAfterRollback makes a read stale', async () => {
  assert.equal(await readAfterRollback(), 'new');
  assert.equal(await planted('keepsLeaseAfterRollback', readAfterRollback), 'old');
});

longTest('a read of a session gets its reply after a crash, though a later write has overtaken it', () => {
  const s = new ClientScene(3, DURABLE);
  return s.play(async () => {
    const program = await s.program(['SET k 1']);
    assert.ok(await getsLease(s, s.home));
    const { leasedReads } = statsOf(s.home);
    const stats = () => statsOf(s.home).leasedReads - leasedReads;
    const kill = s.doom();
    const replies = program.send('GET k', 'INCR k');
    await s.time.sleep(30);
    assert.equal(stats(), 1);
    kill();
    assert.deepEqual(await replies, ['1', 2]);
  });
});

longTest('the keys that the lead reads under its read lease stay in the memory of its replicas', () => {
  const s = new LeaseScene([['maxmemory', '200kb']]);
  return s.play(async () => {
    for (let i = 0; i < 600; i++) await s.call(s.lead, `SET cold${i} ${'x'.repeat(1000)}`);
    await s.time.sleep(5000);
    const hasKey = ({ server }: Machine, key: string) => {
      const { store } = server!;
      return store.keys.isAtHand(store.placeOf(store.keys.databases[0], key));
    };
    const key = Array.from({ length: 600 }, (_, i) => `cold${i}`).find((k) => s.machines.every((m) => !hasKey(m, k)))!;
    await s.lease();
    assert.ok(!(await getsLease(s, s.lead, ['GET', 'absent'], 500)));
    const { compares } = partsOf(s.lead).replicator.stats;
    for (let i = 0; i < 5; i++) await getsLease(s, s.lead, ['GET', key]);
    assert.equal(partsOf(s.lead).replicator.stats.compares, compares);
    assert.ok(s.others.every((other) => hasKey(other, key)));
  });
});

longTest('the writes and flushes of another site are read under the read lease once they are delivered', () => {
  const s = new SiteScene({ seed: 1, sizes: [3, 1], partitions: 8, settings: [LED] });
  return s.play(async () => {
    const [here, there] = s.sites;
    await s.startAll();
    const [lead] = here.homes('k');
    for (const [words, value] of [
      [['SET', 'k', 'far'], 'far'],
      [['FLUSHALL'], null],
    ] as const) {
      assert.ok(await getsLease(here, lead, undefined, 20_000));
      await s.call(there, ...words);
      assert.equal(await s.call(there, 'DYNAMO', 'SITES', 'WAIT', 1, 10_000), 1);
      assert.equal(await s.call(lead, 'GET', 'k'), value);
    }
    assert.ok(await getsLease(here, lead));
  });
});

for (let seed = 1; seed <= 30; seed++)
  (seed <= 3 ? longTest : releaseTest)(`seed ${seed}: no read is stale under faults`, async () =>
    assert.deepEqual(problemsOf(await runReads(drawReadPlan(seed))), []),
  );

for (const bug of ['ignoresLeaseClock', 'writesBeforeRevocation'] as const)
  longTest(`planted: a random run finds ${bug}`, async () => {
    const problems = await planted(bug, () => runReads({ seed: 1, nodes: 3, isCache: false, faults: ['reset'] }));
    assert.match(problemsOf(problems)[0], /^no read is stale/);
  });
