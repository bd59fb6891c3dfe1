/** Clients that write all the time, through whichever nodes are offered to them, and remember what was acknowledged. */

import assert from 'node:assert/strict';
import type { ConnectionOptions } from 'node:tls';
import { Redis } from 'ioredis';
import { effort } from '../../src/sim/effort.ts';
import { DEADLINE_MS, eventually, sleep } from '../harness/waiting.ts';

export interface Endpoint {
  host: string;
  port: number;
  password?: string;
  tls?: ConnectionOptions;
}

const WRITERS = 2;
/** A writer whose container has vanished gets no answer, and turns to the next node after this time. */
const WRITER_TIMEOUT_MS = 3000;
const WRITES_PER_CONNECTION = 10;
/** Every check reads all writes so far, so a long story pays for each of them many times. */
const PAUSE_MS = effort(100, 5);
/** Writes that are read at once: a command's timeout runs while it waits behind the others. */
const READ_AT_ONCE = 500;
/** Members go into few sets, so that all nodes write to the same keys. */
const SETS = 8;
/** Writes that must be acknowledged between two checks. */
const PROGRESS = 10;

/** A client that gives up at the first failure, and so never sends a command twice. */
export async function withClient<T>(
  endpoint: Endpoint,
  use: (client: Redis) => Promise<T>,
  timeoutMs = DEADLINE_MS,
): Promise<T> {
  const once = { retryStrategy: null, enableReadyCheck: false, connectTimeout: timeoutMs, commandTimeout: timeoutMs };
  const client = new Redis({ ...endpoint, ...once, lazyConnect: true });
  // the command that it concerns fails too
  client.on('error', () => {});
  try {
    await client.connect();
    return await use(client);
  } finally {
    client.disconnect();
  }
}

/** Write number n sets `key:n` if n is even, and otherwise adds n to a set. */
const isString = (n: number) => n % 2 === 0;
const setOf = (n: number) => `set:${(n >> 1) % SETS}`;

function write(client: Redis, n: number): Promise<unknown> {
  return isString(n) ? client.set(`key:${n}`, `value ${n}`) : client.sadd(setOf(n), n);
}

export type Reader = (client: Redis, writes: number[]) => Promise<boolean[]>;

/** Reads as a program does. */
const byCommands: Reader = (client, writes) =>
  Promise.all(
    writes.map(async (n) =>
      isString(n) ? (await client.get(`key:${n}`)) === `value ${n}` : (await client.sismember(setOf(n), n)) === 1,
    ),
  );

/** Reads the node's own copy, for which it asks no other. */
export const ownCopy: Reader = async (client, writes) => {
  const peek = async (key: string) => ((await client.call('DYNAMO', 'PEEK', key)) as [string, string[]])[1];
  const sets = await Promise.all(Array.from({ length: SETS }, (_, i) => peek(`set:${i}`)));
  const members = new Set(sets.flat());
  return Promise.all(
    writes.map(async (n) => (isString(n) ? (await peek(`key:${n}`)).includes(`value ${n}`) : members.has(String(n)))),
  );
};

export async function assertHas(endpoint: Endpoint, writes: number[], reader = byCommands): Promise<void> {
  const found: boolean[] = [];
  await withClient(endpoint, async (client) => {
    for (let at = 0; at < writes.length; at += READ_AT_ONCE)
      found.push(...(await reader(client, writes.slice(at, at + READ_AT_ONCE))));
  });
  const lost = writes.filter((_, i) => !found[i]);
  const which = lost.slice(0, 10).join(', ');
  assert.equal(
    lost.length,
    0,
    `${endpoint.host} lacks ${lost.length} of ${writes.length} acknowledged writes: ${which}`,
  );
}

export class Load {
  /** Why writes have failed. */
  readonly failures: string[] = [];
  private readonly done: number[] = [];
  private readonly writers: Promise<void>[];
  private next = 0;
  private turn = 0;
  private isStopped = false;
  private readonly endpoints: () => Endpoint[];

  constructor(endpoints: () => Endpoint[]) {
    this.endpoints = endpoints;
    this.writers = Array.from({ length: WRITERS }, () => this.keepWriting());
  }

  /** Waits until some more writes are acknowledged. Resolves with all that are so far. */
  async acknowledged(): Promise<number[]> {
    const wanted = this.done.length + PROGRESS;
    await eventually(() => assert.ok(this.done.length >= wanted, `writes fail: ${this.failures.at(-1)}`));
    return [...this.done];
  }

  /** Asserts that writes go on, and that each node gives all that were acknowledged. */
  async check(): Promise<void> {
    const writes = await this.acknowledged();
    const endpoints = this.endpoints();
    assert.notEqual(endpoints.length, 0, 'no node is offered to clients');
    await Promise.all(endpoints.map((endpoint) => assertHas(endpoint, writes)));
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.all(this.writers);
  }

  private async keepWriting(): Promise<void> {
    while (!this.isStopped) {
      const offered = this.endpoints();
      if (offered.length > 0)
        await withClient(
          offered[this.turn++ % offered.length],
          (client) => this.writeSome(client),
          WRITER_TIMEOUT_MS,
        ).catch((error) => this.failures.push(error.message));
      await sleep(PAUSE_MS);
    }
  }

  private async writeSome(client: Redis): Promise<void> {
    for (let i = 0; i < WRITES_PER_CONNECTION; i++) {
      const n = this.next++;
      await write(client, n);
      this.done.push(n);
      await sleep(PAUSE_MS);
    }
  }
}
