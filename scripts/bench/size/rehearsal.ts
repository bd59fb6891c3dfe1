/**
 * A cluster of `gramme init --local`, which is run as an operator runs it: with the programs in `bin`, the written
 * configuration, and the logins of the two `.env` files. Its addresses and ports are fixed, so only one runs at a time.
 */
import assert from 'node:assert/strict';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import { Redis, type RedisOptions } from 'ioredis';
import { Child } from '../../../compat-tests/harness/child.ts';
import { SERVER, TOOL } from '../../../compat-tests/harness/project.ts';
import type { Scope } from '../../../compat-tests/harness/scope.ts';
import { sleep } from '../../../compat-tests/harness/waiting.ts';
import { infoFields } from '../../../src/cli/client/node-options.ts';
import type { ClusterStatus } from '../../../src/cli/cluster/status-model.ts';
import { PORTS } from '../../../src/cli/init/node-config.ts';

export const HOSTS = ['127.0.0.11', '127.0.0.12', '127.0.0.13'];
/** The pause between two checks of a condition, in ms. */
const POLL_MS = 250;

/** Repeats a check until it is true. The timeout of the step ends a wait that is in vain. */
export async function until(isTrue: () => Promise<boolean>): Promise<void> {
  while (!(await isTrue())) await sleep(POLL_MS);
}

function variablesOf(file: string): Record<string, string> {
  const lines = readFileSync(file, 'utf8').matchAll(/^export (\w+)='?(.*?)'?$/gm);
  return Object.fromEntries([...lines].map(([, name, value]) => [name, value]));
}

/** Returns the options with which a program logs in to the cluster in this folder. */
export function appLogin(folder: string) {
  const { REDIS_USERNAME: username, REDIS_PASSWORD: password } = variablesOf(join(folder, 'app.env'));
  return { username, password, tls: { ca: readFileSync(join(folder, 'ca.crt')) } } satisfies RedisOptions;
}

export class Rehearsal {
  /** The servers that run, by their hosts. */
  readonly nodes = new Map<string, Child>();
  /** The processes of `gramme` that run. */
  readonly tools = new Set<Child>();
  readonly folder: string;
  serverArgs: string[] = [];
  private readonly scope: Scope;
  private readonly admins = new Map<string, Redis>();
  /** The environment of servers and tools. `bin/gramme-server` finds Node.js on the PATH. */
  private readonly env: NodeJS.ProcessEnv = {
    ...process.env,
    PATH: `${dirname(process.execPath)}${delimiter}${process.env.PATH}`,
  };

  private constructor(scope: Scope, folder: string) {
    this.scope = scope;
    this.folder = folder;
  }

  /** Writes the files of a new cluster, whose group has BullMQ's keys unless another is given. */
  static async init(scope: Scope, folder: string, group = 'jobs=bull:'): Promise<Rehearsal> {
    const cluster = new Rehearsal(scope, folder);
    await cluster.tool('init', ...HOSTS, '--local', '--out', folder, '--group', group);
    return cluster.logIn();
  }

  /** Copies the folder of a stopped cluster, and corrects the paths in its files. */
  static copy(scope: Scope, original: string, folder: string): Rehearsal {
    cpSync(original, folder, { recursive: true });
    const written = dirname(variablesOf(join(folder, 'ops.env')).GRAMME_CACERT);
    for (const name of ['ops.env', 'app.env', ...HOSTS.map((host) => join(host, 'gramme.conf'))])
      writeFileSync(join(folder, name), readFileSync(join(folder, name), 'utf8').replaceAll(written, folder));
    return new Rehearsal(scope, folder).logIn();
  }

  private logIn(): this {
    Object.assign(this.env, variablesOf(join(this.folder, 'ops.env')));
    return this;
  }

  launchTool(...args: string[]): Child {
    const child = new Child(this.scope, [TOOL, ...args], { env: this.env, name: `gramme ${args[0]}` });
    this.tools.add(child);
    void child.ended.then(() => this.tools.delete(child));
    return child;
  }

  /** Runs `gramme`, and returns what it has printed. Throws unless it exits with 0. */
  async tool(...args: string[]): Promise<string> {
    const child = this.launchTool(...args);
    assert.equal(await child.ended, 0, `gramme ${args.join(' ')} has failed:\n${child.log}`);
    return child.log;
  }

  /** Runs `gramme` with `--json`, and returns the object that it prints after its progress. */
  async json<T>(...args: string[]): Promise<T> {
    const printed = await this.tool(...args, '--json');
    return JSON.parse(printed.slice(printed.search(/^\{/m)));
  }

  status(): Promise<ClusterStatus> {
    return this.json('status');
  }

  /** Starts a node, and waits until its probe says that it is ready. */
  async start(host: string): Promise<void> {
    const options = { env: this.env, name: host };
    const child = new Child(this.scope, [SERVER, join(this.folder, host, 'gramme.conf'), ...this.serverArgs], options);
    this.nodes.set(host, child);
    await until(async () => {
      assert.ok(!child.hasEnded, `${host} has ended:\n${child.log}`);
      const response = await fetch(`http://${host}:${PORTS.metrics}/ready`).catch(() => null);
      await response?.text();
      return response?.ok === true;
    });
  }

  async stop(host: string, signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    const child = this.nodes.get(host)!;
    this.admins.get(host)?.disconnect();
    this.admins.delete(host);
    child.signal(signal);
    const code = await child.ended;
    this.nodes.delete(host);
    if (signal === 'SIGTERM') assert.equal(code, 0, `${host} has not stopped cleanly:\n${child.log}`);
  }

  /** Starts the three nodes, and waits until they are one cluster whose group serves. */
  async startAll(): Promise<void> {
    await Promise.all(HOSTS.map((host) => this.start(host)));
    await this.allIsWell();
  }

  async stopAll(signal?: 'SIGKILL'): Promise<void> {
    await Promise.all([...this.nodes.keys()].map((host) => this.stop(host, signal)));
  }

  async mayStop(host: string): Promise<void> {
    await this.tool('may-stop', '--wait', '--host', host);
  }

  /** Waits until `gramme status --check` would exit with 0, and all nodes that run are members. */
  allIsWell(): Promise<void> {
    return until(async () => {
      const { ok, members } = await this.status();
      return ok && members === this.nodes.size;
    });
  }

  /** Returns a connection of the user `ops` to one node. */
  admin(host: string): Redis {
    if (!this.admins.has(host)) {
      const client = new Redis(PORTS.client, host, {
        ...appLogin(this.folder),
        username: 'ops',
        password: new URL(this.env.GRAMME_URL!).password,
      });
      this.admins.set(host, client);
      this.scope.after(() => client.disconnect());
    }
    return this.admins.get(host)!;
  }

  /** Returns a field of `INFO`, at each node that runs. */
  fields(section: string, name: string): Promise<string[]> {
    const ask = async (host: string) => {
      const value = infoFields(await this.admin(host).info(section))[name];
      assert.ok(value !== undefined, `INFO ${section} has no ${name}`);
      return value;
    };
    return Promise.all([...this.nodes.keys()].map(ask));
  }

  /** Waits until a field of `INFO` is 0 at all nodes. */
  untilZero(section: string, name: string): Promise<void> {
    return until(async () => (await this.fields(section, name)).every((value) => value === '0'));
  }
}
