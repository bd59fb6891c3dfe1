// @isolation process
/**
 * Causes the trouble of each shipped alert on real nodes, and evaluates the rules on their metrics. Most nodes run
 * within the test's process, and the monitors of their metrics stay until that process ends.
 */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { Directives } from '../../src/index.ts';
import { longTest } from '../../src/sim/effort.ts';
import { embedOn } from '../durability/on-disk.ts';
import { noSmallDisk, smallDisk } from '../durability/small-disk.ts';
import { HOST } from '../harness/clients.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { busAddressOf, metricsPortOf, siteAddressOf, sitePortOf, type TestNode } from '../harness/node.ts';
import { BUS_OFFSET } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { shared } from '../harness/scope.ts';
import { GRAMME, nodePort, startNode } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { startProxy } from '../proxy/proxy.ts';
import { assertAlerts, type Course, RULES, type Scrape, scrape, sumOf } from './alert-rules.ts';

interface Trouble {
  readonly what: string;
  readonly fires: readonly string[];
  /** Alerts whose advice would mislead. */
  readonly silent?: readonly string[];
  readonly skip?: string | false;
  readonly cause: (t: TestContext) => Promise<Course>;
}

const COUNTERS = /^\w+_(total|sum|count|bucket)\{/;

const look = ({ port }: TestNode) => scrape(`http://${HOST}:${metricsPortOf(port)}`);

/** Repeats the action until a metric passes the test, and returns that scrape. */
function lookUntil(
  node: TestNode,
  name: string,
  is: (value: number) => boolean,
  act = async () => {},
): Promise<Scrape> {
  return eventually(async () => {
    await act();
    const seen = await look(node);
    assert.ok(is(sumOf(seen, name)), `${name} is ${sumOf(seen, name)}`);
    return seen;
  });
}

/** Returns scrapes from before and after an action. */
async function around(node: TestNode, action: () => Promise<unknown>): Promise<Scrape[]> {
  const before = await look(node);
  await action();
  return [before, await look(node)];
}

/** Starts a server with a metrics port within this process. */
async function embed(
  t: TestContext,
  directory: string,
  directives: Directives = {},
): Promise<TestNode & { terminate(): Promise<void> }> {
  const port = Number(directives.port ?? (await nodePort()));
  return embedOn(t, directory, { port, 'metrics-port': metricsPortOf(port), ...directives });
}

/** The directives with which servers on these ports form a cluster. */
function memberOf(ports: readonly number[], i: number): Directives {
  const own = { port: ports[i], 'cluster-port': ports[i] + BUS_OFFSET };
  return { ...own, 'cluster-seeds': ports.map(busAddressOf), 'cluster-auto-join': true, 'cluster-secret': 'tests' };
}

/** The directives with which servers on two ports are two sites. */
function siteOf(ports: readonly number[], i: number): Directives {
  const own = { port: ports[i], 'cluster-port': ports[i] + BUS_OFFSET, 'site-port': sitePortOf(ports[i]) };
  return { ...own, 'site-name': 'ab'[i], 'site-seeds': siteAddressOf(ports[1 - i]), 'cluster-secret': 'tests' };
}

async function formed(nodes: readonly TestNode[]): Promise<void> {
  await eventually(async () => {
    for (const node of nodes) {
      const info = await node.info('cluster', 'dynamo');
      assert.equal(info.get('groups_serving'), info.get('groups'));
      const wanted = { members: nodes.length, peers_alive: nodes.length - 1, partitions_moving: 0 };
      for (const [name, value] of Object.entries(wanted)) assert.equal(info.get(name), String(value), name);
    }
  });
}

/** Writes a file that fills the disk up to this share. */
function fillTo(disk: string, share: number): void {
  const file = join(disk, 'ballast');
  rmSync(file, { force: true });
  const { blocks, bavail, bsize } = statfsSync(disk);
  try {
    writeFileSync(file, Buffer.alloc(Math.max(0, Math.floor(bavail - blocks * (1 - share)) * bsize)));
  } catch (error) {
    // The server may have taken some of the free space meanwhile, as for its reserve. The disk is then full too.
    if (share < 1 || (error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
  }
}

function spoil(directory: string, text: string): void {
  const file = join(directory, 'data.db');
  const bytes = readFileSync(file);
  assert.ok(bytes.includes(text));
  for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1)) bytes[at] ^= 1;
  writeFileSync(file, bytes);
}

const writeKeys = (node: TestNode, prefix: string, count: number, value = 'v') =>
  Promise.all(Array.from({ length: count }, (_, i) => node.call('SET', `${prefix}${i}`, value)));

/** A single process whose wall clock is ahead by the ms in the file `clock`. */
const single = shared(async (scope) => {
  const clock = join(temporaryDirectory(scope), 'clock');
  const script = `${clock}.cjs`;
  writeFileSync(clock, '0');
  writeFileSync(
    script,
    `const now = Date.now;
     let ahead = 0;
     Date.now = () => now() + ahead;
     setInterval(() => (ahead = Number(require('node:fs').readFileSync(${JSON.stringify(clock)}))), 100).unref();`,
  );
  const command = [GRAMME[0], '--require', script, ...GRAMME.slice(1)];
  const directives = { 'cluster-partitions': 16 };
  return { clock, node: await startNode(scope, { mode: 'process', metrics: true, command, directives }) };
});

const TROUBLES: readonly Trouble[] = [
  {
    what: 'a node is cut off, and refuses writes',
    fires: ['GrammeWritesFail', 'GrammePeerMissing', 'GrammeGroupNotServed', 'GrammeGroupLacksVoter'],
    async cause(t) {
      const ports = [await nodePort(), await nodePort()];
      const directives = { 'write-min-nodes': 2, 'linearizable-keys': 'jobs job:' };
      const start = (i: number) => embed(t, temporaryDirectory(t), { ...memberOf(ports, i), ...directives });
      const [node, other] = await Promise.all([start(0), start(1)]);
      await formed([node, other]);
      const calm = await lookUntil(node, 'gramme_group_voters_up', (up) => up === 2);
      await node.call('DYNAMO', 'LINKS', 'CUT', String(await other.call('CLUSTER', 'MYID')));
      await lookUntil(node, 'gramme_group_voters_up', (up) => up === 1);
      // If this node coordinates the group, it resigns only some time after it has lost its majority.
      await eventually(async () => assert.equal((await node.info('dynamo')).get('groups_serving'), '0'));
      // The first writes may still run and end in doubt, and the node may close its clients' connections.
      const troubled = await eventually(async () => {
        const client = await node.connect();
        const refused = () => assert.rejects(client.set('k', 'v'), /NOREPLICAS .*nothing was changed/);
        return around(node, refused).finally(() => client.disconnect());
      });
      return { calm, troubled, growing: COUNTERS };
    },
  },
  {
    what: 'a member is down while clients write, and its replacement waits to become a member',
    fires: ['GrammePeerMissing', 'GrammeWritesLackCopies'],
    silent: ['GrammeWritesFail', 'GrammeHintsPileUp', 'GrammeRepairStarved'],
    async cause(t) {
      const ports = [await nodePort(), await nodePort(), await nodePort()];
      const start = (i: number, more = {}) => embed(t, temporaryDirectory(t), { ...memberOf(ports, i), ...more });
      const [node, lost] = await Promise.all([0, 1].map((i) => start(i, { 'cluster-founders': 2 })));
      await formed([node, lost]);
      const calm = await look(node);
      await lost.terminate();
      await lookUntil(node, 'gramme_members_missing', (missing) => missing === 1);
      await start(2, { 'cluster-auto-join': false });
      await eventually(async () => assert.equal((await node.info('cluster')).get('peers_alive'), '1'));
      await writeKeys(node, 'first', 1100);
      const before = await look(node);
      let round = 0;
      const busy = await lookUntil(
        node,
        'gramme_background_share',
        (share) => share <= 0.2,
        async () => {
          await writeKeys(node, `more${round++}:`, 50);
        },
      );
      assert.ok(sumOf(busy, 'gramme_hints_held') > 1100);
      return { calm, troubled: [before, busy], growing: /hints_held|_total/ };
    },
  },
  {
    what: 'a replica has a full disk while clients keep a node busy',
    fires: ['GrammeHintsPileUp', 'GrammeRepairStarved'],
    skip: noSmallDisk,
    async cause(t) {
      const ports = [await nodePort(), await nodePort(), await nodePort()];
      const disk = smallDisk(t, 32);
      const directories = [temporaryDirectory(t), temporaryDirectory(t), join(disk, 'data')];
      const nodes = await Promise.all(directories.map((directory, i) => embed(t, directory, memberOf(ports, i))));
      const [healthy, full] = [nodes.slice(0, 2), nodes[2]];
      await formed(nodes);
      const calms = await Promise.all(healthy.map(look));
      fillTo(disk, 1);
      let [node] = healthy;
      let round = 0;
      const write = (count: number, value?: string) => async () => {
        await writeKeys(node, `round${round++}:`, count, value);
      };
      await lookUntil(full, 'gramme_disk_refuses', (refuses) => refuses === 1, write(10, 'v'.repeat(50_000)));
      // The hints are with the node that coordinates, which may be either.
      node = await eventually(async () => {
        await write(1000)();
        const held = (await Promise.all(healthy.map(look))).map((seen) => sumOf(seen, 'gramme_hints_held'));
        assert.ok(Math.max(...held) > 500, `the nodes hold ${held} hints`);
        return healthy[held.indexOf(Math.max(...held))];
      });
      const calm = calms[healthy.indexOf(node)];
      const before = await lookUntil(node, 'gramme_hints_held', (hints) => hints > 1000, write(1000));
      await lookUntil(node, 'gramme_hints_held', (hints) => hints > sumOf(before, 'gramme_hints_held'), write(200));
      const busy = await lookUntil(node, 'gramme_background_share', (share) => share <= 0.2, write(50));
      return { calm, troubled: [before, busy], growing: /hints_held/ };
    },
  },
  {
    what: 'a disk is 85 % full',
    fires: ['GrammeDiskGettingFull'],
    silent: ['GrammeDiskAboutToBeFull', 'GrammeDiskRefusesWrites'],
    skip: noSmallDisk,
    async cause(t) {
      const disk = smallDisk(t, 32);
      const node = await embed(t, join(disk, 'data'));
      const calm = await lookUntil(node, 'gramme_disk_used_ratio', (used) => used > 0);
      await eventually(() => assert.ok(existsSync(join(disk, 'data', 'reserve')), 'there is no reserve'));
      fillTo(disk, 0.85);
      return { calm, troubled: [await lookUntil(node, 'gramme_disk_used_ratio', (used) => used > 0.8)] };
    },
  },
  {
    what: 'the disk of a single server is full',
    fires: ['GrammeDiskAboutToBeFull', 'GrammeDiskRefusesWrites', 'GrammeWritesFail'],
    skip: noSmallDisk,
    async cause(t) {
      const disk = smallDisk(t, 32);
      const node = await embed(t, join(disk, 'data'));
      const calm = await lookUntil(node, 'gramme_disk_used_ratio', (used) => used > 0);
      let round = 0;
      const refused = () => assert.rejects(node.call('SET', `k${round++}`, 'v'.repeat(500_000)), /MISCONF/);
      fillTo(disk, 1);
      await eventually(refused);
      await lookUntil(node, 'gramme_disk_used_ratio', (used) => used > 0.8);
      return { calm, troubled: await eventually(() => around(node, refused)), growing: COUNTERS };
    },
  },
  {
    what: 'the only copy of a key is damaged',
    fires: ['GrammeDamage'],
    silent: ['GrammeKeysHealed'],
    async cause(t) {
      const directory = temporaryDirectory(t);
      const sound = await embed(t, directory);
      await sound.call('SET', 'k', 'precious');
      await sound.call('DEBUG', 'RELOAD');
      const calm = await look(sound);
      await sound.terminate();
      spoil(directory, 'precious');
      const node = await embed(t, directory);
      return { calm, troubled: [await lookUntil(node, 'gramme_keys_damaged', (keys) => keys > 0)] };
    },
  },
  {
    what: 'a damaged key is replaced from a replica',
    fires: ['GrammeKeysHealed'],
    silent: ['GrammeDamage'],
    async cause(t) {
      const ports = [await nodePort(), await nodePort()];
      const directories = ports.map(() => temporaryDirectory(t));
      const start = (i: number) => embed(t, directories[i], memberOf(ports, i));
      const nodes = await Promise.all([start(0), start(1)]);
      await formed(nodes);
      await nodes[0].call('SET', 'k', 'precious');
      await nodes[0].call('DEBUG', 'RELOAD');
      const calm = await look(nodes[0]);
      await nodes[0].terminate();
      spoil(directories[0], 'precious');
      return { calm, troubled: [await lookUntil(await start(0), 'gramme_keys_healed_total', (keys) => keys > 0)] };
    },
  },
  {
    what: 'another site is down',
    fires: ['GrammeSiteUnreachable', 'GrammeSiteBehind'],
    async cause(t) {
      const ports = [await nodePort(), await nodePort()];
      const start = (i: number) => embed(t, temporaryDirectory(t), siteOf(ports, i));
      const [node, other] = await Promise.all([start(0), start(1)]);
      const expect = (field: string) =>
        eventually(async () => assert.equal((await node.info('dynamo')).get(field), '1'));
      await expect('sites_in_step');
      const calm = await look(node);
      await other.terminate();
      await node.call('SET', 'k', 'v');
      await expect('sites_unreachable');
      return { calm, troubled: await around(node, () => sleep(200)), growing: /site_lag/ };
    },
  },
  {
    what: 'a key is written after each of many restarts',
    fires: ['GrammeLargeContexts'],
    async cause(t) {
      const directory = temporaryDirectory(t);
      // A node keeps a key's history only if another node may have the key. This one waits for a second site.
      const directives = siteOf([await nodePort(), await nodePort()], 0);
      let node = await embed(t, directory, directives);
      const calm = await look(node);
      for (let i = 0; i < 11; i++) {
        await node.call('SET', 'k', i);
        await node.terminate();
        node = await (i < 10 ? embedOn : embed)(t, directory, directives);
      }
      return { calm, troubled: await around(node, () => node.call('SET', 'k', 'v')), growing: COUNTERS };
    },
  },
  {
    what: 'a program writes with DSET and no context',
    fires: ['GrammeManySiblings'],
    async cause() {
      const { node } = await single();
      const calm = await look(node);
      for (let i = 0; i < 10; i++) await node.call('DSET', 'cart', i);
      return { calm, troubled: await around(node, () => node.call('GET', 'cart')), growing: COUNTERS };
    },
  },
  {
    what: 'scripts keep the main thread running',
    fires: ['GrammeBusy'],
    async cause() {
      const { node } = await single();
      const calm = await lookUntil(node, 'gramme_main_thread_busy_ratio', (share) => share < 0.8);
      let isOver = false;
      const spin = async () => {
        while (!isOver) await node.call('EVAL', 'local from = os.clock() while os.clock() - from < 0.1 do end', 0);
      };
      // Further scripts wait in the socket while one runs, so the thread has no pause.
      const spinning = Promise.all([spin(), spin(), spin()]);
      try {
        return { calm, troubled: [await lookUntil(node, 'gramme_main_thread_busy_ratio', (share) => share > 0.8)] };
      } finally {
        isOver = true;
        await spinning;
      }
    },
  },
  {
    what: 'commands block a node',
    fires: ['GrammeSlow', 'GrammeStalls'],
    async cause() {
      const { node } = await single();
      const calm = await look(node);
      const script = "redis.call('SET', 'k', 'v') local from = os.clock() while os.clock() - from < 0.3 do end";
      // On a slow machine, the scrapes may take so much longer than the script that the node is hardly blocked.
      const troubled = await eventually(async () => {
        const [before, after] = await around(node, () => node.call('EVAL', script, 0));
        assert.ok(after.at - before.at < 2500, 'the scrapes were slow');
        return [before, after];
      });
      return { calm, troubled, growing: COUNTERS };
    },
  },
  {
    what: 'a single server is told to wait for the disk of a replica',
    fires: ['GrammeWeakGuard'],
    async cause() {
      const { node } = await single();
      const [calm, seen] = await around(node, () => node.call('CONFIG', 'SET', 'durable-writes', 1));
      return { calm, troubled: [seen] };
    },
  },
  {
    what: 'a clock jumps by an hour',
    fires: ['GrammeClockWrong'],
    async cause() {
      const { node, clock } = await single();
      const calm = await look(node);
      writeFileSync(clock, '3600000');
      return { calm, troubled: [await lookUntil(node, 'gramme_clock_trouble', (trouble) => trouble === 1)] };
    },
  },
  {
    what: 'a node is killed and started three times, and then stays down',
    fires: ['GrammeKeepsRestarting', 'GrammeNodeDown'],
    async cause() {
      const { node } = await single();
      const scrapes = [await look(node)];
      for (let i = 0; i < 3; i++) {
        // The start time is given in whole seconds.
        await sleep(1100);
        await node.restart();
        scrapes.push(await look(node));
      }
      await node.kill();
      return { calm: scrapes[0], troubled: [...scrapes.slice(1), await look(node)] };
    },
  },
  {
    what: 'a proxy refuses a client, loses its only node during a blocking pop, and ends',
    fires: ['GrammeProxyDropsClients', 'GrammeProxyWritesInDoubt', 'GrammeProxyHasNoNode', 'GrammeProxyDown'],
    silent: ['GrammeNodeDown'],
    async cause(t) {
      const node = await startNode(t, { mode: 'process' });
      const proxy = await startProxy(t, [node], ['--max-clients', '1', '--wait-ms', '1000']);
      const lookAtProxy = () => scrape(proxy.pages, 'gramme-proxy');
      const reaches = (metric: string, value: number) =>
        eventually(async () => assert.equal(await proxy.metric(metric), value, metric));
      await reaches('ready', 1);
      const calm = await lookAtProxy();
      const popped = (await proxy.connect()).send(['BLPOP', 'jobs', '0']);
      await eventually(async () => assert.equal((await node.info('clients')).get('blocked_clients'), '1'));
      await proxy.socket();
      await reaches('dropped_clients_total{reason="clients"}', 1);
      await node.kill();
      assert.match(await popped, /INDOUBT/);
      await reaches('ready', 0);
      const alone = await lookAtProxy();
      await proxy.child.kill();
      return { calm, troubled: [alone, alone, alone, await lookAtProxy()] };
    },
  },
];

longTest('every alert has a trouble that makes it fire', () => {
  // The alerts on certificates have a test of their own, which needs openssl.
  const shipped = RULES.map(({ alert }) => alert).filter((name) => !name.includes('Certificate'));
  assert.deepEqual([...new Set(TROUBLES.flatMap(({ fires }) => fires))].sort(), shipped.sort());
});

for (const { what, fires, silent, skip = false, cause } of TROUBLES)
  longTest(`${fires.join(', ')}: ${what}`, { skip: needs('promtool') || skip }, async (t) => {
    await assertAlerts(t, await cause(t), fires, silent);
  });
