// @isolation shared
/** Real nodes under heavy but ordinary work. `src/sim/scenarios/links/busy-nodes.test.ts` has the exact timing. */
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import type { Directives } from '../../src/index.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const WORK = "local x = 0 for i = 1, tonumber(ARGV[1]) do x = x + i % 7 end return redis.call('incr', KEYS[1])";
/** This many steps take about a millisecond on a fast machine. The whole pipeline fits into one read of a socket. */
const SHORT_STEPS = 100_000;
const SCRIPTS = 150;
/**
 * A read that asks the forwarding node waits behind that node's pipeline until it is hedged. After a stall that may take
 * a second, so a forwarded pipeline must last longer.
 */
const FORWARDED_SCRIPTS = 600;

/** Sends a pipeline of short scripts to one node, and returns which counts a client of another sees meanwhile. */
async function countsSeen(sender: TestNode, reader: TestNode, scripts = SCRIPTS): Promise<number[]> {
  const [writer, watcher] = [await sender.connect(), await reader.connect()];
  const sha = String(await writer.script('LOAD', WORK));
  const pipeline = writer.pipeline();
  for (let i = 0; i < scripts; i++) pipeline.evalsha(sha, 1, 'count', SHORT_STEPS);
  const replies = pipeline.exec();
  const seen = [0];
  while (seen.at(-1)! < scripts) seen.push(Number(await watcher.get('count')));
  assert.deepEqual(
    await replies,
    Array.from({ length: scripts }, (_, i) => [null, i + 1]),
  );
  return [...new Set(seen)].filter((count) => count > 0 && count < scripts);
}

test('other clients are served in the middle of a long pipeline', async (t) => {
  const node = await startNode(t);
  assert.notDeepEqual(await countsSeen(node, node), []);
});

test('a short pipeline runs to its end if its client disconnects at once', async (t) => {
  const node = await startNode(t);
  const sha = await node.call('SCRIPT', 'LOAD', WORK);
  const socket = connect(node.port, '127.0.0.1');
  socket.write(`EVALSHA ${sha} 1 count ${SHORT_STEPS}\r\n`.repeat(SCRIPTS), () => socket.destroy());
  await eventually(async () => assert.equal(await node.call('GET', 'count'), String(SCRIPTS)));
  await eventually(async () => assert.match(String(await node.call('INFO', 'clients')), /connected_clients:1\r/));
});

longTest('a node serves its clients in the middle of a long pipeline that a peer has forwarded', async (t) => {
  const { nodes } = await startNodes(t, { count: 3, directives: { 'cluster-coordinators': 'one' } });
  for (const sender of nodes) {
    await sender.call('DEL', 'count');
    const reader = nodes.find((node) => node !== sender)!;
    assert.notDeepEqual(await countsSeen(sender, reader, FORWARDED_SCRIPTS), []);
  }
});

for (const [key, hasTls] of [
  ['jobs:cleaned', false],
  ['plain', true],
] as const)
  longTest(
    `${key}: a script that blocks its node for a second gets its reply${hasTls ? ', with TLS on the bus' : ''}`,
    { skip: hasTls && noOpenssl },
    async (t) => {
      const directives: Directives = { 'linearizable-keys': 'jobs jobs:', 'busy-reply-threshold': 60_000 };
      if (hasTls) {
        const certificates = new Certificates(temporaryDirectory(t));
        certificates.make('node', 'localhost');
        const [ca, cert, key] = ['ca.crt', 'node.crt', 'node.key'].map((name) => certificates.file(name));
        const tls = { 'tls-cert-file': cert, 'tls-key-file': key, 'tls-ca-cert-file': ca, 'tls-cluster': true };
        Object.assign(directives, tls);
      }
      const { nodes } = await startNodes(t, { count: 3, mode: 'process', directives });
      let [runs, steps] = [0, 8e6];
      // Of two nodes at least one forwards the script.
      for (const node of nodes.slice(0, 2))
        for (let ms = 0; ms < 1000; steps *= Math.min(4, 1400 / ms)) {
          const began = performance.now();
          assert.equal(await node.call('EVAL', WORK, 1, key, Math.round(steps)), ++runs);
          ms = performance.now() - began;
        }
      assert.equal(await nodes[2].call('GET', key), String(runs));
    },
  );
