// @isolation shared
/** Follows "Change the number of copies" in docs/MEMBERS.md on real processes, up and then down, while clients work. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { longTest } from '../../src/sim/effort.ts';
import { ProcessCluster } from '../harness/cluster.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { busAddressOf, type ProcessNode } from '../harness/node.ts';
import { GRAMME, launchNode, nodePort } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually, reasonOf, sleep } from '../harness/waiting.ts';

const KEYS = Array.from({ length: 100 }, (_, i) => `${i % 4 === 0 ? 'job' : 'key'}:${i}`);
/** Half of the counters belong to the group. */
const COUNTERS = ['job:a', 'job:b', 'a', 'b'];
/** The pause between two commands of the load, in ms. */
const PACE_MS = 40;

/** Counts and reads at all nodes in turn, and notes every reply that a single server would not have given. */
class Load {
  readonly wrong: string[] = [];
  readonly counts = COUNTERS.map(() => 0);
  private readonly nodes: readonly ProcessNode[];
  private isOver = false;
  private readonly running: Promise<void>;

  constructor(nodes: readonly ProcessNode[]) {
    this.nodes = nodes;
    this.running = this.run();
  }

  stop(): Promise<void> {
    this.isOver = true;
    return this.running;
  }

  private async run(): Promise<void> {
    for (let i = 0; !this.isOver; i++) {
      await this.sendRound(i);
      await sleep(PACE_MS);
    }
  }

  private async sendRound(i: number): Promise<void> {
    const node = this.nodes[Math.floor(i / COUNTERS.length) % this.nodes.length];
    const expect = async (wanted: unknown, command: string, key: string) => {
      const reply = await node.call(command, key).catch(reasonOf);
      if (reply !== wanted) this.wrong.push(`${command} ${key} at ${node.name} gave ${reply}, not ${wanted}`);
    };
    await expect(++this.counts[i % COUNTERS.length], 'INCR', COUNTERS[i % COUNTERS.length]);
    await expect(KEYS[i % KEYS.length], 'GET', KEYS[i % KEYS.length]);
  }
}

/** Returns, for each key, the number of nodes whose own copy has the key's value. */
async function copiesOf(cluster: ProcessCluster): Promise<number[]> {
  const count = async (key: string) =>
    ((await cluster.callAll('DYNAMO', 'PEEK', key)) as [string, string[]][]).filter(([, [v]]) => v === key).length;
  return Promise.all(KEYS.map(count));
}

/** Starts three nodes that have one copy of each key, and a configuration file each. */
async function startThree(t: TestContext): Promise<{ cluster: ProcessCluster; fileOf: Map<ProcessNode, string> }> {
  const ports = [await nodePort(), await nodePort(), await nodePort()];
  const lines = [
    ...[`cluster-seeds ${ports.map(busAddressOf).join(' ')}`, 'cluster-auto-join yes', 'cluster-secret tests'],
    ...['cluster-partitions 16', 'cluster-n 1', 'linearizable-keys jobs job:'],
  ];
  const fileOf = new Map<ProcessNode, string>();
  for (const port of ports) {
    const file = join(temporaryDirectory(t), 'gramme.conf');
    writeFileSync(file, `${lines.join('\n')}\n`);
    fileOf.set(await launchNode(t, { port, command: [...GRAMME, file] }), file);
  }
  const nodes = await Promise.all([...fileOf.keys()].map((node) => node.ready()));
  const cluster = new ProcessCluster(
    nodes,
    async () => {},
    () => assert.fail('no node is added'),
  );
  await cluster.settled();
  return { cluster, fileOf };
}

longTest('three nodes go from one copy to three, and then to two', async (t) => {
  const { cluster, fileOf } = await startThree(t);
  const [first] = cluster.nodes;
  await Promise.all(KEYS.map((key) => first.call('SET', key, key)));
  const load = new Load(cluster.nodes);
  t.after(() => load.stop());

  const check = async () => {
    const { code, out } = await runHere('status', '--check', ...first.at);
    assert.equal(code, 0, out);
    return out;
  };
  const setAt = async (node: ProcessNode, n: number) => {
    await node.call('CONFIG', 'SET', 'cluster-n', n);
    await node.call('CONFIG', 'REWRITE');
    assert.match(readFileSync(fileOf.get(node)!, 'utf8'), new RegExp(`^cluster-n ${n}$`, 'm'));
  };
  const changeTo = async (n: number, former: number) => {
    for (const node of cluster.nodes.slice(1)) await setAt(node, n);
    assert.match(await eventually(check), new RegExp(`N = ${former},[\\s\\S]*warning +cluster-n differs`));
    await setAt(first, n);
    const out = await eventually(async () => {
      await sleep(250);
      return check();
    });
    assert.match(out, new RegExp(`N = ${n},`));
    assert.equal(out.match(/^jobs +serving.*/m)![0].split(', ').length, n, out);
    // After N is lowered, surplus copies may still be there.
    assert.ok(Math.min(...(await copiesOf(cluster))) >= n, 'a key has too few copies');
  };

  await eventually(check);
  await changeTo(3, 1);
  await changeTo(2, 3);
  await load.stop();

  assert.deepEqual(load.wrong, []);
  await eventually(async () => {
    for (const node of cluster.nodes) assert.equal((await node.info('dynamo')).get('partitions_stray'), '0');
  });
  assert.deepEqual(new Set(await copiesOf(cluster)), new Set([2]));
  for (const [i, counter] of COUNTERS.entries())
    assert.deepEqual(new Set(await cluster.callAll('GET', counter)), new Set([String(load.counts[i])]));
});
