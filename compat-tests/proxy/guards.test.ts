// @isolation shared
/** The limits of `gramme proxy`, and the flow of bytes between a program and its node. */
import assert from 'node:assert/strict';
import { networkInterfaces } from 'node:os';
import { longTest } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { CLOSED, encodeCommand } from '../harness/raw-connection.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { type RunningProxy, startProxy } from './proxy.ts';

const MB = 2 ** 20;
const dropped = (proxy: RunningProxy, reason: string) => proxy.metric(`dropped_clients_total{reason="${reason}"}`);

longTest(
  'a pipeline runs if its program reads late or never, and bad input ends only its own connection',
  async (t) => {
    const node = await startNode(t);
    const proxy = await startProxy(t, [node], ['--max-pending-bytes', '1mb']);
    const [good, bad] = [await proxy.connect(), await proxy.connect()];
    bad.write(Buffer.from('*1\r\n$x\r\n'));
    assert.match(await bad.next(), /^-ERR Protocol error/);
    assert.equal(await bad.next(), CLOSED);

    const hasty = await proxy.socket();
    hasty.end('INCR n\r\n'.repeat(1000), () => hasty.destroy());
    await eventually(async () => assert.equal(await good.send(['GET', 'n']), '$4\r\n1000\r\n'));

    const late = await proxy.socket();
    const text = 'x'.repeat(100_000);
    await new Promise((resolve) =>
      late.end(Buffer.concat(Array(400).fill(encodeCommand(['ECHO', text]))), () => resolve(0)),
    );
    let bytes = 0;
    for await (const chunk of late) bytes += chunk.length;
    assert.equal(bytes, 400 * `$${text.length}\r\n${text}\r\n`.length);
  },
);

longTest('the proxy limits strangers, the memory of all clients, and their number', async (t) => {
  const node = await startNode(t, { directives: { requirepass: 'secret' } });
  const proxy = await startProxy(t, [node], ['--max-memory-bytes', '8mb', '--max-clients', '3']);
  const [small, large, stranger] = [await proxy.connect(), await proxy.connect(), await proxy.connect()];
  assert.equal(await (await proxy.connect()).next(), '-ERR max number of clients reached\r\n');
  assert.match(await stranger.send(['CLUSTER', 'INFO']), /^-NOAUTH/);
  assert.match(await stranger.send(['SET', 'k', 'x'.repeat(MB)]), /^-ERR Protocol error: unauthenticated/);

  for (const client of [small, large]) assert.equal(await client.send(['AUTH', 'secret']), '+OK\r\n');
  assert.equal(await large.send(['SET', 'k', 'x'.repeat(10 * MB)]), CLOSED);
  assert.equal(await dropped(proxy, 'memory'), 1);
  assert.equal(await small.send(['EXISTS', 'k']), ':0\r\n');

  await eventually(async () => assert.equal(await proxy.metric('clients'), 1));
  // The error for an unknown command quotes its arguments, and so fills the socket's buffers soon.
  (await proxy.socket()).write(`nothing ${'x'.repeat(128)}\r\n`.repeat(60_000));
  await eventually(async () => assert.equal(await dropped(proxy, 'stranger'), 1));
});

const ownAddress = Object.values(networkInterfaces())
  .flat()
  .find((entry) => entry?.family === 'IPv4' && !entry.internal)?.address;

longTest(
  'a client from beyond loopback needs a real login',
  { skip: needs('a network interface', ownAddress !== undefined) },
  async (t) => {
    const node = await startNode(t);
    await node.call('ACL', 'SETUSER', 'app', 'on', '>secret', '+@all');
    const client = await (await startProxy(t, [node], ['--bind', ownAddress!])).connect(ownAddress);
    assert.match(await client.send(['PING']), /^-DENIED/);
    await client.send(['AUTH', 'default', 'anything']);
    assert.match(await client.send(['PING']), /^-DENIED/);
    assert.equal(await client.send(['AUTH', 'app', 'secret']), '+OK\r\n');
    assert.equal(await client.send(['PING']), '+PONG\r\n');
    for (const login of ['AUTH default x', 'AUTH x', 'HELLO 2 AUTH default x'])
      assert.match(await client.send(login.split(' ')), /^-DENIED/);
    for (const line of ['MULTI', 'AUTH default x', 'EXEC']) await client.send(line.split(' '));
    assert.equal(await client.send(['ACL', 'WHOAMI']), '$3\r\napp\r\n');
  },
);
