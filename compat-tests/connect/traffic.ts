/** Keeps a client busy with every way of writing. Each write increments a key of its own, so its runs can be counted. */
import assert from 'node:assert/strict';
import type { GrammeClient } from '../../src/client.ts';
import type { TestCluster } from '../harness/cluster.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { kept } from './clients.ts';

type Way = (client: GrammeClient, key: string) => Promise<unknown>;

const throwFirst = (results: [Error | null, unknown][] | null) => {
  for (const [error] of results ?? assert.fail('ABORTED: EXEC has returned null')) if (error) throw error;
};

const WAYS: Record<string, Way> = {
  plain: (client, key) => client.incr(key),
  automatic: (client, key) => Promise.all([client.get(key), client.incr(key)]),
  pipeline: (client, key) => client.pipeline().get(key).incr(key).exec().then(throwFirst),
  async watch(client, key) {
    await client.watch(key);
    await sleep(5);
    throwFirst(await client.multi().incr(key).exec());
  },
  async multi(client, key) {
    const queued = Promise.allSettled([client.multi({ pipeline: false }), sleep(5).then(() => client.incr(key))]);
    await queued;
    throwFirst(await client.exec());
  },
  async wait(client, key) {
    await client.incr(key);
    await client.wait(1, 100);
  },
};

export class Traffic {
  private readonly errors: string[] = [];
  private readonly acknowledged = new Set<string>();
  private readonly sent: string[] = [];
  private readonly counts = new Map<string, number>();
  private readonly loops: Promise<void>[];
  private isOver = false;

  constructor(scope: Scope, parent: GrammeClient, ways = Object.keys(WAYS)) {
    atEnd(scope, () => (this.isOver = true));
    this.loops = ways.map((name) => {
      const options = { enableAutoPipelining: name === 'automatic', lazyConnect: true, enableOfflineQueue: false };
      return this.run(name, name === 'plain' ? parent : kept(scope, parent.duplicate(options)));
    });
  }

  private async run(name: string, client: GrammeClient): Promise<void> {
    this.counts.set(name, 0);
    if (client.status === 'wait') await client.connect();
    for (let n = 0; !this.isOver; n++, await sleep(5)) {
      const key = `${name}:${n}`;
      this.sent.push(key);
      try {
        await WAYS[name](client, key);
        this.acknowledged.add(key);
        this.counts.set(name, this.counts.get(name)! + 1);
      } catch (error) {
        this.errors.push(`${key}: ${(error as { code?: string }).code} ${(error as Error).message}`);
      }
    }
  }

  /** Resolves when every way has had further writes acknowledged. */
  progress(): Promise<void> {
    const before = new Map(this.counts);
    return eventually(() => {
      for (const [name, count] of before) assert.ok(this.counts.get(name)! > count + 2, `${name} has stalled`);
    });
  }

  /**
   * Checks that no write has run twice and no acknowledged one is missing, and returns the errors.
   * @param hadKills true if a write that was acknowledged may wait for repair
   */
  async stop(cluster: TestCluster, hadKills = false): Promise<string[]> {
    await this.progress();
    this.isOver = true;
    await Promise.all(this.loops);
    if (hadKills) await cluster.callAll('DYNAMO', 'REPAIR');
    const values = (await cluster.up[0].call('MGET', ...this.sent)) as (string | null)[];
    const wrong = this.sent.filter((key, i) => values[i] !== '1' && (values[i] !== null || this.acknowledged.has(key)));
    assert.deepEqual(wrong, []);
    return this.errors;
  }
}
