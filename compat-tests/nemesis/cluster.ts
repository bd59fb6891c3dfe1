/**
 * A cluster of real processes on this machine. Its members can be killed, paused, cut off, emptied, added and removed.
 * Every process is ended by its process id, at the latest when the test's process ends.
 */
import { rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Redis } from 'ioredis';
import { FEW_PARTITIONS, freshDirectory, NODE_FLAGS, removeDirectory, Server, sleep } from '../durability/server.ts';
import { BUS_OFFSET, freePort } from '../harness/ports.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
/** The program under test. `GRAMME_SERVER` can name another build. */
const SERVER = resolve(process.env['GRAMME_SERVER'] ?? join(ROOT, 'bin/gramme-server'));
/** A node has two ports in a row: one for clients, and one for its pages. */
const NODE_PORTS = 2;
const PAGES_OFFSET = 1;
const CALL_TIMEOUT_MS = 5000;
const FORM_TIMEOUT_MS = 20_000;
const POLL_MS = 50;

/** Opens a connection that never repeats or queues commands: the outcome of a command without a reply is unknown. */
export function connectTo(port: number, commandTimeout = CALL_TIMEOUT_MS): Redis {
  const redis = new Redis({
    host: '127.0.0.1',
    port,
    commandTimeout,
    connectTimeout: 1000,
    maxRetriesPerRequest: 0,
    enableOfflineQueue: false,
    enableReadyCheck: false,
    autoResendUnfulfilledCommands: false,
    retryStrategy: () => 50,
  });
  redis.on('error', () => {});
  return redis;
}

/** Waits until a connection can be used; false after a timeout. */
export async function usable(redis: Redis, timeoutMs = CALL_TIMEOUT_MS): Promise<boolean> {
  for (const until = Date.now() + timeoutMs; redis.status !== 'ready'; await sleep(10)) {
    if (redis.status === 'end' || Date.now() > until) return false;
  }
  return true;
}

export function reasonOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Polls until a condition holds; false after a timeout. */
export async function eventually(timeoutMs: number, holds: () => Promise<boolean>): Promise<boolean> {
  for (const until = Date.now() + timeoutMs; ; await sleep(POLL_MS)) {
    if (await holds()) return true;
    if (Date.now() > until) return false;
  }
}

/** Directives for all nodes, or a function of a node's port. */
type Argument = string | ((port: number) => string);

/** Directives that give each node a metrics port. */
export const PAGES: readonly Argument[] = ['--metrics-port', (port) => String(port + PAGES_OFFSET)];

/** A node: its ports and directory, and its present process. */
export class Member {
  readonly port: number;
  readonly directory: string;
  server: Server;
  /** Its id in the cluster, which changes when its disk is emptied. */
  id = '';
  state: 'up' | 'paused' | 'down' = 'up';
  /** A connection for commands about the node itself. */
  private admin: Redis | null = null;
  private readonly args: string[];

  constructor(port: number, args: readonly Argument[]) {
    this.port = port;
    this.directory = freshDirectory('gramme-nemesis-');
    this.args = [...NODE_FLAGS, '--no-parallel-scavenge', SERVER, '--bind', '127.0.0.1', '--port', String(port)];
    this.args.push('--dir', this.directory);
    for (const arg of args) this.args.push(typeof arg === 'string' ? arg : arg(port));
    this.server = this.spawn();
  }

  get name(): string {
    return String(this.port);
  }

  /** The address of its metrics port, in a cluster that was started with PAGES. */
  get pages(): string {
    return `http://127.0.0.1:${this.port + PAGES_OFFSET}`;
  }

  private spawn(): Server {
    return new Server(process.execPath, this.args, this.port);
  }

  /** Sends a command to this node. */
  async call(command: string, ...args: string[]): Promise<unknown> {
    if (this.admin === null || this.admin.status === 'end') this.admin = connectTo(this.port);
    if (!(await usable(this.admin))) throw new Error(`${this.name} can not be reached`);
    return this.admin.call(command, ...args);
  }

  /** Fields of INFO. */
  async info(section: string): Promise<Map<string, string>> {
    const lines = String(await this.call('INFO', section)).split('\r\n');
    return new Map(lines.map((line) => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 1)]));
  }

  async ready(): Promise<void> {
    await this.server.ready();
    this.id = String(await this.call('CLUSTER', 'MYID'));
  }

  /** kill -9. */
  async kill(): Promise<void> {
    this.state = 'down';
    await this.server.kill();
  }

  /** Starts it again with the data that its process left. */
  async restart(): Promise<void> {
    this.server = this.spawn();
    await this.ready();
    this.state = 'up';
  }

  /** Starts it again with an empty disk. The node must be down. */
  async restartEmpty(): Promise<void> {
    rmSync(this.directory, { recursive: true, force: true });
    await this.restart();
  }

  pause(): void {
    this.state = 'paused';
    this.server.child.kill('SIGSTOP');
  }

  resume(): void {
    this.server.child.kill('SIGCONT');
    this.state = 'up';
  }

  async end(): Promise<void> {
    this.state = 'down';
    this.admin?.disconnect();
    await this.server.kill();
    removeDirectory(this.directory);
  }
}

export class TestCluster {
  /** Its members, without nodes that have left. */
  members: Member[] = [];
  private readonly args: readonly Argument[];

  private constructor(args: readonly Argument[]) {
    this.args = args;
  }

  /** Starts a number of nodes at once, and waits until they form a cluster. */
  static async start(nodes: number, ...directives: Argument[]): Promise<TestCluster> {
    const ports = await Promise.all(Array.from({ length: nodes }, () => freePort(NODE_PORTS)));
    const seeds = ports.map((port) => `127.0.0.1:${port + BUS_OFFSET}`).join(' ');
    const args: Argument[] = ['--cluster-seeds', seeds, '--cluster-auto-join', 'yes', '--cluster-secret', 'nemesis'];
    args.push('--enable-debug-command', 'yes', ...FEW_PARTITIONS, ...directives);
    const cluster = new TestCluster(args);
    try {
      for (const port of ports) cluster.members.push(new Member(port, args));
      await Promise.all(cluster.members.map((m) => m.ready()));
      await cluster.settled();
      return cluster;
    } catch (error) {
      await cluster.end();
      throw error;
    }
  }

  get up(): Member[] {
    return this.members.filter((m) => m.state === 'up');
  }

  /** Resolves when all nodes own their partitions and no transfer is running. */
  async settled(timeoutMs = FORM_TIMEOUT_MS): Promise<void> {
    let last = '';
    const ok = await eventually(timeoutMs, async () => {
      const states = await Promise.all(
        this.members.map(async (m) => {
          const cluster = new Map(
            String(await m.call('CLUSTER', 'INFO'))
              .split('\r\n')
              .map((line) => line.split(':') as [string, string]),
          );
          const moving = (await m.info('dynamo')).get('partitions_moving');
          return `${m.name} ${cluster.get('cluster_state')}, ${cluster.get('cluster_size')} nodes, ${moving} moving`;
        }),
      ).catch((error) => [reasonOf(error)]);
      last = states.join('; ');
      return states.every((s) => s.endsWith(`ok, ${this.members.length} nodes, 0 moving`));
    });
    if (!ok) throw new Error(`the cluster of ${this.members.length} has not settled: ${last}`);
  }

  /** Adds a new node, which joins by itself. */
  async add(): Promise<Member> {
    const member = new Member(await freePort(NODE_PORTS), this.args);
    try {
      await member.ready();
    } catch (error) {
      await member.end();
      throw error;
    }
    this.members.push(member);
    return member;
  }

  /** Commits a layout without a node that wants to leave. */
  async planWithout(member: Member): Promise<void> {
    const other = this.up.find((m) => m !== member)!;
    await other.call('DYNAMO', 'LEAVE', member.id);
    // the other nodes have to hear first that it wants to leave
    const planned = await eventually(CALL_TIMEOUT_MS, async () => (await other.call('DYNAMO', 'PLAN')) !== null);
    if (!planned) throw new Error(`${other.name} plans nothing, though ${member.name} wishes to leave`);
    await other.call('DYNAMO', 'COMMIT');
  }

  async end(): Promise<void> {
    await Promise.all(this.members.map((m) => m.end()));
    this.members = [];
  }
}
