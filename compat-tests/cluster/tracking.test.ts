// @isolation exclusive
/**
 * Caching clients (`CLIENT TRACKING`) at every node of clusters of three and five. Whichever node takes a write, no
 * client keeps the old value for longer than a message takes. This also holds when nodes lose their links, and when one
 * dies.
 */

import assert from 'node:assert/strict';
import { after, before, describe } from 'node:test';
import { createClient } from 'redis';
import { cases, SEED, scaledTest } from '../../src/sim/effort.ts';
import { killLeftovers, sleep } from '../durability/server.ts';
import { Prng } from '../harness/prng.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { eventually, TestCluster } from '../nemesis/cluster.ts';

const KEYS = 24;
/** How long a message may take on a busy machine, in ms. */
const MESSAGE_MS = 500;
/** Time until a lost link is noticed and all clients have been told, in ms. */
const FOUND_OUT_MS = 2500;
/** Between two turns of a client, in ms. It is short beside the times that are judged. */
const REST_MS = 20;

const random = new Prng(SEED);

const connect = async (port: number, caches: boolean) => {
  const client = createClient({
    RESP: 3,
    socket: { port, reconnectStrategy: 50 },
    disableOfflineQueue: true,
    ...(caches && { clientSideCache: { ttl: 0, maxEntries: 0 } }),
  });
  client.on('error', () => {});
  await client.connect();
  return client;
};
type Client = Awaited<ReturnType<typeof connect>>;

/** The writes of a key, with the times of their acknowledgements. */
interface Written {
  version: number;
  at: number;
}

/** Writers and caching readers at some nodes. Collects values of the readers that were too old. */
class Traffic {
  readonly stale: string[] = [];
  reads = 0;
  private readonly written: Written[][] = Array.from({ length: KEYS }, () => [{ version: 0, at: 0 }]);
  private readonly last = new Array<number>(KEYS).fill(0);
  private readonly writers: Client[];
  private readonly readers: Client[];
  private stopping = false;
  private readonly loops: Promise<void>[] = [];

  constructor(writers: Client[], readers: Client[]) {
    this.writers = writers;
    this.readers = readers;
  }

  static async at(ports: readonly number[], writers = ports): Promise<Traffic> {
    const all = (list: readonly number[], caches: boolean) => Promise.all(list.map((port) => connect(port, caches)));
    return new Traffic(await all(writers, false), await all(ports, true));
  }

  /** Strings may be read from any replica, hashes only from their coordinator. */
  private async read(reader: Client, i: number): Promise<number> {
    return Number((await (i % 2 === 0 ? reader.get(`k${i}`) : reader.hGet(`k${i}`, 'f'))) ?? 0);
  }

  private async write(i: number): Promise<void> {
    const versions = this.written[i];
    // a write without an answer may have happened
    const version = ++this.last[i];
    const writer = this.writers[(i + version) % this.writers.length];
    const value = `${version}`;
    await (i % 2 === 0 ? writer.set(`k${i}`, value) : writer.hSet(`k${i}`, 'f', value));
    versions.push({ version, at: performance.now() });
  }

  /** @param slack how many ms a value may be behind the last acknowledged one */
  start(slack = MESSAGE_MS): void {
    this.stopping = false;
    const loop = async (turn: () => Promise<void>) => {
      while (!this.stopping) {
        await turn().catch(() => sleep(20));
        await sleep(REST_MS);
      }
    };
    for (let i = 0; i < KEYS; i++)
      this.loops.push(
        loop(async () => {
          await this.write(i);
          await sleep(random.int(300));
        }),
      );
    for (const [n, reader] of this.readers.entries())
      this.loops.push(
        loop(async () => {
          for (let i = 0; i < KEYS; i++) {
            const since = performance.now() - slack;
            const least = this.written[i].findLast((x) => x.at < since)!;
            const found = await this.read(reader, i);
            this.reads++;
            const told = `reader ${n} had ${found} of k${i}, which was ${slack} ms old`;
            if (found < least.version && !this.stale.includes(told)) this.stale.push(told);
          }
        }),
      );
  }

  async stop(): Promise<void> {
    this.stopping = true;
    await Promise.all(this.loops.splice(0));
  }

  /** Readers whose value is not the last one that was written. */
  async old(): Promise<string[]> {
    const old: string[] = [];
    for (const [n, reader] of this.readers.entries())
      for (let i = 0; i < KEYS; i++) {
        const found = await this.read(reader, i);
        const { version } = this.written[i].at(-1)!;
        if (found < version) old.push(`reader ${n} keeps ${found} of k${i}, it is ${version}`);
      }
    return old;
  }

  /** Reads that were answered from the clients' caches. */
  get hits(): number {
    return this.readers.reduce((sum, reader) => sum + reader.clientSideCache!.stats().hitCount, 0);
  }

  end(): void {
    for (const client of [...this.writers, ...this.readers]) client.destroy();
  }
}

for (const nodes of cases([3], [5]))
  describe(`${nodes} nodes`, () => {
    let cluster: TestCluster;
    let traffic: Traffic;
    before(async () => {
      cluster = await TestCluster.start(nodes);
      traffic = await Traffic.at(cluster.members.map((m) => m.port));
    });
    after(async () => {
      traffic?.end();
      await cluster?.end();
      await killLeftovers();
    });

    scaledTest('values are cached, and old ones are dropped', async (t) => {
      traffic.start();
      await sleep(2000);
      await traffic.stop();
      await sleep(MESSAGE_MS);
      assert.deepEqual(traffic.stale, []);
      assert.deepEqual(await traffic.old(), []);
      t.diagnostic(`${traffic.reads} reads, ${traffic.hits} of them answered by the clients themselves`);
      const { hits } = traffic;
      assert.deepEqual(await traffic.old(), []);
      assert.equal(traffic.hits - hits, KEYS * nodes);
    });

    scaledTest('each change is announced once, after the reply', async () => {
      const [a, b] = await Promise.all([0, 1].map((i) => RawConnection.connect('127.0.0.1', cluster.members[i].port)));
      const say = (line: string, to = a) => to.send(line.split(' '));
      await say('HELLO 3');
      assert.equal(await say('CLIENT TRACKING ON BCAST PREFIX once:'), '+OK\r\n');
      for (let i = 0; i < 20; i++) await say(`SET once:${i} 1`, b);
      await sleep(MESSAGE_MS);
      const told = a.pushes.flatMap((push) => push.match(/once:\d+/g) ?? []);
      assert.deepEqual(told.sort(), Array.from({ length: 20 }, (_, i) => `once:${i}`).sort());
      await Promise.all([a.close(), b.close()]);
    });

    /** A client with these options sends lines at once for each of 20 keys. Returns the keys that it is told of. */
    async function told(options: string, name: string, lines: string[], other?: string): Promise<string[]> {
      const [a, b] = await Promise.all([0, 1].map((i) => RawConnection.connect('127.0.0.1', cluster.members[i].port)));
      await a.send(['HELLO', '3']);
      assert.equal(await a.send(`CLIENT TRACKING ${options}`.split(' ')), '+OK\r\n');
      for (const key of twenty(name)) {
        a.write(Buffer.concat(lines.map((line) => encodeCommand(line.replace('%', key).split(' ')))));
        for (const _ of lines) assert.doesNotMatch(await a.next(), /^-/m);
        if (other !== undefined) await b.send(other.replace('%', key).split(' '));
      }
      await sleep(MESSAGE_MS);
      await Promise.all([a.close(), b.close()]);
      return a.pushes.flatMap((push) => push.match(/\w+:\d+/g) ?? []).sort();
    }
    const twenty = (name: string) => Array.from({ length: 20 }, (_, i) => `${name}:${i}`).sort();

    scaledTest('a client is told of its own writes once, and with NOLOOP of those of others', async () => {
      const again = await told('ON NOLOOP', 'again', ['GET %', 'INCR %', 'GET %'], 'INCR %');
      assert.deepEqual([...new Set(again)], twenty('again'));
      assert.deepEqual(await told('ON', 'own', ['GET %', 'INCR %']), twenty('own'));
      assert.deepEqual(await told('ON', 'read', ['MULTI', 'GET %', 'EXEC']), []);
      // a node that is no home of a key does not learn who has changed it
      if (nodes > 3) return;
      assert.deepEqual(await told('ON BCAST PREFIX all:', 'all', ['INCR %']), twenty('all'));
      assert.deepEqual(await told('ON NOLOOP', 'quiet', ['GET %', 'INCR %']), []);
    });

    scaledTest('what a script reads within a transaction is tracked', async () => {
      const lines = ['MULTI', "EVAL return(redis.call('get',KEYS[1])) 1 %", 'EXEC'];
      assert.deepEqual(await told('ON', 'script', lines, 'SET % 1'), twenty('script'));
    });

    scaledTest('clients drop an expired key before it is removed', async () => {
      const client = await connect(cluster.members[0].port, true);
      const began = performance.now();
      for (let i = 0; i < 6; i++) await client.set(`short:${i}`, 'v', { expiration: { type: 'PX', value: 1000 } });
      const read = () => Promise.all(Array.from({ length: 6 }, (_, i) => client.get(`short:${i}`)));
      while ((await read()).some((value) => value !== null)) await sleep(20);
      const ms = performance.now() - began;
      assert.ok(ms >= 1000 && ms < 2000 + MESSAGE_MS, `${ms} ms`);
      assert.ok(client.clientSideCache!.stats().hitCount > 0);
      client.destroy();
    });

    scaledTest(nodes === 3 ? 'two nodes lose their link' : 'a node dies', async () => {
      const [a, b] = cluster.members;
      const dies = cluster.members.at(-1)!;
      if (nodes === 3) await a.call('DYNAMO', 'LINKS', 'CUT', b.id);
      else await dies.kill();
      traffic.start(FOUND_OUT_MS);
      await sleep(FOUND_OUT_MS + 2000);
      await traffic.stop();
      assert.deepEqual(traffic.stale, []);
      if (nodes === 3) await a.call('DYNAMO', 'LINKS', 'HEAL', b.id);
      else await dies.restart();
      let old: string[] = [];
      await eventually(FOUND_OUT_MS, async () => (old = await traffic.old()).length === 0);
      assert.deepEqual(old, []);
    });
  });
