// @isolation simulated
/**
 * Tests the bus on a simulated network: two nodes always end up with exactly one link, dead links are replaced in time,
 * and unauthenticated connections are kept out. `bus-sockets.test.ts` has the tests that need real sockets.
 */
import assert from 'node:assert/strict';
import { test as define } from 'node:test';
import { Turns } from '../../background/turns.ts';
import { KIND_HELLO } from '../../base/bus-hello.ts';
import { TruncatedError } from '../../base/bytes.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import type { Connection, Listener, Transport } from '../../ports/transport.ts';
import { areLinked, BusNode, type BusNodeOptions, idOf, send } from '../../sim/bus-node.ts';
import { SimNetwork } from '../../sim/world/network.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { SimTransport } from '../../sim/world/transport.ts';
import { LINK_DEAD_MS } from './bus.ts';
import { encodeBusyFrame } from './busy-frame.ts';
import { FRAME_HEADER_BYTES, FrameReader, MAX_FRAME_BYTES, writeFrame } from './frames.ts';
import { BUS_VERSION, encodeHello, KIND_BUSY, KIND_CLOSE, KIND_PROOF } from './handshake.ts';
import { CHALLENGE_MS, HANDSHAKE_MS, MAX_UNPROVEN_CONNECTIONS } from './link-setup.ts';
import type { Wire } from './wire.ts';

const TEST_MS = 600_000;

/** The simulated time and network of the running test. All of the test's nodes are on one host. */
let time: VirtualTime;
let random: SeededRandom;
let transport: Transport;

function test(name: string, body: () => Promise<void>): void {
  define(name, () => {
    time = new VirtualTime();
    random = new SeededRandom(11);
    const host = new SimTransport(new SimNetwork(time, 1), '127.0.0.1', new PausableTime(time), random);
    let lastPort = 1000;
    transport = {
      connect: (options) => host.connect(options),
      listen: (options, accept) => host.listen({ ...options, port: ++lastPort }, accept),
    };
    return time.until(body(), TEST_MS);
  });
}

const node = (i: number, options: BusNodeOptions = {}) =>
  new BusNode(i, { transport, clock: time, timers: time, random, ...options }).listen();
const sleep = (ms: number) => time.sleep(ms);
const soon = (what: string, holds: () => boolean, limitMs = 5000) => time.waitFor(what, holds, limitMs, 1);
const linked = (a: BusNode, b: BusNode) => soon(`${a.id} and ${b.id} are linked`, () => areLinked(a, b));
const close = (...nodes: BusNode[]) => Promise.all(nodes.map(({ bus }) => bus.close()));
const count = ({ events }: BusNode, event: string) => events.filter((e) => e === event).length;

/** A proxy between two nodes that forwards bytes, and can be made to drop them silently. */
class Middle {
  address = '';
  recorded: Buffer[] = [];
  private listener: Listener | null = null;
  private passing: { open: boolean; ends: Connection[] }[] = [];

  async open(to: string): Promise<this> {
    const [host, port] = to.split(':');
    this.listener = await transport.listen({ host: '127.0.0.1', port: 0 }, (near) => {
      const pass = { open: true, ends: [near] };
      this.passing.push(pass);
      const early: Buffer[] = [];
      let far: Connection | null = null;
      const out = (b: Buffer) => {
        if (pass.open && far !== null) far.write(b, 0, b.length);
      };
      const handler = (other: () => Connection | null, data: (b: Buffer) => void) => ({
        onData: (buf: Buffer, start: number, end: number) => data(Buffer.from(buf.subarray(start, end))),
        onEnd: () => pass.open && other()?.end(),
        onDrain() {},
        onClose: () => pass.open && other()?.destroy(),
      });
      near.handler = handler(
        () => far,
        (b) => {
          this.recorded.push(b);
          if (far === null) early.push(b);
          else out(b);
        },
      );
      void transport.connect({ host, port: Number(port), timeoutMs: 1000 }).then((connection) => {
        far = connection;
        pass.ends.push(far);
        far.handler = handler(
          () => near,
          (b) => pass.open && near.write(b, 0, b.length),
        );
        for (const b of early) out(b);
      });
    });
    this.address = this.listener.address;
    return this;
  }

  /** Drops all further data on the open connections, without notifying either end. */
  blackhole(): void {
    for (const p of this.passing) p.open = false;
  }

  /** Stops accepting new connections. */
  async shut(): Promise<void> {
    await this.listener!.close();
  }

  destroy(): void {
    void this.listener!.close();
    for (const p of this.passing) for (const c of p.ends) c.destroy();
  }
}

/** A transport that counts the buffers that its bus allocates while it accepts a connection or handles its input. */
class MeteredTransport implements Transport {
  /** The total size of these buffers, in bytes. */
  bytes = 0;
  readonly connect = transport.connect;

  readonly listen: Transport['listen'] = (options, accept) =>
    transport.listen(options, (connection) => {
      this.meter(() => accept(connection));
      const { handler } = connection;
      const onData = handler.onData.bind(handler);
      handler.onData = (buf, start, end) => this.meter(() => onData(buf, start, end));
    });

  /** Counts the allocations of `work`. It is synchronous, so nothing else in the process allocates meanwhile. */
  private meter(work: () => void): void {
    const { alloc, allocUnsafe, allocUnsafeSlow } = Buffer;
    const originals = { alloc, allocUnsafe, allocUnsafeSlow };
    for (const [name, allocate] of Object.entries(originals)) {
      const counting = (bytes: number, ...rest: []) => {
        this.bytes += bytes;
        return allocate(bytes, ...rest);
      };
      Object.assign(Buffer, { [name]: counting });
    }
    try {
      work();
    } finally {
      Object.assign(Buffer, originals);
    }
  }
}

/** A raw connection without a bus behind it, over which a test can send arbitrary frames. */
class Raw {
  frames: { kind: number; payload: Buffer }[] = [];
  closed = false;
  connection: Connection;

  constructor(connection: Connection) {
    this.connection = connection;
    const reader = new FrameReader(
      { onFrame: (kind, buf, s, e) => void this.frames.push({ kind, payload: Buffer.from(buf.subarray(s, e)) }) },
      1 << 20,
    );
    connection.handler = {
      onData: (buf, start, end) => void reader.read(buf, start, end),
      onEnd: () => connection.end(),
      onDrain() {},
      onClose: () => {
        this.closed = true;
      },
    };
  }

  static async dial(address: string): Promise<Raw> {
    const [host, port] = address.split(':');
    return new Raw(await transport.connect({ host, port: Number(port), timeoutMs: 1000 }));
  }

  write(bytes: Buffer): void {
    this.connection.write(bytes, 0, bytes.length);
  }

  frame(kind: number, payload: Buffer): void {
    const out = Buffer.alloc(payload.length + FRAME_HEADER_BYTES);
    writeFrame(out, 0, kind, payload, 0, payload.length);
    this.write(out);
  }
}

// ---------------------------------------------------------------------- links

test('two that dial each other at once have one link, and lose nothing', async () => {
  for (let round = 0; round < 150; round++) {
    const [a, b] = await Promise.all([node(round % 2 === 0 ? 1 : 3), node(2)]);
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

test('a crowd that dials in all directions has one link a pair', async () => {
  const nodes = await Promise.all(Array.from({ length: 12 }, (_, i) => node(i + 1)));
  for (const n of nodes) for (const m of nodes) n.bus.dialer.want(m.address);
  await soon('all linked', () => nodes.every((n) => [...n.bus.links()].length === 11));
  // After this wait, any duplicate connection that was going to replace a link has done so.
  await sleep(CHALLENGE_MS + 200);
  for (const n of nodes) {
    assert.equal(n.events.length, 11, n.events.join());
    assert.deepEqual(n.refusals, []);
  }
  await close(...nodes);
});

test('our own address is not dialled again, nor another address of a node that is linked', async () => {
  const [a, b] = [await node(1), await node(2)];
  const alias = await new Middle().open(b.address);
  const self = await new Middle().open(a.address);
  a.bus.dialer.want(b.address);
  a.bus.dialer.want(a.address);
  a.bus.dialer.want(self.address);
  await linked(a, b);
  a.bus.dialer.want(alias.address);
  await sleep(400);
  assert.deepEqual(a.events, ['up 2']);
  assert.deepEqual(b.events, ['up 1']);
  assert.deepEqual(a.refusals, []);
  assert.equal([...a.bus.links()].length, 1);
  assert.equal(alias.recorded.length, 1);
  assert.equal(self.recorded.length, 1);
  // The node is reached through its second address once the first address is forgotten.
  a.bus.dialer.forget(b.address);
  a.bus.link(b.id)!.destroy();
  await linked(a, b);
  assert.equal(a.bus.link(b.id)!.address, alias.address);
  alias.destroy();
  self.destroy();
  await close(a, b);
});

test('a link that ends is made again, from either end, and by whoever dials; a forgotten one is not', async () => {
  const [a, b] = [await node(1), await node(2)];
  a.bus.dialer.want(b.address);
  await linked(a, b);
  for (const [x, y] of [
    [a, b],
    [b, a],
  ]) {
    const old = x.bus.link(y.id)!;
    old.destroy();
    assert.equal(x.bus.link(y.id), null);
    assert.equal(old.send(16, Buffer.alloc(1), 0, 1), false);
    await soon('linked again', () => a.bus.link(b.id) !== null && b.events.at(-1) === 'up 1');
  }
  assert.deepEqual(a.events, ['up 2', 'down 2', 'up 2', 'down 2', 'up 2']);
  a.bus.dialer.forget(b.address);
  await linked(a, b);
  b.bus.link(a.id)!.destroy();
  await sleep(300);
  assert.equal(a.events.at(-1), 'down 2');
  await close(a, b);
});

test('a link ends with a message that can not be decoded, or a frame that has no place on it', async () => {
  const taken: Connection[] = [];
  const noting: Transport = {
    listen: (o, accept) => transport.listen(o, accept),
    connect: async (o) => {
      const connection = await transport.connect(o);
      taken.push(connection);
      return connection;
    },
  };
  const [a, b] = [await node(1, { transport: noting }), await node(2)];
  a.bus.dialer.want(b.address);
  await linked(a, b);
  assert.equal(b.bus.link(a.id)!.address, a.address);
  b.listener.onFrame = () => {
    throw new TruncatedError();
  };
  send(a.bus.link(b.id), 'nonsense');
  await soon('down', () => b.events.at(-1) === 'down 1');
  await linked(a, b);
  for (const bytes of ['0100000001', '0100000000', '00000000', 'ffffffff', '0200000007aa', '060000000701ffffff00']) {
    const ups = count(b, 'up 1');
    taken.at(-1)!.write(Buffer.from(bytes, 'hex'), 0, bytes.length / 2);
    await soon(`another link after ${bytes}`, () => count(b, 'up 1') === ups + 1);
    await linked(a, b);
  }
  const still = b.events.length;
  for (const bytes of ['010000000f', '0100000005', '0200000008aa'])
    taken.at(-1)!.write(Buffer.from(bytes, 'hex'), 0, bytes.length / 2);
  await sleep(30);
  assert.equal(b.events.length, still);
  await close(a, b);
});

// ---------------------------------------------------------------------- dead connections

for (const [i, j] of [
  [1, 2],
  [2, 1],
]) {
  test(`node ${j} comes by a fresh connection while ${i} holds a dead one`, async () => {
    const [a, b] = [await node(i), await node(j)];
    const middle = await new Middle().open(a.address);
    b.bus.dialer.want(middle.address);
    await linked(a, b);
    const old = a.bus.link(b.id);
    middle.blackhole();
    b.bus.link(a.id)!.destroy();
    const started = time.monotonic();
    await soon('replaced', () => a.bus.link(b.id) !== old && b.bus.link(a.id) !== null);
    assert.ok(time.monotonic() - started < CHALLENGE_MS + 1000);
    assert.deepEqual(a.events, [`up ${j}`, `down ${j}`, `up ${j}`]);
    send(b.bus.link(a.id), 'hello');
    await soon('a frame', () => a.events.at(-1) === `${j}: 16 hello`);
    middle.destroy();
    await close(a, b);
  });

  test(`node ${j} starts again, and its link to ${i} is replaced when it does not answer`, async () => {
    const a = await node(i);
    const b = await node(j);
    const middle = await new Middle().open(a.address);
    b.bus.dialer.want(middle.address);
    await linked(a, b);
    middle.blackhole();
    await b.bus.close();
    const again = await node(j, { hi: { generation: 2 } });
    const started = time.monotonic();
    again.bus.dialer.want(middle.address);
    await soon('replaced', () => a.bus.link(b.id)?.hello.generation === 2);
    assert.ok(time.monotonic() - started < CHALLENGE_MS + 1000);
    assert.deepEqual(a.events, [`up ${j}`, `down ${j}`, `up ${j}`]);
    middle.destroy();
    await close(a, again);
  });

  test(`a copy of node ${j} is refused by ${i} while the first one answers`, async () => {
    const a = await node(i);
    const b = await node(j);
    b.bus.dialer.want(a.address);
    await linked(a, b);
    const copy = await node(j, { hi: { generation: 2 } });
    const twins: string[] = [];
    copy.listener.onTwin = (address) => twins.push(address);
    copy.bus.dialer.want(a.address);
    await soon('refused', () => twins.length > 1);
    assert.deepEqual([...new Set(twins)], [b.address]);
    assert.deepEqual(a.events, [`up ${j}`]);
    copy.bus.dialer.want(b.address);
    await soon('they know of each other', () => b.bus.setup.twin === copy.address && copy.bus.setup.twin === b.address);
    // A retired copy gets no link any more, even when the original no longer holds one.
    copy.bus.retire();
    await close(b);
    await sleep(CHALLENGE_MS);
    assert.deepEqual(a.events, [`up ${j}`, `down ${j}`]);
    await close(a, copy);
  });
}

test('a link that has gone silent is given up, one that is only idle is not', async () => {
  const [a, b, c] = [await node(1), await node(2), await node(3)];
  const middle = await new Middle().open(a.address);
  b.bus.dialer.want(middle.address);
  c.bus.dialer.want(a.address);
  await linked(a, b);
  await linked(a, c);
  await sleep(LINK_DEAD_MS * 1.5);
  assert.ok(a.bus.link(b.id) !== null && a.bus.link(c.id) !== null);
  middle.blackhole();
  await middle.shut();
  await soon('given up', () => a.bus.link(b.id) === null && b.bus.link(a.id) === null, LINK_DEAD_MS + 2000);
  assert.deepEqual([count(a, 'down 2'), count(a, 'down 3')], [1, 0]);
  middle.destroy();
  await close(a, b, c);
});

// ---------------------------------------------------------------------- cut and heal

test('a cut drops everything in silence until it heals', async () => {
  const [a, b, c] = [await node(1), await node(2), await node(3)];
  for (const n of [b, c]) a.bus.dialer.want(n.address);
  b.bus.dialer.want(a.address);
  await linked(a, b);
  await linked(a, c);
  a.bus.cut(b.id);
  assert.ok(a.bus.isCut(b.id) && !a.bus.isCut(c.id));
  assert.ok(send(a.bus.link(b.id), 'lost'));
  assert.ok(send(b.bus.link(a.id), 'lost too'));
  send(a.bus.link(c.id), 'not lost');
  await soon('the other link works', () => c.events.at(-1) === '1: 16 not lost');
  b.bus.link(a.id)!.destroy();
  await sleep(300);
  assert.equal(b.bus.link(a.id), null);
  assert.equal(a.bus.link(b.id), null);
  a.bus.heal(b.id);
  await linked(a, b);
  send(a.bus.link(b.id), 'again');
  await soon('frames pass again', () => b.events.at(-1) === '1: 16 again');
  for (const n of [a, b]) assert.ok(!n.events.some((e) => e.includes('lost')), n.events.join());
  assert.equal(a.bus.stats.dropped, 1);
  await close(a, b, c);
});

test('a link that was cut does not go on after frames were lost', async () => {
  const [a, b] = [await node(1), await node(2)];
  a.bus.dialer.want(b.address);
  await linked(a, b);
  send(a.bus.link(b.id), 'queued');
  a.bus.cut(b.id);
  await sleep(50);
  a.bus.heal(b.id);
  assert.deepEqual(a.events, ['up 2', 'down 2']);
  await linked(a, b);
  await soon('a new link', () => count(b, 'up 1') === 2);
  assert.deepEqual(b.events, ['up 1', 'down 1', 'up 1']);
  await close(a, b);
});

test('a connection that waits for the place of a dead link is cut off too', async () => {
  const [a, b] = [await node(1), await node(2)];
  const middle = await new Middle().open(a.address);
  b.bus.dialer.want(middle.address);
  await linked(a, b);
  middle.blackhole();
  b.bus.link(a.id)!.destroy();
  await soon('another has come', () => (a.bus.link(b.id) as Wire).challenger !== null);
  a.bus.cut(b.id);
  a.bus.link(b.id)!.destroy();
  await sleep(CHALLENGE_MS + 100);
  assert.deepEqual([...a.events, ...b.events], ['up 2', 'down 2', 'up 1', 'down 1']);
  a.bus.heal(b.id);
  await linked(a, b);
  middle.destroy();
  await close(a, b);
});

test('cut at both ends, and before they ever met', async () => {
  const [a, b] = [await node(1), await node(2)];
  a.bus.cut(b.id);
  b.bus.cut(a.id);
  a.bus.dialer.want(b.address);
  b.bus.dialer.want(a.address);
  await sleep(200);
  assert.deepEqual([a.events, b.events], [[], []]);
  a.bus.heal(b.id);
  await sleep(200);
  assert.deepEqual([a.events, b.events], [[], []]);
  b.bus.heal(a.id);
  await linked(a, b);
  await close(a, b);
});

// ---------------------------------------------------------------------- large messages

test('a message of any size arrives; meanwhile others pass it, but not those of its kind', async () => {
  const [a, b] = [await node(1), await node(2)];
  const got: string[] = [];
  let large: Buffer | null = null;
  b.listener.onFrame = (_l, kind, buf, start, end) => {
    if (end - start > 100) large = buf.subarray(start, end);
    got.push(`${kind} ${end - start > 100 ? 'large' : buf.latin1Slice(start, end)}`);
  };
  a.bus.dialer.want(b.address);
  await linked(a, b);
  const link = a.bus.link(b.id)!;
  const message = Buffer.alloc(MAX_FRAME_BYTES + 1_000_000, 'abcdefg');
  assert.ok(link.send(18, message, 1, message.length) && send(link, 'behind it', 18));
  link.flush();
  const was = message.readUInt32LE(1);
  message.writeUInt32LE(0, 1);
  assert.ok(send(link, 'ahead', 17));
  await soon('the first part', () => b.bus.link(a.id)!.isReceiving(18));
  assert.ok(send(link, 'in between', 17) && send(link, 'also behind', 18));
  await soon('all of it', () => got.length === 5, 20_000);
  message.writeUInt32LE(was, 1);
  assert.deepEqual(got, ['17 ahead', '17 in between', '18 large', '18 behind it', '18 also behind']);
  assert.ok(message.subarray(1).equals(large!));
  assert.ok(!b.bus.link(a.id)!.isReceiving(18));
  assert.equal(link.pending(), 0);
  await close(a, b);
});

// ---------------------------------------------------------------------- who gets in

test('another secret is refused, and logged once', async () => {
  const [a, b] = [await node(1), await node(2, { secret: 'other' })];
  a.bus.dialer.want(b.address);
  await soon('refusals', () => a.refusals.length >= 3 && b.refusals.length >= 3);
  assert.ok(a.refusals.every((r) => /cluster-secret/.test(r)));
  assert.ok(b.refusals.every((r) => /cluster-secret/.test(r)));
  for (const n of [a, b]) assert.equal(n.log.lines.filter((l) => l.level === 'warn').length, 1);
  assert.deepEqual([a.events, b.events], [[], []]);
  assert.ok(a.bus.stats.refused >= 3);
  await close(a, b);
});

test('another cluster is refused, with the reason', async () => {
  const [a, b] = [await node(1, { hi: { clusterId: 'x' } }), await node(2, { hi: { clusterId: 'y' } })];
  a.bus.dialer.want(b.address);
  await soon('refusals', () => a.refusals.length > 0 && b.refusals.length > 0);
  assert.match(a.refusals[0], /another cluster/);
  assert.match(b.refusals[0], /another cluster/);
  a.hello = { ...a.hello, clusterId: 'y' };
  await linked(a, b);
  await close(a, b);
});

test('a copy of a node is refused', async () => {
  const [a, b] = [await node(1), await node(1)];
  a.bus.dialer.want(b.address);
  await soon('refusals', () => a.refusals.length > 0 && b.refusals.length > 0);
  assert.match(a.refusals[0], /same node id/);
  await close(a, b);
});

test('versions: an old and a new node speak the older; two with none in common do not', async () => {
  const old = await node(1, { versions: [1, 1] });
  const both = await node(2, { versions: [1, 2] });
  const both2 = await node(3, { versions: [1, 2] });
  const late = await node(4, { versions: [2, 2] });
  old.bus.dialer.want(both.address);
  both2.bus.dialer.want(both.address);
  late.bus.dialer.want(both.address);
  late.bus.dialer.want(old.address);
  await Promise.all([linked(old, both), linked(both2, both), linked(late, both)]);
  const version = (x: BusNode, y: BusNode) => [x.bus.link(y.id)!.version, y.bus.link(x.id)!.version];
  assert.deepEqual(
    [version(old, both), version(both2, both), version(late, both)],
    [
      [1, 1],
      [2, 2],
      [2, 2],
    ],
  );
  await soon('refusals', () => late.refusals.length > 0 && old.refusals.length > 0);
  assert.match(late.refusals[0], /it speaks version 1, this node version 2/);
  assert.equal(late.bus.link(old.id), null);
  await close(old, both, both2, late);
});

test('a node of 0.10.0 is refused whoever dials, and both logs say once how to upgrade', async () => {
  for (const oldDials of [true, false]) {
    const old = await node(1, { versions: [11, 12] });
    const now = await node(2);
    if (oldDials) old.bus.dialer.want(now.address);
    else now.bus.dialer.want(old.address);
    await soon('repeated refusals', () => now.refusals.length > 2 && old.refusals.length > 2);
    for (const [end, why] of [
      [
        now,
        /versions 11 to 12, this node versions 13 to 14\. It runs a release older than 0\.11\.0\. Stop all such nodes and start them with this release, or first upgrade all nodes of all sites to 0\.11\.0/,
      ],
      [old, /versions 13 to 14, this node versions 11 to 12\. Upgrade all nodes from one release to the next/],
    ] as const) {
      assert.match(end.refusals[0], why);
      const warnings = end.log.lines.filter((l) => l.level === 'warn');
      assert.equal(warnings.length, 1);
      assert.match(JSON.stringify(warnings), why);
    }
    assert.equal(now.bus.link(old.id), null);
    await close(old, now);
  }
});

test('this build and 0.11.0 speak version 13', async () => {
  const before = await node(1, { versions: [12, 13] });
  const now = await node(2);
  now.bus.dialer.want(before.address);
  await linked(now, before);
  assert.deepEqual([now.bus.link(before.id)!.version, before.bus.link(now.id)!.version], [13, 13]);
  await close(now, before);
});

test('a handshake that was listened to is worth nothing when it is said again', async () => {
  const [a, b] = [await node(1), await node(2)];
  const middle = await new Middle().open(a.address);
  b.bus.dialer.want(middle.address);
  await linked(a, b);
  const said = Buffer.concat(middle.recorded);
  await b.bus.close();
  await soon('down', () => a.bus.link(b.id) === null);
  const raw = await Raw.dial(a.address);
  raw.write(said);
  await soon('closed', () => raw.closed);
  assert.equal(count(a, 'up 2'), 1);
  assert.match(a.refusals.at(-1)!, /cluster-secret/);
  middle.destroy();
  await close(a);
});

test('a node that is told its own words back is not convinced', async () => {
  const a = await node(1);
  let proofs = 0;
  // This acceptor does not know the secret. It sends a HELLO, and reflects the proof that it receives.
  const listener = await transport.listen({ host: '127.0.0.1', port: 0 }, (connection) => {
    const raw = new Raw(connection);
    const onFrame = raw.frames.push.bind(raw.frames);
    raw.frames.push = (...frames) => {
      for (const f of frames) {
        if (f.kind === KIND_HELLO) {
          const hello = { nodeId: idOf(9), clusterId: '', generation: 1, run: 0, bus: '', client: '' };
          raw.frame(
            KIND_HELLO,
            encodeHello([BUS_VERSION, BUS_VERSION], Buffer.from(f.payload.subarray(12, 44)), hello),
          );
        } else if (f.kind === KIND_PROOF) {
          proofs++;
          raw.frame(KIND_PROOF, f.payload);
        }
      }
      return onFrame(...frames);
    };
  });
  // A reflected nonce ends the connection before any proof is sent, so this acceptor uses a nonce of its own.
  const honest = await transport.listen({ host: '127.0.0.1', port: 0 }, (connection) => {
    const raw = new Raw(connection);
    const hello = { nodeId: idOf(8), clusterId: '', generation: 1, run: 0, bus: '', client: '' };
    raw.frame(KIND_HELLO, encodeHello([BUS_VERSION, BUS_VERSION], random.bytes(32), hello));
    const timer = time.every(1, () => {
      const proof = raw.frames.find((f) => f.kind === KIND_PROOF);
      if (raw.closed || proof !== undefined) timer.cancel();
      if (proof === undefined) return;
      proofs++;
      raw.frame(KIND_PROOF, proof.payload);
    });
  });
  a.bus.dialer.want(listener.address);
  a.bus.dialer.want(honest.address);
  await soon('refusals', () => proofs >= 2 && a.refusals.length >= 2);
  assert.ok(a.refusals.every((r) => /cluster-secret/.test(r)));
  assert.deepEqual(a.events, []);
  await close(a);
  await listener.close();
  await honest.close();
});

test('strangers with random bytes, huge lengths and bits of handshakes get nowhere', async () => {
  const metered = new MeteredTransport();
  const a = await node(1, { transport: metered });
  const b = await node(2);
  const hello = encodeHello([BUS_VERSION, BUS_VERSION], random.bytes(32), { ...b.hello, nodeId: idOf(5) });
  const raws: Raw[] = [];
  for (let i = 0; i < 120; i++) {
    const raw = await Raw.dial(a.address);
    raws.push(raw);
    switch (i % 6) {
      case 0:
        raw.write(random.bytes(1 + random.int(3000)));
        break;
      case 1:
        raw.write(Buffer.from('ffffffff00', 'hex'));
        break;
      case 2:
        raw.write(Buffer.from('0140000001', 'hex'));
        break;
      case 3:
        raw.write(Buffer.from('GET / HTTP/1.1\r\n\r\n'));
        break;
      case 4:
        raw.frame(KIND_HELLO, hello);
        raw.frame(16 + random.int(200), random.bytes(100));
        break;
      default:
        raw.frame(KIND_HELLO, hello.subarray(0, random.int(hello.length)));
        break;
    }
  }
  await soon('closed', () => raws.filter((r) => !r.closed).length <= 5);
  // Some random inputs announce a frame of a valid length, so the bus is still waiting for the rest.
  for (const r of raws) r.connection.destroy();
  assert.ok(metered.bytes > 0 && metered.bytes < 8 * 1024 * 1024, `${metered.bytes} bytes`);
  b.bus.dialer.want(a.address);
  await linked(a, b);
  assert.deepEqual(a.events, ['up 2']);
  assert.ok(raws.every((r) => r.frames.every((f) => f.kind === KIND_HELLO || f.kind === KIND_CLOSE)));
  assert.equal(a.log.lines.filter((l) => l.level === 'warn').length, 1);
  await close(a, b);
});

test('strangers who say nothing are few and soon gone', async () => {
  const a = await node(1);
  const raws: Raw[] = [];
  for (let i = 0; i < MAX_UNPROVEN_CONNECTIONS + 50; i++) raws.push(await Raw.dial(a.address));
  await soon('the oldest are closed', () => raws.filter((r) => r.closed).length >= 50);
  assert.ok(raws.slice(0, 50).every((r) => r.closed) && raws.slice(-50).every((r) => !r.closed));
  const b = await node(2);
  b.bus.dialer.want(a.address);
  await linked(a, b);
  await soon('all gone', () => raws.every((r) => r.closed), HANDSHAKE_MS + 1000);
  await close(a, b);
});

test('a dialler is not kept waiting for ever either', async () => {
  const silent = await transport.listen({ host: '127.0.0.1', port: 0 }, (c) => void new Raw(c));
  const rude = await transport.listen({ host: '127.0.0.1', port: 0 }, (c) => c.destroy());
  const a = await node(1);
  a.bus.dialer.want(silent.address);
  a.bus.dialer.want(rude.address);
  await soon(
    'both',
    () => a.refusals.some((r) => /took too long/.test(r)) && a.refusals.some((r) => /closed/.test(r)),
    HANDSHAKE_MS + 2000,
  );
  await close(a);
  await silent.close();
  await rude.close();
});

// ---------------------------------------------------------------------- busy nodes

/** Returns two linked nodes, and a function that sends the second node a frame as the first node's beacon would. */
async function withBeacon() {
  const [a, b] = await Promise.all([node(1), node(2)]);
  const middle = await new Middle().open(b.address);
  a.bus.dialer.want(middle.address);
  await linked(a, b);
  b.listener.onBusy = () => b.events.push('busy');
  const { handshake } = a.bus.link(b.id) as Wire;
  const frame = { nodeId: a.id, token: handshake.busyToken('own'), limitMs: 12_000 };
  return { a, b, middle, frame, handshake };
}

test('a BUSY frame counts only with the token of the present link, and any other ends its connection', async () => {
  const { a, b, frame, handshake } = await withBeacon();
  const wrong = [
    encodeBusyFrame({ ...frame, token: handshake.busyToken('peer') }),
    encodeBusyFrame({ ...frame, nodeId: idOf(3) }),
    Buffer.from([3, 0, 0, 0, KIND_BUSY, 1, 2]),
  ];
  for (const bytes of wrong) {
    const raw = await Raw.dial(b.address);
    raw.write(bytes);
    await soon('it is closed', () => raw.closed);
  }
  assert.deepEqual(b.events, ['up 1']);
  const beacon = await Raw.dial(b.address);
  beacon.write(encodeBusyFrame(frame));
  await sleep(2 * HANDSHAKE_MS);
  assert.deepEqual([b.events, beacon.closed], [['up 1', 'busy'], false]);
  b.bus.link(a.id)!.destroy();
  await soon('the connection of the beacon ends with its link', () => beacon.closed);
  await linked(a, b);
  const stale = await Raw.dial(b.address);
  stale.write(encodeBusyFrame(frame));
  await soon('it is closed', () => stale.closed);
  assert.equal(count(b, 'busy'), 1);
  await close(a, b);
});

test('a beacon keeps a silent link up for its limit, but not for ever', async () => {
  const { a, b, middle, frame } = await withBeacon();
  const beacon = await Raw.dial(b.address);
  const signals = time.every(50, () => beacon.write(encodeBusyFrame(frame)));
  middle.blackhole();
  await middle.shut();
  await sleep(frame.limitMs);
  assert.equal(count(b, 'down 1'), 0);
  await soon('the link is given up', () => count(b, 'down 1') === 1, 4000);
  signals.cancel();
  middle.destroy();
  await close(a, b);
});

test('a backlog is handled in order over many turns, counts as busy at both ends, and outlasts its connection', async () => {
  for (const closes of [false, true]) {
    // Each message takes 1 ms of the receiver's time.
    let workedMs = 0;
    const clock = { now: () => time.now(), monotonic: () => time.monotonic() + workedMs };
    const timers = {
      after: time.after.bind(time),
      every: time.every.bind(time),
      endOfTick: (run: () => void) => time.after(1, run),
    };
    const [a, b] = await Promise.all([node(1), node(2, { clock, timers, turns: new Turns(clock, timers) })]);
    a.bus.dialer.want(b.address);
    await linked(a, b);
    const [handled, byTurn, busy] = [[] as string[], new Map<number, number>(), new Set<string>()];
    b.listener.onFrame = (_link, _kind, buf, start, end) => {
      workedMs++;
      handled.push(buf.latin1Slice(start, end));
      byTurn.set(time.monotonic(), (byTurn.get(time.monotonic()) ?? 0) + 1);
    };
    a.listener.onBusy = () => busy.add('sender');
    b.listener.onBacklog = () => busy.add('receiver');
    const messages = Array.from({ length: 2000 }, (_, i) => `${i}`);
    for (const message of messages) send(a.bus.link(b.id), message);
    if (closes) await a.bus.close();
    await soon('all are handled', () => handled.length >= messages.length);
    assert.deepEqual(handled, messages);
    if (!closes) assert.deepEqual([busy.size, Math.max(...byTurn.values()) < 100], [2, true]);
    await close(a, b);
  }
});
