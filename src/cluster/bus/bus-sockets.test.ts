// @isolation shared
/** Tests the bus over real sockets, with the operating system's buffers and errors. `bus.test.ts` tests its timing. */
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { eventually, sleep } from '../../../compat-tests/harness/waiting.ts';
import { TcpTransport } from '../../platform/net/tcp.ts';
import { systemClock, systemRandom, systemTimers } from '../../platform/os/system.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import type { Connection, ConnectOptions, Listener, ListenOptions, Transport } from '../../ports/transport.ts';
import { areLinked, BusNode, type BusNodeOptions, send } from '../../sim/bus-node.ts';
import { longTest, test } from '../../sim/effort.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { BUS_VERSION } from './handshake.ts';
import type { Link } from './link.ts';
import { MAX_LINK_QUEUE_BYTES } from './wire.ts';

const tcp = new TcpTransport();

/** The bus's clock runs this many times slower than real time, so that a slow machine triggers none of its timeouts. */
const SLOWDOWN = 20;
const clock: Clock = { now: () => systemClock.now(), monotonic: () => systemClock.monotonic() / SLOWDOWN };
const timers: Timers = {
  after: (ms, run) => systemTimers.after(ms * SLOWDOWN, run),
  every: (ms, run) => systemTimers.every(ms * SLOWDOWN, run),
  endOfTick: systemTimers.endOfTick,
};

const opened: BusNode[] = [];
const close = (...nodes: BusNode[]) => Promise.all(nodes.map(({ bus }) => bus.close()));
after(() => close(...opened));

function node(i: number, options: BusNodeOptions = {}): Promise<BusNode> {
  opened.push(new BusNode(i, { transport: tcp, clock, timers, random: systemRandom, ...options }));
  return opened.at(-1)!.listen();
}

const soon = (what: string, holds: () => boolean) => eventually(() => assert.ok(holds(), what));
const linked = (a: BusNode, b: BusNode) => soon(`${a.id} and ${b.id} are linked`, () => areLinked(a, b));

/** A transport that delivers input late and in random pieces, in a buffer that it overwrites right afterwards. */
class Choppy implements Transport {
  private readonly random: SeededRandom;

  constructor(seed: number) {
    this.random = new SeededRandom(seed);
  }

  private chop(connection: Connection): Connection {
    const { random } = this;
    const queue: Buffer[] = [];
    let pouring = false;
    let closed = false;
    let inner = connection.handler;
    const pour = () => {
      pouring = false;
      const bytes = Buffer.concat(queue.splice(0));
      for (let at = 0; at < bytes.length && !closed;) {
        const n = Math.min(bytes.length - at, 1 + random.int(random.int(2) === 0 ? 9 : 5000));
        const shared = Buffer.concat([Buffer.alloc(3), bytes.subarray(at, at + n)]);
        at += n;
        inner.onData(shared, 3, shared.length);
        shared.fill(0xee);
      }
    };
    connection.handler = {
      onData(buf, start, end) {
        queue.push(Buffer.from(buf.subarray(start, end)));
        if (!pouring) setTimeout(pour, random.int(3));
        pouring = true;
      },
      onEnd: () => {
        pour();
        inner.onEnd();
      },
      onDrain: () => inner.onDrain(),
      onClose: () => {
        pour();
        closed = true;
        inner.onClose();
      },
    };
    return new Proxy(connection, {
      set: (target, name, value) => {
        if (name === 'handler') inner = value;
        else Reflect.set(target, name, value);
        return true;
      },
      get: (target, name) => {
        const value = Reflect.get(target, name);
        return typeof value === 'function' ? value.bind(target) : value;
      },
    });
  }

  async connect(options: ConnectOptions): Promise<Connection> {
    await sleep(this.random.int(3));
    return this.chop(await tcp.connect(options));
  }

  listen(options: ListenOptions, accept: (connection: Connection) => void): Promise<Listener> {
    return tcp.listen(options, (connection) => accept(this.chop(connection)));
  }
}

test('a link comes up at both ends, and each knows the other', async () => {
  const [a, b] = [await node(1), await node(2, { hi: { clusterId: 'c1', generation: 7 } })];
  a.bus.dialer.want(b.address);
  a.bus.dialer.want(b.address);
  await linked(a, b);
  const [ab, ba] = [a.bus.link(b.id)!, b.bus.link(a.id)!];
  assert.deepEqual({ ...ab.hello, run: 0 }, b.hello);
  assert.deepEqual({ ...ba.hello, run: 0 }, a.hello);
  assert.equal(ab.address, b.address);
  assert.deepEqual([ab.version, ba.version], [BUS_VERSION, BUS_VERSION]);
  assert.deepEqual([...a.bus.links()], [ab]);
  assert.ok(send(ab, 'to b') && send(ba, 'to a', 255) && send(ba, ''));
  await soon('frames', () => a.events.length === 3 && b.events.length === 2);
  assert.deepEqual(a.events, ['up 2', '2: 255 to a', '2: 16 ']);
  assert.deepEqual(b.events, ['up 1', '1: 16 to b']);
  assert.equal(ab.pending(), 0);
  assert.deepEqual([a.bus.stats.framesIn, a.bus.stats.framesOut, a.bus.stats.links], [2, 1, 1]);
  await close(a, b);
  assert.equal(send(ab, 'late'), false);
});

test('frames come whole through every split, of every size, and those of a kind in order', async () => {
  const [a, b] = [await node(1, { transport: new Choppy(1) }), await node(2, { transport: new Choppy(2) })];
  const sizes = new SeededRandom(3);
  const noise = systemRandom.bytes(400_000);
  const got: Record<string, number> = { a: 0, b: 0 };
  const plan = Array.from({ length: 3000 }, (_, i) =>
    i % 500 === 499 ? 300_000 : sizes.int(i % 50 === 0 ? 20_000 : 90),
  );
  const check = (who: string) => {
    const next = Array.from({ length: 240 }, (_, i) => i);
    return (_l: Link, kind: number, buf: Buffer, start: number, end: number) => {
      const i = next[kind - 16];
      next[kind - 16] += 240;
      got[who]++;
      assert.equal(end - start, plan[i]);
      assert.ok(buf.subarray(start, end).equals(noise.subarray(i, i + plan[i])), `frame ${i}`);
    };
  };
  a.listener.onFrame = check('a');
  b.listener.onFrame = check('b');
  a.bus.dialer.want(b.address);
  await linked(a, b);
  for (let i = 0; i < plan.length; i++) {
    for (const link of [a.bus.link(b.id)!, b.bus.link(a.id)!])
      assert.ok(link.send(16 + (i % 240), noise, i, i + plan[i]));
    if (i % 100 === 0) await sleep(1);
  }
  await soon('all frames', () => got.a === plan.length && got.b === plan.length);
  await close(a, b);
});

test('an address where nobody is yet is dialled until somebody is', async () => {
  const b = await node(2);
  const { address } = b;
  await b.bus.close();
  const a = await node(1, { clock: systemClock, timers: systemTimers });
  a.bus.dialer.want(address);
  a.bus.dialer.want('nonsense');
  a.bus.dialer.want('host:99999');
  await soon('refusals', () => a.refusals.length >= 4 && a.refusals.some((r) => /ECONNREFUSED/.test(r)));
  assert.equal(a.refusals.filter((r) => /not an address/.test(r)).length, 2);
  const c = await node(3);
  await c.bus.listen('127.0.0.1', Number(address.split(':')[1]));
  await linked(a, c);
  await close(a, c);
});

test('a peer that takes nothing congests its link, and gets every message in the end', async () => {
  const held: Connection[] = [];
  const slow: Transport = {
    connect: (o) => tcp.connect(o),
    listen: (o, accept) =>
      tcp.listen(o, (connection) => {
        held.push(connection);
        accept(connection);
      }),
  };
  const [a, b] = [await node(1), await node(2, { transport: slow })];
  const got: number[] = [];
  b.listener.onFrame = (_l, _kind, buf, start) => void got.push(buf.readUInt32LE(start));
  a.bus.dialer.want(b.address);
  await linked(a, b);
  held[0].pause();
  const link = a.bus.link(b.id)!;
  const payload = Buffer.alloc(200_000);
  let sent = 0;
  const more = (size: number) => {
    payload.writeUInt32LE(sent++);
    return link.send(20, payload, 0, size);
  };
  for (let i = 0; link.pending() < MAX_LINK_QUEUE_BYTES.value - 300_000; i++) {
    assert.ok(more(i % 10 === 0 ? 500 : 200_000) && !link.isCongested);
    if (i % 50 === 0) await sleep(1);
  }
  for (let i = 0; i < 200; i++) assert.ok(more(i % 2 === 0 ? 500 : 200_000));
  assert.ok(link.isCongested);
  assert.ok(a.bus.stats.full > 0);
  held[0].resume();
  await soon('all of it', () => got.length === sent);
  assert.ok(got.every((n, i) => n === i));
  await soon('an empty queue', () => link.pending() === 0);
  assert.ok(more(500));
  await soon('one more', () => got.length === sent);
  await close(a, b);
});

test('a link that has no memory for a message sends no later one, and is closed at both ends', async (t) => {
  const [a, b] = [await node(1), await node(2)];
  const got: number[] = [];
  b.listener.onFrame = (_l, _kind, _buf, start, end) => void got.push(end - start);
  a.bus.dialer.want(b.address);
  await linked(a, b);
  const [near, far] = [a.bus.link(b.id)!, b.bus.link(a.id)!];
  const payload = Buffer.alloc(1_000_000);
  const allocation = t.mock.method(Buffer, 'allocUnsafeSlow', () => {
    throw new RangeError('Array buffer allocation failed');
  });
  const isQueued = near.send(20, payload, 0, payload.length);
  allocation.mock.restore();
  assert.deepEqual([isQueued, near.send(20, payload, 0, 1)], [false, false]);
  await soon('the end of the link', () => a.bus.link(b.id) !== near && b.bus.link(a.id) !== far);
  assert.deepEqual(got, []);
  await close(a, b);
});

test('small frames for a peer that lags are gathered, not piled up one by one', async () => {
  const held: Connection[] = [];
  let writes = 0;
  const slow: Transport = {
    listen: (o, accept) =>
      tcp.listen(o, (connection) => {
        held.push(connection);
        accept(connection);
      }),
    connect: async (o) => {
      const connection = await tcp.connect(o);
      const write = connection.write.bind(connection);
      connection.write = (buf, start, end) => {
        writes++;
        return write(buf, start, end);
      };
      return connection;
    },
  };
  const [a, b] = [await node(1, { transport: slow }), await node(2, { transport: slow })];
  const got: string[] = [];
  b.listener.onFrame = (_l, _kind, buf, start, end) => void got.push(buf.latin1Slice(start, end));
  a.bus.dialer.want(b.address);
  await linked(a, b);
  held[0].pause();
  const link = a.bus.link(b.id)!;
  const big = Buffer.alloc(8_000_000);
  assert.ok(link.send(16, big, 0, big.length));
  for (let before = -1; writes !== before; await sleep(20)) before = writes;
  assert.ok(link.pending() > 0);
  writes = 0;
  for (let i = 0; i < 30_000; i++) {
    assert.ok(send(link, `${i}`));
    link.flush();
  }
  assert.ok(writes <= 6, `${writes} writes`);
  held[0].resume();
  await soon('all of it', () => got.length === 30_001);
  assert.ok(got.slice(1).every((t, i) => t === `${i}`));
  await close(a, b);
});

longTest('two that dial each other at once have one link, and lose nothing', async () => {
  for (let round = 0; round < 150; round++) {
    const choppy = round % 3 === 2;
    const [a, b] = await Promise.all([
      node(round % 2 === 0 ? 1 : 3, { transport: choppy ? new Choppy(round) : tcp }),
      node(2, { transport: choppy ? new Choppy(round + 1000) : tcp }),
    ]);
    for (const n of [a, b]) {
      const { onUp } = n.listener;
      n.listener.onUp = (l) => {
        onUp(l);
        for (let i = 0; i < 20; i++) assert.ok(send(l, `${i}`));
      };
    }
    a.bus.dialer.want(b.address);
    if (round % 5 === 4) await sleep(round % 4);
    b.bus.dialer.want(a.address);
    await soon(`round ${round}`, () => a.events.length >= 21 && b.events.length >= 21);
    // Connection attempts that are still in flight must not replace the link.
    await sleep(round % 10 === 0 ? 120 : 5);
    for (const [n, other] of [
      [a, b],
      [b, a],
    ]) {
      const o = Number.parseInt(other.id, 16);
      assert.deepEqual(n.events, [`up ${o}`, ...Array.from({ length: 20 }, (_, i) => `${o}: 16 ${i}`)], `${round}`);
      assert.deepEqual(n.refusals, []);
    }
    await close(a, b);
  }
});
