/**
 * Clients that send one command after another and measure the time between replies. It shows what a client notices when
 * a node that it is not connected to goes away.
 */
import { connected, connectTo } from '../harness/clients.ts';
import type { TestNode } from '../harness/node.ts';
import { reasonOf, sleep } from '../harness/waiting.ts';

const CLIENTS_PER_NODE = 4;
/**
 * The rest after every fourth command, in ms. On two cores busy clients would slow down the servers that they measure.
 */
const REST_MS = 20;

/** Measurements since the last call of `lap`. */
export interface Lap {
  /** Replies per second. */
  rate: number;
  /** Waits for replies, in ms: the 99th percentile and the longest. Replies that are still missing count as well. */
  p99: number;
  longest: number;
}

export interface Watch {
  /** Stops the clients. */
  stop(): Promise<void>;
  /** Longest time between two replies of each client since the last call, in ms, longest first. */
  gaps(): number[];
  lap(): Lap;
  /** Error replies and broken connections. */
  errors: string[];
  replies: number;
}

/** Keeps clients of some nodes busy with writes, reads and increments of keys all over the ring. */
export async function watch(nodes: readonly TestNode[]): Promise<Watch> {
  let stopping = false;
  const clients: { last: number; longest: number; waiting: boolean }[] = [];
  const errors: string[] = [];
  let waits: number[] = [];
  let lapBegan = performance.now();
  const result: Watch = {
    errors,
    replies: 0,
    gaps() {
      const now = performance.now();
      // replies that are still missing count as well
      const list = clients.map((c) => Math.max(c.longest, now - c.last));
      for (const c of clients) c.longest = 0;
      return list.sort((a, b) => b - a);
    },
    lap() {
      const now = performance.now();
      const rate = (waits.length * 1000) / (now - lapBegan);
      lapBegan = now;
      waits.push(...clients.filter((c) => c.waiting).map((c) => now - c.last));
      waits.sort((a, b) => a - b);
      const [p99, longest] = [waits[Math.floor(waits.length * 0.99)] ?? 0, waits.at(-1) ?? 0];
      waits = [];
      return { rate, p99, longest };
    },
    async stop() {
      stopping = true;
      await ended;
    },
  };
  const loop = async (node: TestNode, n: number) => {
    const redis = await connected(connectTo(node.port));
    const client = { last: performance.now(), longest: 0, waiting: false };
    clients.push(client);
    for (let i = 0; !stopping; i++) {
      const key = `steady:${node.port}:${n}:${i % 1000}`;
      client.waiting = true;
      try {
        if (i % 4 < 2) await redis.set(key, String(i));
        else if (i % 4 === 2) await redis.get(`steady:${node.port}:${n}:${(i * 7) % 1000}`);
        else await redis.incr(`steady-count:${i % 100}`);
      } catch (error) {
        errors.push(`${node.name}: ${reasonOf(error)}`);
        await sleep(REST_MS);
      }
      const now = performance.now();
      client.waiting = false;
      waits.push(now - client.last);
      client.longest = Math.max(client.longest, now - client.last);
      client.last = now;
      result.replies++;
      if (i % 4 === 0) {
        await sleep(REST_MS);
        client.last = performance.now();
      }
    }
    redis.disconnect();
  };
  const ended = Promise.all(nodes.flatMap((m) => Array.from({ length: CLIENTS_PER_NODE }, (_, n) => loop(m, n))));
  return result;
}
