// @isolation shared
/** The pages of the metrics port: the metrics for Prometheus, and the ring for a browser. */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { longTest, test } from '../../src/sim/effort.ts';
import type { ProcessNode } from '../harness/node.ts';
import { freePort } from '../harness/ports.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

/** The value of a metric without labels. */
function sample(page: string, name: string): number {
  const line = page.split('\n').find((l) => l.startsWith(`${name} `));
  assert.ok(line !== undefined, `${name} is not on the page`);
  return Number(line.slice(name.length + 1));
}

/** The field of `INFO dynamo` that counts the same as a metric. */
const FIELDS_OF_METRICS = {
  gramme_writes_total: 'events',
  gramme_commands_forwarded_total: 'commands_forwarded',
  gramme_commands_answered_by_writes_total: 'commands_answered_by_writes',
  gramme_reads_with_read_lease_total: 'reads_with_read_lease',
  gramme_reads_without_read_lease_total: 'reads_without_read_lease',
  gramme_commands_retried_total: 'commands_retried',
};

const read = async (url: string) => (await fetch(url)).text();

longTest('used_memory includes memory outside of the JavaScript heap', async (t) => {
  const server = await startNode(t, { mode: 'process' });
  const redis = await server.connect();
  const used = async () => Number(/used_memory:(\d+)/.exec(await redis.info('memory'))?.[1]);
  const [keys, bytes, batch] = [60_000, 1000, 10_000];
  const before = await used();
  const value = 'v'.repeat(bytes);
  for (let i = 0; i < keys; i += batch) {
    const pipeline = redis.pipeline();
    for (let k = 0; k < batch; k++) pipeline.set(`p${i + k}`, value);
    await pipeline.exec();
  }
  const after = await used();
  assert.ok(after - before > keys * bytes, `${after - before} bytes for ${keys} values of ${bytes}`);
  assert.ok(Number(await redis.call('MEMORY', 'USAGE', 'p1')) > bytes);
});

/** The content of `/ring.json`. */
interface RingJson {
  node: string;
  layout: number;
  partitions: number;
  n: number;
  moving: number;
  imbalance: number;
  members: number;
  nodes: {
    id: string;
    address: string;
    zone: string;
    weight: number;
    member: boolean;
    state: string;
    share: number;
    partitions: number;
    hints: number;
    fetching: number;
  }[];
  owners: number[];
  plan: { from: number; to: number; nodes: { id: string; change: string }[] } | null;
}

const ringOf = async (url: string) => (await (await fetch(`${url}/ring.json`)).json()) as RingJson;

/** Checks that a page's content security policy allows its own style and script, and nothing else. */
function checkPolicy(policy: string, html: string): void {
  assert.match(policy, /^default-src 'none'; /);
  assert.ok(!policy.includes('unsafe'));
  for (const tag of ['style', 'script']) {
    const blocks = [...html.matchAll(new RegExp(`<${tag}>([\\s\\S]*?)</${tag}>`, 'g'))];
    assert.equal(blocks.length, 1, tag);
    const digest = hash('sha256', blocks[0][1], 'base64');
    assert.ok(policy.includes(`${tag}-src 'sha256-${digest}'`), tag);
  }
  assert.ok(!/ (style|on[a-z]+)=/.test(html), 'what the policy would forbid');
}

test('one node: /metrics counts the commands of clients, the page shows the node, and nothing else is served', async (t) => {
  const port = await freePort();
  const server = await startNode(t, { directives: { 'metrics-port': port, 'cluster-zone': '<b>here</b>' } });
  const redis = await server.connect();
  const url = `http://127.0.0.1:${port}`;
  const before = await read(`${url}/metrics`);
  for (let i = 0; i < 10; i++) await redis.set(`k${i}`, 'v');
  const response = await fetch(`${url}/metrics`);
  const page = await response.text();
  assert.match(response.headers.get('content-type') ?? '', /^text\/plain/);
  assert.equal(sample(page, 'gramme_keys'), 10);
  assert.equal(sample(page, 'gramme_writes_total') - sample(before, 'gramme_writes_total'), 10);
  assert.equal(sample(page, 'gramme_connected_clients'), 1);
  assert.ok(sample(page, 'process_resident_memory_bytes') > 0);

  // how many reads have seen divergent versions (paper 6.3)
  for (const v of ['a', 'b', 'c']) await redis.call('DSET', 'd', v);
  await redis.call('DGET', 'd');
  await redis.get('d');
  await redis.mget('d', 'k1', 'd');
  const versions = await read(`${url}/metrics`);
  assert.equal(sample(versions, 'gramme_reads_with_3_siblings_total'), 4);
  assert.equal(sample(versions, 'gramme_reads_with_2_siblings_total'), 0);
  assert.match(await redis.info('dynamo'), /reads_with_1_sibling:1\r\n[\s\S]*reads_with_3_siblings:4\r\n/);
  await redis.call('CONFIG', 'RESETSTAT');
  assert.equal(sample(await read(`${url}/metrics`), 'gramme_reads_with_3_siblings_total'), 0);

  const shown = await fetch(url);
  const html = await shown.text();
  assert.equal(shown.status, 200);
  assert.equal(shown.headers.get('content-type'), 'text/html; charset=utf-8');
  assert.equal(shown.headers.get('cache-control'), 'no-store');
  assert.equal(shown.headers.get('x-content-type-options'), 'nosniff');
  checkPolicy(shown.headers.get('content-security-policy') ?? '', html);
  const ring = await ringOf(url);
  assert.ok(html.includes(ring.node) && html.includes(`127.0.0.1:${server.port}`));
  assert.ok(html.includes('&lt;b&gt;here&lt;/b&gt;') && !html.includes('<b>here'));
  assert.equal(ring.members, 1);
  assert.equal(ring.plan, null);
  assert.deepEqual(
    ring.nodes.map((x) => [x.id, x.address, x.zone, x.state, x.share, x.hints]),
    [[ring.node, `127.0.0.1:${server.port}`, '<b>here</b>', 'self', 100, 0]],
  );
  assert.deepEqual(new Set(ring.owners), new Set([0]));
  assert.equal(ring.owners.length, ring.partitions);

  for (const path of ['/', '/ring.json', '/metrics']) {
    const head = await fetch(`${url}${path}`, { method: 'HEAD' });
    assert.equal(head.status, 200);
    assert.ok(Number(head.headers.get('content-length')) > 0);
    assert.equal(await head.text(), '');
    for (const method of ['POST', 'PUT', 'DELETE', 'PATCH', 'OPTIONS']) {
      const refused = await fetch(`${url}${path}`, { method });
      assert.equal(refused.status, 405, `${method} ${path}`);
      assert.equal(refused.headers.get('allow'), 'GET, HEAD');
    }
  }
  assert.equal((await fetch(`${url}/?refresh=1`)).status, 200);
  for (const path of ['/metrics/', '/ring', '/favicon.ico', '/%2e%2e/etc/passwd', '/__proto__'])
    assert.equal((await fetch(`${url}${path}`)).status, 404, path);
});

longTest(
  'three nodes: /metrics of each counts its own work, and the page shows the ring as that node sees it',
  async (t) => {
    const zone = `"<i>&'`;
    const cluster = await startNodes(t, {
      count: 3,
      mode: 'process',
      metrics: true,
      directives: { 'cluster-partitions': 64, 'cluster-zone': zone },
    });
    // The first node must forward its commands, so it is not the lead.
    const second = await cluster.preferredLead();
    const [first, third] = cluster.nodes.filter((node) => node !== second);
    const calm = () =>
      eventually(async () => {
        const rings = await Promise.all(cluster.nodes.map((m) => ringOf(m.pages)));
        assert.ok(
          rings.every((r) => r.moving === 0 && r.nodes.every((x) => x.state === 'self' || x.state === 'alive')),
        );
      });
    const scrape = () => Promise.all(cluster.nodes.map((m) => read(`${m.pages}/metrics`)));
    await calm();
    for (const page of await scrape()) {
      assert.equal(sample(page, 'gramme_members'), 3);
      assert.equal(sample(page, 'gramme_peers_alive'), 2);
      assert.equal(sample(page, 'gramme_peers_down'), 0);
      assert.equal(sample(page, 'gramme_partitions_moving'), 0);
    }
    const before = await scrape();
    for (let i = 0; i < 60; i++) await first.call('SET', `k${i}`, 'v'.repeat(100));
    // A write waits for two copies, and the third may come later.
    await cluster.settled();
    // A node that the machine stalls has commands sent again, so the counts depend on the machine. The page must show
    // those of `INFO`, and `src/sim/scenarios/forwarding/forwarding-counts.test.ts` asserts their exact values.
    for (const [i, node] of cluster.nodes.entries()) {
      const earlier = await node.info('dynamo');
      const page = await read(`${node.pages}/metrics`);
      const later = await node.info('dynamo');
      for (const [metric, field] of Object.entries(FIELDS_OF_METRICS)) {
        const [least, shown, most] = [Number(earlier.get(field)), sample(page, metric), Number(later.get(field))];
        assert.ok(least <= shown && shown <= most, `${metric} is ${shown}, and ${field} went from ${least} to ${most}`);
      }
      const grown = (name: string) => sample(page, name) - sample(before[i], name);
      assert.ok(grown('gramme_writes_total') >= 60, "others' writes are counted too");
      assert.ok(grown('gramme_bus_bytes_in_total') > 6000, 'each has a copy of each key');
      assert.ok(grown('gramme_bus_bytes_out_total') > 0);
      assert.equal(sample(page, 'gramme_writes_failed_total'), 0);
      if (node === first) assert.ok(grown('gramme_commands_forwarded_total') > 0);
    }

    // A write that must be on disk first is answered by the coordinator.
    const rode = async () => sample(await read(`${first.pages}/metrics`), 'gramme_commands_answered_by_writes_total');
    const policy = (to: string, ...members: ProcessNode[]) =>
      Promise.all(members.map((m) => m.call('CONFIG', 'SET', 'appendfsync', to)));
    // The setting applies after it has reached the files.
    const noneRides = (prefix: string) =>
      eventually(async () => {
        const earlier = await rode();
        for (let i = 0; i < 20; i++) await first.call('SET', `${prefix}${i}`, 'v');
        assert.equal(await rode(), earlier);
      });
    await policy('always', first);
    await noneRides('d');
    await policy('everysec', first);
    await eventually(async () => {
      const earlier = await rode();
      for (let i = 0; i < 20; i++) await first.call('SET', `d${i}`, 'v');
      assert.ok((await rode()) > earlier);
    });
    await policy('always', second, third);
    await noneRides('e');

    await calm();
    const ids = cluster.nodes.map((m) => m.id.slice(0, 8)).sort();
    for (const m of cluster.nodes) {
      const ring = await ringOf(m.pages);
      assert.equal(ring.node, m.id.slice(0, 8));
      assert.deepEqual(ring.nodes.map((x) => x.id).sort(), ids);
      assert.deepEqual([ring.members, ring.partitions, ring.n, ring.moving, ring.imbalance], [3, 64, 3, 0, 0]);
      for (const x of ring.nodes) {
        assert.equal(x.state, x.id === ring.node ? 'self' : 'alive');
        assert.deepEqual([x.zone, x.weight, x.share, x.member], [zone, 1, 33.33, true]);
        const i = ring.nodes.indexOf(x);
        assert.equal(ring.owners.filter((o) => o === i).length, x.partitions);
      }
      assert.equal(ring.owners.length, 64);
      const html = await read(m.pages);
      for (const other of cluster.nodes) assert.ok(html.includes(`127.0.0.1:${other.port}`));
      assert.ok(html.includes('&quot;&lt;i&gt;&amp;&#39;') && !html.includes('<i>'));
    }

    // the others see that a node has stopped, and count what it misses
    await third.kill();
    await cluster.settled();
    const sees = async (m: ProcessNode, id: string) =>
      (await ringOf(m.pages)).nodes.find((x) => x.id === id.slice(0, 8))!;
    await eventually(async () => assert.equal((await sees(first, third.id)).state, 'down'));
    for (let i = 0; i < 20; i++) await first.call('SET', `h${i}`, 'v');
    await eventually(async () => {
      const kept = await Promise.all([first, second].map((m) => sees(m, third.id)));
      assert.ok(kept.reduce((n, x) => n + x.hints, 0) >= 20, 'hints for it are shown');
    });
    const page = await read(`${first.pages}/metrics`);
    assert.deepEqual(
      ['gramme_peers_alive', 'gramme_peers_down', 'gramme_members'].map((name) => sample(page, name)),
      [1, 1, 3],
    );
    // The coordinator of a write keeps its hint, and the lead may be either node.
    const pages = [page, await read(`${second.pages}/metrics`)];
    assert.ok(pages.reduce((n, x) => n + sample(x, 'gramme_hints_held'), 0) >= 20);

    // a plan is shown at the node that made it, until it is committed
    await first.call('DYNAMO', 'PLAN', 'REMOVE', third.id);
    const { plan, layout } = await ringOf(first.pages);
    assert.deepEqual([plan?.from, plan?.to], [layout, layout + 1]);
    assert.equal(plan?.nodes.find((x) => x.id === third.id.slice(0, 8))?.change, 'leaves');
    assert.match(await read(first.pages), /Planned/);
    assert.equal((await ringOf(second.pages)).plan, null);
    // a plan that changes nothing replaces it
    assert.equal(await first.call('DYNAMO', 'PLAN'), null);
    assert.equal((await ringOf(first.pages)).plan, null);
    await assert.rejects(first.call('DYNAMO', 'COMMIT'), /nothing is planned/);
    await first.call('DYNAMO', 'PLAN', 'REMOVE', third.id);
    await first.call('DYNAMO', 'COMMIT');
    assert.equal((await ringOf(first.pages)).plan, null);
    await eventually(async () => assert.equal((await ringOf(second.pages)).members, 2));
    assert.equal(await first.terminate(), 0, 'it stops though its pages were open');
  },
);
