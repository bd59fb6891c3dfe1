// @isolation shared
/** The harness itself: waits fail with what explains them, and nothing outlives its scope. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { cases, scaledTest, test } from '../../src/sim/effort.ts';
import { Child } from './child.ts';
import { ManualScope } from './scope.ts';
import { launchNode, startNode, startNodes } from './start.ts';
import { arrival, eventually } from './waiting.ts';

test('eventually resolves with the first result of a check that does not throw', async () => {
  let attempts = 0;
  const result = await eventually(() => {
    assert.ok(++attempts >= 3);
    return attempts;
  });
  assert.equal(result, 3);
});

test("a wait that times out reports the last error and the servers' logs", async (t) => {
  await startNode(t);
  const fails = () => assert.fail('not yet');
  await assert.rejects(eventually(fails, 20), /after 20 ms: not yet\n.*log of the embedded nodes\n.*Ready to accept/s);
  await assert.rejects(arrival('a message', new Promise(() => {}), 20), /for a message\n.*Ready to accept/s);
  const hangs = () => new Promise(() => {});
  await assert.rejects(eventually(hangs, 20), /the check has not returned/);
});

test('eventually refuses a condition that asserts nothing', async () => {
  await assert.rejects(
    eventually(() => false),
    /must assert/,
  );
});

test('a text is found though it was printed before the test asked, and a missing one fails at once', async (t) => {
  const child = new Child(t, ['echo', 'hello']);
  assert.deepEqual(await child.exited(), { code: 0, output: 'hello\n' });
  await child.printed('hello');
  await assert.rejects(child.printed('something else'), /has ended without printing something else:\nhello/);
});

test('a process and its directory end with their scope', async () => {
  const scope = new ManualScope();
  const node = await launchNode(scope);
  await scope.end();
  assert.throws(() => process.kill(node.child.pid, 0), /ESRCH/);
  assert.ok(!existsSync(node.directory));
});

for (const mode of cases<'embedded' | 'process'>(['embedded'], ['process'])) {
  scaledTest(`a cluster settles after each fault, and recovers from all of them: ${mode}`, async (t) => {
    const cluster = await startNodes(t, { count: 3, mode });
    const [a, b, c] = cluster.nodes;
    const peersAlive = async () => (await a.info('cluster')).get('peers_alive');
    await c.kill();
    await cluster.settled();
    assert.equal(await peersAlive(), '1');
    await cluster.cut([a], [b]);
    await cluster.settled();
    assert.equal(await peersAlive(), '0');
    await a.call('SET', 'k', 'x');
    await cluster.recover();
    await cluster.converged();
    for (const node of cluster.nodes)
      assert.deepEqual(((await node.call('DYNAMO', 'PEEK', 'k')) as unknown[])[1], ['x']);
  });

  scaledTest(`linked sites settle: ${mode}`, async (t) => {
    const sites = await startNodes(t, { count: 1, sites: ['east', 'west'], mode });
    await sites.site('east')[0].call('SET', 'k', 'x');
    await eventually(async () => assert.equal(await sites.site('west')[0].call('GET', 'k'), 'x'));
  });
}
