/** A server under test, in either of its two forms: a child process, or embedded in the test's own process. */
import { rmSync } from 'node:fs';
import type { Redis, RedisOptions } from 'ioredis';
import type { Directives, RunningCluster, RunningServer } from '../../src/index.ts';
import { Child } from './child.ts';
import { connected, connectTo, fieldsOf, HOST } from './clients.ts';
import { BUS_OFFSET } from './ports.ts';
import type { Scope } from './scope.ts';

/** A process has three ports in a row: for clients, for its metrics, and for other sites. */
export const NODE_PORTS = 3;
export const metricsPortOf = (port: number) => port + 1;
export const sitePortOf = (port: number) => port + 2;
export const siteAddressOf = (port: number) => `${HOST}:${sitePortOf(port)}`;
export const busAddressOf = (port: number) => `${HOST}:${port + BUS_OFFSET}`;

export type NodeState = 'up' | 'paused' | 'down';

export abstract class TestNode {
  readonly host = HOST;
  readonly port: number;
  /** The name of its site, or '' without sites. */
  readonly site: string;
  /** Its id in the cluster, known once the cluster has settled. It changes when the node's disk is emptied. */
  id = '';
  /** Options of the connections that the harness opens, such as a password. A test may change them. */
  clientOptions: RedisOptions;
  private admin: Redis | null = null;
  private readonly clients: Redis[] = [];

  constructor(port: number, site: string, clientOptions: RedisOptions) {
    this.port = port;
    this.site = site;
    this.clientOptions = clientOptions;
  }

  abstract get state(): NodeState;
  /** Stops it as SIGSTOP does. */
  abstract pause(): void;
  abstract resume(): void;
  /** Ends it as SIGKILL does. Its data stays. */
  abstract kill(): Promise<void>;
  /** Kills it if it runs, starts it with the data that it had, and resolves when it serves. */
  abstract restart(): Promise<void>;

  get name(): string {
    return String(this.port);
  }

  get url(): string {
    return `redis://${this.host}:${this.port}`;
  }

  /** The arguments that point the tool or `redis-cli -h` at it: `--port 1234`. */
  get at(): string[] {
    return ['--port', String(this.port)];
  }

  /** Opens a connection, which is closed when the node's scope ends. */
  connect(options: RedisOptions = {}): Promise<Redis> {
    const redis = connectTo(this.port, { ...this.clientOptions, ...options });
    this.clients.push(redis);
    return connected(redis);
  }

  /** Sends a command on a connection that all callers share. */
  async call(command: string, ...args: (string | number | Buffer)[]): Promise<unknown> {
    this.admin ??= connectTo(this.port, this.clientOptions);
    return (await connected(this.admin)).call(command, ...args);
  }

  async info(...sections: string[]): Promise<Map<string, string>> {
    return fieldsOf(await this.call('INFO', ...sections));
  }

  /** Closes the connection of `call`, so that the next call does not meet one that a fault has broken. */
  protected forgetConnection(): void {
    this.admin?.disconnect();
    this.admin = null;
  }

  /** Closes all connections that the harness has opened to it. */
  disconnect(): void {
    this.forgetConnection();
    for (const redis of this.clients.splice(0)) redis.disconnect();
  }
}

/** What a process is started with. A test may change it before a restart. */
export interface Launch {
  /** The program and its first arguments, which may include a configuration file. */
  command: readonly string[];
  directives: Directives;
  /** Further arguments, for directives that are repeated. */
  args: readonly string[];
  env?: NodeJS.ProcessEnv;
}

/**
 * Turns directives into arguments: `{ port: 1, 'cluster-auto-join': true }` into `--port 1 --cluster-auto-join yes`.
 */
export function argumentsOf(directives: Directives): string[] {
  return Object.entries(directives).flatMap(([name, value]) => {
    if (value === undefined) return [];
    if (typeof value === 'boolean') return [`--${name}`, value ? 'yes' : 'no'];
    return [`--${name}`, ...[value].flat().map(String)];
  });
}

/** A server in a process of its own: Gramme, or a real Redis or Valkey. */
export class ProcessNode extends TestNode {
  readonly directory: string;
  launch: Launch;
  /** Its present process, or the last one. */
  child: Child;
  private isPaused = false;
  private isReady = false;
  private readonly scope: Scope;

  constructor(
    scope: Scope,
    place: { port: number; site: string; directory: string },
    launch: Launch,
    clientOptions: RedisOptions,
  ) {
    super(place.port, place.site, clientOptions);
    this.scope = scope;
    this.directory = place.directory;
    this.launch = launch;
    this.child = this.spawn();
  }

  private spawn(): Child {
    const { command, directives, args, env } = this.launch;
    const all = argumentsOf({ bind: HOST, port: this.port, dir: this.directory, ...directives });
    this.isPaused = this.isReady = false;
    return new Child(this.scope, [...command, ...all, ...args], { name: `node ${this.name}`, env });
  }

  /** A process that is starting or being killed counts as down. */
  get state(): NodeState {
    return !this.isReady || this.child.hasEnded ? 'down' : this.isPaused ? 'paused' : 'up';
  }

  get log(): string {
    return this.child.log;
  }

  /** The URL of its metrics port, if it was started with `metrics: true`. */
  get pages(): string {
    return `http://${HOST}:${metricsPortOf(this.port)}`;
  }

  /** Resolves when it serves. Rejects with its log if it ends first. */
  async ready(timeoutMs?: number): Promise<this> {
    await this.child.printed('Ready to accept connections', timeoutMs);
    this.isReady = true;
    return this;
  }

  pause(): void {
    this.isPaused = true;
    this.child.signal('SIGSTOP');
  }

  resume(): void {
    this.child.signal('SIGCONT');
    this.isPaused = false;
  }

  async kill(): Promise<void> {
    this.isReady = false;
    await this.child.kill();
    this.forgetConnection();
  }

  /** Shuts it down with SIGTERM, and resolves with the exit code. Its data stays. */
  async terminate(): Promise<number | null> {
    this.isReady = false;
    // A member serves for another second if any client is connected.
    this.forgetConnection();
    return this.child.terminate();
  }

  /** Like `restart`, but does not wait until it serves. @param directives are changed from now on */
  async relaunch(directives: Directives = {}): Promise<void> {
    await this.kill();
    this.launch = { ...this.launch, directives: { ...this.launch.directives, ...directives } };
    this.child = this.spawn();
  }

  async restart(directives: Directives = {}): Promise<void> {
    await this.relaunch(directives);
    await this.ready();
  }

  /** Restarts it with an empty disk. */
  async restartEmpty(): Promise<void> {
    await this.kill();
    rmSync(this.directory, { recursive: true, force: true });
    await this.restart();
  }
}

/** A node of a cluster within the test's process. */
export class EmbeddedNode extends TestNode {
  private readonly cluster: RunningCluster;
  private readonly index: number;

  constructor(cluster: RunningCluster, index: number, clientOptions: RedisOptions) {
    super(cluster.nodes[index].port, cluster.nodes[index].site, clientOptions);
    this.cluster = cluster;
    this.index = index;
  }

  get state(): NodeState {
    return this.cluster.nodes[this.index].state;
  }

  pause(): void {
    this.cluster.pause(this.index);
  }

  resume(): void {
    this.cluster.resume(this.index);
  }

  async kill(): Promise<void> {
    this.cluster.kill(this.index);
    this.forgetConnection();
  }

  async restart(): Promise<void> {
    await this.kill();
    await this.cluster.restart(this.index);
  }
}

/** A single server within the test's process. It can be shut down, but takes no faults. */
export class EmbeddedServer extends TestNode {
  private server: RunningServer | null;

  constructor(server: RunningServer, clientOptions: RedisOptions) {
    super(server.port, '', clientOptions);
    this.server = server;
  }

  get state(): NodeState {
    return this.server === null ? 'down' : 'up';
  }

  /** Shuts it down cleanly. With `engine: 'sqlite'` its data stays. */
  async terminate(): Promise<void> {
    const { server } = this;
    this.server = null;
    this.disconnect();
    await server?.stop();
  }

  private refuseFault(): never {
    throw new Error("a single embedded server takes no faults: start it with mode: 'process'");
  }

  pause(): void {
    this.refuseFault();
  }

  resume(): void {
    this.refuseFault();
  }

  async kill(): Promise<void> {
    this.refuseFault();
  }

  async restart(): Promise<void> {
    this.refuseFault();
  }
}
