/**
 * Runs servers and the tool as if each had a container of 512 MB, and records the most memory that any of them takes.
 *
 * A process is told that its machine has that much memory, so no privilege is needed. Its memory is `RssAnon`: what the
 * kernel can't reclaim, and for which a container would be killed.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { Redis } from 'ioredis';
import type { Directives } from '../../../src/index.ts';
import { effort } from '../../../src/sim/effort.ts';
import { Child } from '../../harness/child.ts';
import type { ProcessCluster } from '../../harness/cluster.ts';
import type { ProcessNode } from '../../harness/node.ts';
import { SERVER, TOOL } from '../../harness/project.ts';
import { atEnd, type Scope } from '../../harness/scope.ts';
import { startNode, startNodes } from '../../harness/start.ts';

export const MB = 1024 * 1024;
const MEMORY_BYTES = 512 * MB;
const FREE_SHARE = 1 / 5;
const SAMPLE_MS = 20;

export const VALUE = Buffer.alloc(3 * MB, 'x');
/**
 * A row fails if a queue or batch holds this many values beside a full memory for keys, or holds them twice. The larger
 * number does not fit into the memory at all.
 */
export const COUNT = effort(80, 180);

const PRETEND = `
  import { syncBuiltinESMExports } from 'node:module';
  import os from 'node:os';
  os.totalmem = () => ${MEMORY_BYTES};
  syncBuiltinESMExports();`;
/** In such a container Node.js gives V8 an old generation of this many MB. */
const HEAP_MB = 256;
const NODE_OPTIONS = `--max-old-space-size=${HEAP_MB} --import=data:text/javascript,${encodeURIComponent(PRETEND)}`;
const env = { ...process.env, NODE_OPTIONS };

/** One way in which large values pass through the server or the tool. `run` asserts that the work completes. */
export interface Row {
  readonly name: string;
  /** A program that the row needs. */
  readonly program?: string;
  run(box: Box): Promise<void>;
}

export class Box {
  readonly scope: Scope;
  private readonly processes: (() => Child[])[] = [];
  private peak = { bytes: 0, name: '' };

  constructor(scope: Scope) {
    this.scope = scope;
    const timer = setInterval(() => this.sample(), SAMPLE_MS);
    atEnd(scope, () => clearInterval(timer));
  }

  /** Starts one server with its shipped launcher, whose options affect the memory. */
  async node(directives: Directives = {}): Promise<ProcessNode> {
    const node = await startNode(this.scope, { mode: 'process', command: [SERVER], env, directives });
    this.processes.push(() => [node.child]);
    assert.equal((await node.info('memory')).get('total_system_memory'), String(MEMORY_BYTES));
    return node;
  }

  /** Starts a cluster, or one in each site. Nodes that restart or are added later are measured too. */
  async cluster(count: number, directives: Directives = {}, sites?: string[]): Promise<ProcessCluster> {
    const cluster = await startNodes(this.scope, { mode: 'process', command: [SERVER], env, directives, count, sites });
    this.processes.push(() => cluster.nodes.map(({ child }) => child));
    return cluster;
  }

  tool(...args: string[]): Child {
    const child = new Child(this.scope, [TOOL, ...args], { name: `gramme ${args[0]}`, env });
    this.processes.push(() => [child]);
    return child;
  }

  private sample(): void {
    for (const child of this.processes.flatMap((list) => list())) {
      const bytes = anonymousBytes(child);
      if (bytes > this.peak.bytes) this.peak = { bytes, name: child.name };
    }
  }

  /** Asserts that this share of the memory has stayed free in every process. Returns a line about the peak. */
  assertRoomLeft(freeShare = FREE_SHARE): string {
    this.sample();
    const line = `${this.peak.name} has taken ${Math.round(this.peak.bytes / MB)} of ${MEMORY_BYTES / MB} MB`;
    assert.ok(this.peak.bytes > 0 && this.peak.bytes <= (1 - freeShare) * MEMORY_BYTES, line);
    return line;
  }
}

function anonymousBytes({ pid, hasEnded }: Child): number {
  try {
    return hasEnded
      ? 0
      : 1024 * Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))?.[1] ?? 0);
  } catch {
    return 0;
  }
}

export const keysOf = (prefix: string, count = COUNT) => Array.from({ length: count }, (_, i) => `${prefix}${i}`);

/** Sets the keys to `VALUE`, one after the other. */
export async function fill(redis: Redis, keys: readonly string[]): Promise<void> {
  for (const key of keys) assert.equal(await redis.set(key, VALUE), 'OK');
}

/** Sends all commands at once, and asserts that each reply is `VALUE`. No reply is kept. */
export async function expectValues(redis: Redis, commands: readonly (readonly string[])[]): Promise<void> {
  const check = async ([name, ...args]: readonly string[]) => {
    const reply = await redis.callBuffer(name, ...args);
    assert.ok(Buffer.isBuffer(reply) && reply.equals(VALUE), `${name} ${args[0]} has not returned the value`);
  };
  await Promise.all(commands.map(check));
}
