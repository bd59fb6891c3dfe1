// @isolation simulated
/** A client that has sent `CLIENT CAPA goodbye` gets more time in a stop, and a goodbye only if that is true. */
import assert from 'node:assert/strict';
import { EXTRA_SERVE_MS, SERVE_MS } from '../../../server/failover/failover.ts';
import { longTest, test } from '../../effort.ts';
import { isPossible, playCell, WAITS, type WaitName } from '../../runs/end-scenes.ts';
import { DURABLE } from '../../scenes/failover-scene.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import { RawSocket } from '../../scenes/raw-socket.ts';

const CAPA = 'CLIENT CAPA other goodbye';
const GOODBYE = '>1\r\n$7\r\ngoodbye\r\n';
const ENDLESS = 'EVAL "while os.clock() do for i = 1, 1e5 do end end" 0';

test('a stopping server says goodbye to the clients that have asked for it, unless their replies are muted', () => {
  const s = new GroupScene(1, { settings: [] });
  return s.play(async () => {
    const open = (...lines: string[]) => RawSocket.open(s, s.machines[0], ...lines);
    const told = [await open(CAPA), await open('HELLO 3', CAPA, 'SUBSCRIBE c'), await open(CAPA, 'MULTI', 'INCR n')];
    const untold = [
      await open('PING'),
      await open(CAPA, 'RESET'),
      await open(CAPA, 'CLIENT REPLY SKIP', 'INCR n'),
      await open('CLIENT REPLY OFF', CAPA, 'INCR n'),
    ];
    assert.match(await untold[0].send('DYNAMO PROBE'), /capa\r\n\*2\r\n\$7\r\ngoodbye\r\n\$11\r\nmessage-ids\r\n/);
    untold[0].received = '';
    await s.stop(s.machines[0]);
    await s.time.sleep(100);
    for (const { received } of told) assert.equal(received, GOODBYE);
    for (const { received } of untold) assert.equal(received, '');
    await s.heal();
  });
});

/** The waits in which the client is at rest when it is closed, so that the goodbye must come. */
const AT_REST: WaitName[] = ['nothing', 'BLPOP', 'BLMOVE', 'WAIT', 'pause', 'forwarded'];

for (const nodes of [1, 3])
  longTest(`whatever has run has its reply before a goodbye, in each wait with ${nodes} nodes`, async () => {
    for (const wait of (Object.keys(WAITS) as WaitName[]).filter((wait) => isPossible(wait, nodes)))
      for (const end of ['sent away', 'shutdown'] as const) {
        const { result, gotGoodbye } = await playCell({ wait, end, nodes, seed: 2, asksForGoodbye: true });
        const cell = `${wait} and ${end} give ${result}`;
        if (AT_REST.includes(wait)) assert.ok(gotGoodbye, cell);
        if (!gotGoodbye) continue;
        const [run, replies] = result.split(':');
        // The first of the two waiting commands of the wait `WAIT` is its only write.
        const answered = wait === 'WAIT' ? replies.replace('~', 'w') : replies;
        for (const part of run) assert.ok(answered.includes(part), cell);
      }
  });

longTest('a subscriber whose write waits for the disk gets no goodbye', () => {
  const s = new GroupScene(1, { settings: [], appendfsync: 'always' });
  return s.play(async () => {
    const [node] = s.machines;
    const socket = await RawSocket.open(s, node, 'HELLO 3', CAPA, 'SUBSCRIBE c');
    node.disk.hang = { parts: ['journal'], onlySyncs: false };
    await socket.send('INCR n');
    const stopped = s.stop(node);
    await s.time.sleep(1000);
    assert.deepEqual([socket.isEnded, socket.received], [true, '']);
    node.disk.endHang();
    await stopped;
    await s.heal();
    assert.equal(await s.call(node, 'GET', 'n'), '1');
  });
});

longTest('a paused script gets a goodbye', () => {
  const s = new GroupScene(1, { settings: [['busy-reply-threshold', '100']], scriptsTakeTime: true });
  return s.play(async () => {
    const [node] = s.machines;
    const socket = await RawSocket.open(s, node, CAPA, ENDLESS);
    await s.time.sleep(300);
    assert.notEqual(node.server!.scripts.busy, null);
    socket.received = '';
    await s.stop(node);
    await s.time.sleep(100);
    assert.equal(socket.received, GOODBYE);
    await s.heal();
  });
});

longTest('a paused transaction that has run a command without undo gets no goodbye', () => {
  const s = new GroupScene(1, { settings: [] });
  return s.play(async () => {
    const [node] = s.machines;
    await s.call(node, 'SET', 'cold', 1);
    await node.server!.store.reload();
    node.disk.hang = { parts: ['reads'], onlySyncs: false };
    // The script needs the disk only after the change, so the rehearsal of the transaction does not load its key.
    const script = `EVAL "if redis.call('INFO', 'memory'):find('allkeys') then redis.call('INCR', 'cold') end" 0`;
    const change = 'CONFIG SET maxmemory-policy allkeys-lru';
    const socket = await RawSocket.open(s, node, CAPA, 'MULTI', change, script, 'EXEC');
    assert.equal(node.server!.config.get('maxmemory-policy'), 'allkeys-lru');
    await s.call(node, 'CLIENT', 'PAUSE', 600_000, 'WRITE');
    node.disk.endHang();
    await s.time.sleep(300);
    assert.equal(node.server!.stats.waiting.pause, 1);
    await s.stop(node);
    await s.time.sleep(100);
    assert.deepEqual([socket.isEnded, socket.received], [true, '']);
    await s.heal();
  });
});

longTest('a node that is cut off says goodbye', () => {
  const s = new GroupScene(3, { settings: DURABLE });
  return s.play(async () => {
    const [node] = s.machines;
    const sockets = [await RawSocket.open(s, node, CAPA), await RawSocket.open(s, node, CAPA, 'BLPOP list 0')];
    s.isolate(node);
    await s.time.waitFor('the ends', () => sockets.every(({ isEnded }) => isEnded), 30_000, 10);
    for (const { received } of sockets) assert.ok(received.endsWith(GOODBYE), received);
    await s.heal();
  });
});

longTest('a stop waits a bounded time for a client that moves by itself, unless that client is blocked', () => {
  const s = new GroupScene(3, { settings: [] });
  return s.play(async () => {
    const [node] = s.machines;
    const assertStopTakes = async (ms: number, stop: () => Promise<unknown> = () => s.stop(node)) => {
      const began = s.time.monotonic();
      await stop();
      const took = s.time.monotonic() - began;
      assert.ok(took >= ms && took < ms + 500, `the stop took ${took} ms instead of ${ms}`);
      await s.heal();
    };
    await RawSocket.open(s, node, CAPA);
    await assertStopTakes(SERVE_MS + EXTRA_SERVE_MS);
    await RawSocket.open(s, node, CAPA, 'BLPOP list 0');
    await assertStopTakes(SERVE_MS);

    const watcher = await RawSocket.open(s, node, CAPA, 'WATCH k');
    const finish = async () => {
      await s.time.sleep(2500);
      assert.equal(await watcher.send('MULTI', 'INCR k', 'EXEC', 'QUIT'), '+OK\r\n+QUEUED\r\n*1\r\n:1\r\n+OK\r\n');
    };
    await assertStopTakes(2500, () => Promise.all([s.stop(node), finish()]));

    await RawSocket.open(s, node, 'PING');
    const requester = await RawSocket.open(s, node, CAPA);
    await assertStopTakes(SERVE_MS, async () => {
      await requester.send('SHUTDOWN');
      await s.time.waitFor('the stop', () => node.state === 'down', 30_000, 10);
    });
    assert.equal(requester.received, '');
  });
});
