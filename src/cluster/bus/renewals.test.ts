// @isolation simulated
/**
 * Tests changes of the secret on a simulated network: a link moves to a new connection without losing or reordering a
 * message, and a removed secret lets nobody in. `platform/net/tls.test.ts` tests changes of TLS on real sockets.
 */

import assert from 'node:assert/strict';
import { Turns } from '../../background/turns.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import { areLinked, BusNode, type BusNodeOptions, send } from '../../sim/bus-node.ts';
import { bulkSeeds, test, tieredTest } from '../../sim/effort.ts';
import { CALM, type LinkFaults, SimNetwork } from '../../sim/world/network.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { SimTransport } from '../../sim/world/transport.ts';

const PORT = 1000;
const BOTH = { secret: 'old', newSecret: 'new' };
const SWAPPED = { secret: 'new', newSecret: 'old' };

class Scene {
  readonly time = new VirtualTime();
  readonly random: SeededRandom;
  readonly network: SimNetwork;
  readonly transports: SimTransport[] = [];
  private readonly nodes: BusNode[] = [];

  constructor(seed = 1, faults: LinkFaults = CALM) {
    this.random = new SeededRandom(seed);
    this.network = new SimNetwork(this.time, seed, faults);
  }

  async node(i: number, options: BusNodeOptions = {}): Promise<BusNode> {
    const { time, random } = this;
    const transport = new SimTransport(this.network, `host${i}`, new PausableTime(time), random);
    const ports = { transport, clock: time, timers: time, random };
    const node = new BusNode(i, { ...ports, secret: 'old', hi: { bus: `host${i}:${PORT}` }, ...options });
    node.address = await node.bus.listen(`host${i}`, PORT);
    this.transports.push(transport);
    this.nodes.push(node);
    return node;
  }

  soon(what: string, holds: () => boolean): Promise<unknown> {
    return this.time.waitFor(what, holds, 60_000, 5);
  }

  link(dialler: BusNode, acceptor: BusNode): Promise<unknown> {
    dialler.bus.dialer.want(acceptor.address);
    return this.soon('a link', () => areLinked(dialler, acceptor));
  }

  run(body: (scene: Scene) => Promise<void>): Promise<unknown> {
    const closed = body(this).then(() => Promise.all(this.nodes.map(({ bus }) => bus.close())));
    return this.time.until(closed, 600_000);
  }
}

const onOldSecret = ({ bus }: BusNode) => bus.renewals.outdated().oldSecret;
const warnings = ({ log }: BusNode) => log.lines.filter(({ level }) => level === 'warn');

/** Makes a node put off most of its input, as a busy node does, so that SWITCH often waits in a backlog. */
function shortTurns({ time, random }: Scene): Turns {
  return Object.assign(new Turns(time, time), { mustYield: () => random.next() < 0.5 });
}

for (const seed of bulkSeeds(1, 6, 40))
  tieredTest(`messages keep their order while both ends change their secrets again and again, seed ${seed}`, () =>
    new Scene(seed, { delay: { kind: 'exponential', min: 0.2, mean: 2 }, loss: 0.003, breakage: 0 }).run(
      async (scene) => {
        const { random, time } = scene;
        const options = () => ({ ...BOTH, partBytes: 200, turns: shortTurns(scene) });
        const ends = [await scene.node(1, options()), await scene.node(2, options())];
        await scene.link(ends[seed % 2], ends[1 - (seed % 2)]);
        const connections = new Set<object>();
        const expected = [['up 2'], ['up 1']];
        for (let n = 0; n < 1000; n++) {
          const from = random.int(2);
          const text = String(n).padEnd(random.int(10) === 0 ? 1000 : 5, '.');
          assert.ok(send(ends[from].bus.link(ends[1 - from].id), text), 'the link is up');
          expected[1 - from].push(`${from + 1}: 16 ${text}`);
          if (random.int(8) === 0) ends[random.int(2)].bus.setSecrets(random.int(2) === 0 ? BOTH : SWAPPED);
          if (random.int(2) === 0) await time.sleep(random.int(12));
          connections.add(ends[0].bus.linksByNode.get(ends[1].id)!.source);
        }
        for (const { bus } of ends) bus.setSecrets(BOTH);
        await time.sleep(10_000);
        assert.deepEqual([ends[0].events, ends[1].events], expected);
        assert.ok(connections.size > 5, `the link has had only ${connections.size} connections`);
        assert.deepEqual(ends.flatMap(onOldSecret), []);
        assert.deepEqual([scene.transports[0].open, scene.transports[1].open], [1, 1]);
      },
    ),
  );

test('the secret changes in two passes, whichever end begins, and also if there was none', async () => {
  for (const secret of ['old', ''])
    for (const first of [0, 1])
      await new Scene().run(async (scene) => {
        const ends = [await scene.node(1, { secret }), await scene.node(2, { secret })];
        const [early, late] = [ends[first], ends[1 - first]];
        await scene.link(ends[0], ends[1]);
        early.bus.setSecrets({ secret, newSecret: 'new' });
        await scene.time.sleep(1000);
        assert.deepEqual(onOldSecret(early), [late.address]);
        late.bus.setSecrets({ secret, newSecret: 'new' });
        await scene.soon('the new secret', () => ends.flatMap(onOldSecret).length === 0);
        for (const { bus } of [early, late]) {
          bus.setSecrets({ secret: 'new' });
          await scene.time.sleep(1000);
        }
        assert.deepEqual([ends[0].events, ends[1].events, ends.flatMap(warnings)], [['up 2'], ['up 1'], []]);
      });
});

test('removing a secret closes the links that use it, and they carry nothing more', () =>
  new Scene().run(async (scene) => {
    const [a, changed, forgotten] = [await scene.node(1, BOTH), await scene.node(2, BOTH), await scene.node(3)];
    await Promise.all([scene.link(a, changed), scene.link(forgotten, a)]);
    a.events.length = 0;
    send(forgotten.bus.link(a.id), 'too late');
    a.bus.setSecrets({ secret: 'new' });
    await scene.soon('refusals', () => forgotten.refusals.length > 2);
    assert.deepEqual(a.events, ['down 3']);
    assert.match(forgotten.refusals.at(-1)!, /cluster-secret differs/);
    assert.match(JSON.stringify(warnings(a)[0]), /closed the link with host3:1000, which used a secret that has been/);
  }));

test('a link that can not be renewed stays up, is reported, and is renewed later', () =>
  new Scene().run(async (scene) => {
    const [a, b] = [await scene.node(1), await scene.node(2)];
    await scene.link(a, b);
    const [transport] = scene.transports;
    const { connect } = transport;
    transport.connect = () => Promise.reject(new Error('a firewall is in the way'));
    for (const { bus } of [a, b]) bus.setSecrets(BOTH);
    await scene.time.sleep(20_000);
    assert.deepEqual(a.bus.renewals.outdated().stuck, [{ address: b.address, why: 'a firewall is in the way' }]);
    assert.equal(warnings(a).length, 1);
    transport.connect = connect;
    await scene.soon('the new secret', () => [a, b].flatMap(onOldSecret).length === 0);
    assert.deepEqual([a.events, a.bus.renewals.outdated().stuck], [['up 2'], []]);
  }));

test('whenever the network breaks during a renewal, one link with the new secret follows', async () => {
  for (let ms = 0.5; ms < 10; ms++)
    await new Scene(1, { ...CALM, delay: { kind: 'fixed', ms: 1 } }).run(async (scene) => {
      const ends = [await scene.node(1), await scene.node(2)];
      await scene.link(ends[0], ends[1]);
      for (const { bus } of ends) bus.setSecrets(BOTH);
      await scene.time.sleep(ms);
      scene.network.reset('host1', 'host2');
      await scene.time.sleep(3000);
      assert.deepEqual(ends[0].events, ['up 2', 'down 2', 'up 2']);
      assert.deepEqual(ends.flatMap(onOldSecret), []);
      assert.deepEqual([scene.transports[0].open, scene.transports[1].open], [1, 1]);
    });
});
