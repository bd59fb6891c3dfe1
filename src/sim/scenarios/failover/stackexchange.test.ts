// @isolation simulated
/** A multiplexer of StackExchange.Redis that does not route by key sees one master, in plain and in Sentinel mode. */
import assert from 'node:assert/strict';
import { SEARCH_MS } from '../../../server/failover/multiplexer-roles.ts';
import { FORGET_MS } from '../../../server/failover/sentinel-multiplexers.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { SentinelScene, sentinelOf } from '../../scenes/sentinel-scene.ts';
import { SimClient } from '../../world/client.ts';

const REFUSED = 'ERR This instance has cluster support disabled';
const NAME = 'CLIENT SETINFO lib-name SE.Redis';
const DATABASES = 'CONFIG GET databases';
const [ID, OTHER_ID] = ['\r\n\xff', 'other'].map((start) => start.padEnd(16, '.'));
const RECONNECT_MS = 50;
const SWITCH_MS = 3000;

/** A connection that is opened again whenever it ends. Its `role` is null meanwhile. */
interface Link {
  readonly at: Machine;
  readonly client: SimClient;
  readonly handshake: string[];
  role: string | null;
  map: string;
}

class Scene extends SentinelScene {
  private readonly links: Link[] = [];
  private sockets = 0;

  constructor(nodes: number, settings: string[][] = []) {
    super(nodes, [['databases', '16'], ...settings]);
  }

  /** Returns a client on the host of the .NET programs. */
  onHost(): SimClient {
    return new SimClient(this.network, this.time, '10.2.0.1', ++this.sockets);
  }

  async replies(client: SimClient, at: Machine, ...lines: string[]): Promise<string[]> {
    const commands = lines.map((line) => line.split(' '));
    const outcomes = await client.pipeline(at.address, commands, 10_000);
    return outcomes.map((outcome) => (outcome.kind === 'ok' ? String(outcome.reply) : outcome.message));
  }

  async listen(at: Machine): Promise<void> {
    await this.replies(this.onHost(), sentinelOf(at), 'SUBSCRIBE +sentinel');
  }

  async link(at: Machine, id = ID, client = this.onHost()): Promise<Link> {
    const handshake = [NAME, DATABASES, 'INFO replication', 'CLUSTER NODES', `ECHO ${id}`];
    const link: Link = { at, client, handshake, role: null, map: '' };
    client.onLost = () => (link.role = null);
    this.links.push(link);
    await this.shakeHands(link);
    return link;
  }

  async subscriber(at: Machine, channel: string, id = ID) {
    const session = await this.session(at, ...NAME.split(' '));
    await session.send('ECHO', id);
    await session.send('SUBSCRIBE', channel);
    return session;
  }

  private async shakeHands(link: Link): Promise<void> {
    link.role = 'connecting';
    const [, , info, map] = await this.replies(link.client, link.at, ...link.handshake);
    if (link.role !== null) link.role = /role:(\w+)/.exec(info)?.[1] ?? null;
    link.map = map;
  }

  /** Lets time pass, while all links that have ended connect again. */
  async pass(ms: number, check = () => {}): Promise<void> {
    for (let left = ms; left > 0; left -= RECONNECT_MS) {
      for (const link of this.links) if (link.role === null) void this.shakeHands(link);
      await this.time.sleep(RECONNECT_MS);
      check();
    }
  }

  /** Connects a multiplexer in Sentinel mode. Its first link leads to the master. */
  async follow() {
    const { master, others } = await this.begin();
    await this.listen(others[0]);
    const links = [await this.link(master), await this.link(others[0]), await this.link(others[1])];
    return { master, others, links };
  }
}

const mastersOf = (links: Link[]) => links.filter(({ role }) => role === 'master').map(({ at }) => at.name);
const version = (text: string) => `CLIENT SETINFO lib-ver ${text}`;

test('CLUSTER is refused only to a multiplexer that would use all masters in turn', () => {
  const s = new Scene(2);
  return s.play(async () => {
    for (const [isRefused, ...lines] of [
      [true, NAME, DATABASES],
      [true, `${NAME}-aspnet`, version('3.1.31.0'), DATABASES],
      [true, NAME, version('2.7.20.1'), DATABASES],
      [true, NAME, version('2.13.17'), DATABASES],
      [false, NAME, version('2.7.17.1'), DATABASES],
      [false, NAME, version('2.6.122'), DATABASES],
      [false, NAME, 'CONFIG GET timeout'],
      [false, 'ACL SETUSER app on nopass +@all -config', 'AUTH app x', NAME, DATABASES],
      [false, 'CLIENT SETINFO lib-name ioredis', DATABASES],
    ] as [boolean, ...string[]][]) {
      const replies = await s.replies(s.client(), s.machines[0], ...lines, 'CLUSTER NODES');
      assert.match(replies.at(-1)!, isRefused ? new RegExp(REFUSED) : /myself/, String(lines));
    }
  });
});

for (const directive of ['databases 1', 'cluster-enabled yes'])
  longTest(`with ${directive}, a multiplexer gets the map, and all nodes are masters`, () => {
    const s = new Scene(3, [directive.split(' ')]);
    return s.play(async () => {
      for (const { role, map } of (await s.follow()).links)
        assert.deepEqual([role, /myself/.test(map)], ['master', true]);
    });
  });

for (const fault of cases<'stop' | 'kill' | 'isolate' | 'pause'>(['stop', 'isolate'], ['kill', 'pause']))
  scaledTest(`after a ${fault} of the master, Sentinel mode has one master and plain mode keeps its node`, () => {
    const s = new Scene(3);
    return s.play(async () => {
      const { master, others, links } = await s.follow();
      const plain = [await s.link(others[1], OTHER_ID), await s.link(master, OTHER_ID.toUpperCase(), s.client())];
      assert.deepEqual(mastersOf(links), [master.name]);
      assert.equal(links[0].map.match(/connected \d/g)!.length, 3);
      const ended = s[fault](master);
      await s.pass(SWITCH_MS);
      await ended;
      const successor = await s.agreed(others);
      if (fault === 'pause') s.resume(master);
      if (fault === 'pause') await s.pass(SWITCH_MS);
      await Promise.all([s.heal(), s.pass(2 * SWITCH_MS, () => assert.deepEqual(mastersOf(links), [successor.name]))]);
      assert.equal(links[0].role, 'slave');
      for (const { role, map } of plain) assert.deepEqual([role, map], ['master', REFUSED]);
      assert.equal(plain[0].client.connections, 1);
      assert.match((await s.replies(s.onHost(), master, 'INFO replication'))[0], /role:master/);
    });
  });

longTest('a multiplexer is recognised again when all nodes have restarted', () => {
  const s = new Scene(3);
  return s.play(async () => {
    const { master, links } = await s.follow();
    for (const machine of s.machines) s.kill(machine);
    await s.heal();
    await s.pass(SWITCH_MS);
    await s.listen(master);
    await s.pass(SEARCH_MS);
    assert.deepEqual(mastersOf(links), [(await s.agreed()).name]);
  });
});

longTest('of two connections to the master one is the master, also if the first has broken unnoticed', () => {
  const s = new Scene(3);
  return s.play(async () => {
    const { master, links } = await s.follow();
    const second = await s.link(master);
    assert.equal(second.role, 'slave');
    links[0].client.onLost = () => (links[0].role = 'gone');
    await s.pass(2 * SEARCH_MS);
    assert.deepEqual([links[0].role, second.role], ['gone', 'master']);
    const both = [second, await s.link(master)];
    await s.pass(SWITCH_MS, () => assert.ok(mastersOf(both).length <= 1));
    await s.pass(SWITCH_MS, () => assert.equal(mastersOf(both).length, 1));
  });
});

longTest('a master keeps a multiplexer while it is well, and ends its subscriptions when it is cut off', () => {
  const s = new Scene(3);
  return s.play(async () => {
    const { master, others, links } = await s.follow();
    const subscriber = await s.subscriber(master, 'news');
    s.kill(others[0]);
    await s.heal();
    await s.pass(FORGET_MS + SWITCH_MS);
    assert.deepEqual([links[0].client.connections, subscriber.endedAt], [1, null]);
    s.isolate(master);
    await s.pass(SWITCH_MS);
    assert.notEqual(subscriber.endedAt, null);
    assert.deepEqual(mastersOf(links), [(await s.agreed(others)).name]);
  });
});

longTest("a switch ends a program's subscriptions at replicas, and so does its arrival at the master", () => {
  const s = new Scene(3);
  return s.play(async () => {
    const { master, others } = await s.follow();
    s.kill(master);
    await s.pass(500);
    const successor = await s.agreed(others);
    const replica = others.find((machine) => machine !== successor)!;
    const [stray, ...kept] = await Promise.all([
      s.subscriber(replica, 'news'),
      s.subscriber(successor, 'news'),
      s.subscriber(replica, 'news', OTHER_ID),
      s.subscriber(replica, '__Booksleeve_MasterChanged'),
    ]);
    await s.pass(SWITCH_MS);
    assert.notEqual(stray.endedAt, null);
    kept.push(await s.subscriber(replica, 'news'));
    await s.pass(SWITCH_MS);
    for (const { endedAt } of kept) assert.equal(endedAt, null);
    await s.link(successor);
    await s.pass(SWITCH_MS);
    assert.deepEqual(
      kept.map(({ endedAt }) => endedAt !== null),
      [false, false, false, true],
    );
  });
});

longTest('with cluster-commands no, only a multiplexer that has come to the new master loses the former', () => {
  const s = new Scene(3, [['cluster-commands', 'no']]);
  return s.play(async () => {
    const { master, others } = await s.begin();
    await s.listen(others[0]);
    const [former, plain] = [await s.link(master), await s.link(master, OTHER_ID)];
    await s.stop(master);
    const present = await s.link(await s.agreed(others));
    await s.heal();
    await s.pass(SWITCH_MS);
    assert.deepEqual([former.role, present.role, plain.role], ['slave', 'master', 'master']);
  });
});

longTest('a handshake may arrive in pieces, and one without an id is told master', () => {
  const s = new Scene(3);
  return s.play(async () => {
    const [at] = (await s.follow()).others;
    const client = s.onHost();
    const replies = s.replies(client, at, NAME, DATABASES, 'INFO replication');
    await s.time.sleep(300);
    await s.replies(client, at, `ECHO ${ID}`);
    assert.match((await replies)[2], /role:slave/);
    assert.match((await s.replies(s.onHost(), at, NAME, DATABASES, 'INFO replication'))[2], /role:master/);
  });
});
