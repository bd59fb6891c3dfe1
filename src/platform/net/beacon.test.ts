// @isolation process
/** The beacon's thread on real sockets. These tests block their process, so they need one of their own. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { eventually } from '../../../compat-tests/harness/waiting.ts';
import { BEACON_MS } from '../../ports/beacon.ts';
import { NOBODY } from '../../ports/transport.ts';
import { test } from '../../sim/effort.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { ThreadBeacon } from './beacon.ts';
import { TcpTransport } from './tcp.ts';

const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

async function start(t: TestContext) {
  const peer = { received: '', connections: 0 };
  const listener = await new TcpTransport().listen({ host: '127.0.0.1', port: 0 }, (connection) => {
    peer.connections++;
    connection.handler = {
      ...NOBODY,
      onData: (buf, start, end) => void (peer.received += buf.latin1Slice(start, end)),
      onEnd: () => connection.destroy(),
      onClose: () => peer.connections--,
    };
  });
  const beacon = new ThreadBeacon(new QuietLog());
  t.after(() => {
    beacon.stop();
    return listener.close();
  });
  const target = { host: '127.0.0.1', port: Number(listener.address.split(':')[1]), frame: 'busy\xff' };
  return { peer, beacon, plan: { limitMs: 600_000, tls: null, targets: [target] } };
}

test('it signals while the main thread is blocked, and closes its connection when the target goes', async (t) => {
  const { peer, beacon, plan } = await start(t);
  beacon.setPlan(plan);
  // The main thread does not return to its event loop before the beacon has covered several checks.
  for (let coveredMs = 0; coveredMs < 5 * BEACON_MS; coveredMs += beacon.takeCoveredMs()) block(BEACON_MS);
  await eventually(() => assert.match(peer.received, /^(busy\xff){2,}$/));
  assert.equal(peer.connections, 1);
  beacon.setPlan({ ...plan, targets: [] });
  await eventually(() => assert.equal(peer.connections, 0));
});

test('the busy time of a node without links is covered too, so that it does not count as a freeze', async (t) => {
  const { beacon, plan } = await start(t);
  beacon.setPlan({ ...plan, targets: [] });
  await eventually(() => {
    block(2 * BEACON_MS);
    assert.ok(beacon.takeCoveredMs() > 0);
  });
});

test('the beacon of a paused node is silent, while that of another node in the process works', async (t) => {
  const [paused, other] = [await start(t), await start(t)];
  paused.beacon.setPaused(true);
  for (const { beacon, plan } of [paused, other]) beacon.setPlan(plan);
  await eventually(() => assert.match(other.peer.received, /^(busy\xff){3}/));
  assert.deepEqual([paused.peer.connections, paused.beacon.takeCoveredMs()], [0, 0]);
});
