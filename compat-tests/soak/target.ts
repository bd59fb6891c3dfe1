/** A server or a cluster under the soak test's load, with measurements from outside, as an operator has them. */

import * as fs from 'node:fs';
import * as path from 'node:path';
import { Redis } from 'ioredis';
import { freshDirectory, Server, sleep, start } from '../durability/server.ts';
import { freePort } from '../harness/ports.ts';
import { type Member, TestCluster } from '../nemesis/cluster.ts';
import { COUNTERS, LASTING_KEYS, Load, type Pace, type Wait } from './load.ts';
import { areInStep, startSites } from './sites.ts';
import { growth, type Series } from './trend.ts';

const MB = 1024 * 1024;
const PAUSE_EVERY_MS = 60_000;
const PAUSE_MS = 5000;
/** With sites a pause is so long that their links end, and they have to compare. */
const SITE_PAUSE_MS = 15_000;
/** How long after a pause waits are expected, as the node catches up, in ms. */
const EXPLAINED_MS = 5000;
/** Most time between a key's deadline and its removal, in s. */
const EXPIRY_SECONDS = 5;
/** Longer waits than this are reported, unless a pause explains them. */
const LONG_WAIT_MS = 1000;

interface Process {
  name: string;
  pid: number;
  directory: string;
}

function directoryBytes(directory: string): number {
  let sum = 0;
  for (const name of fs.readdirSync(directory, { recursive: true }) as string[]) {
    const stat = fs.statSync(path.join(directory, name), { throwIfNoEntry: false });
    if (stat?.isFile()) sum += stat.blocks * 512;
  }
  return sum;
}

const memoryOf = (pid: number) => Number(fs.readFileSync(`/proc/${pid}/statm`, 'latin1').split(' ')[1]) * 4096;
const descriptorsOf = (pid: number) => fs.readdirSync(`/proc/${pid}/fd`).length;

export class Target {
  readonly name: string;
  /** Descriptions of what is wrong. */
  readonly faults: string[] = [];
  /** Waits that are too long, possibly because of a busy machine. */
  readonly waits: string[] = [];
  private readonly series = new Map<string, Series>();
  private readonly processes: Process[];
  private readonly members: Member[];
  /** One for each site. */
  private readonly loads: Load[];
  private readonly sites: Member[][];
  private readonly pace: Pace;
  private readonly admin: Redis;
  private readonly end: () => Promise<unknown>;
  private readonly pauses: { from: number; to: number }[] = [];
  private nextPause = Date.now() + PAUSE_EVERY_MS / 2;
  private commands = 0;
  /** The longest wait so far that no pause explains, in ms. */
  private longestMs = 0;
  private sampledAt = Date.now();

  private constructor(deps: {
    name: string;
    ports: number[];
    processes: Process[];
    members?: Member[];
    sites?: Member[][];
    pace: Pace;
    end: () => Promise<unknown>;
  }) {
    this.name = deps.name;
    this.processes = deps.processes;
    this.members = deps.members ?? [];
    this.pace = deps.pace;
    this.end = deps.end;
    this.admin = new Redis(deps.ports[0], { maxRetriesPerRequest: null });
    this.admin.on('error', () => {});
    this.sites = deps.sites ?? [];
    const portsOfLoads = deps.sites?.map((site) => site.map((member) => member.port)) ?? [deps.ports];
    this.loads = portsOfLoads.map(
      (ports) => new Load(ports, { ...deps.pace, rate: deps.pace.rate / portsOfLoads.length }),
    );
  }

  static async redis(pace: Pace): Promise<Target> {
    const port = await freePort();
    const directory = freshDirectory('soak-redis-');
    const args = ['--port', String(port), '--dir', directory, '--appendonly', 'yes', '--save', ''];
    const server = await new Server('redis-server', args, port).ready();
    return Target.single('redis-server', server, directory, pace);
  }

  private static single(name: string, server: Server, directory: string, pace: Pace): Target {
    const processes = [{ name, pid: server.pid, directory }];
    return new Target({ name, ports: [server.port], processes, pace, end: () => server.stop() });
  }

  static async gramme(nodes: number, pace: Pace): Promise<Target> {
    if (nodes === 1) {
      const directory = freshDirectory('soak-gramme-');
      return Target.single('one node', await start(directory), directory, pace);
    }
    const cluster = await TestCluster.start(nodes);
    const processes = cluster.members.map((m, i) => ({
      name: `node ${i + 1} of ${nodes}`,
      pid: m.server.pid,
      directory: m.directory,
    }));
    const ports = cluster.members.map((m) => m.port);
    const name = `${nodes} nodes`;
    return new Target({ name, ports, processes, members: cluster.members, pace, end: () => cluster.end() });
  }

  /** Linked sites, each with its share of the load. */
  static async sites(sizes: readonly number[], pace: Pace): Promise<Target> {
    const sites = await startSites(sizes);
    const members = sites.flat();
    const processes = members.map((m, i) => ({ name: `node ${i + 1}`, pid: m.server.pid, directory: m.directory }));
    const end = () => Promise.all(members.map((m) => m.end()));
    return new Target({
      name: `sites ${sizes.join('+')}`,
      ports: [members[0].port],
      processes,
      members,
      sites,
      pace,
      end,
    });
  }

  private add(name: string, unit: string, slack: number, value: number): void {
    let series = this.series.get(name);
    if (series === undefined) this.series.set(name, (series = { name, unit, slack, values: [] }));
    series.values.push(value);
  }

  /** Pauses one of several nodes for a while, from time to time. */
  async disturb(): Promise<void> {
    if (this.members.length < 2 || Date.now() < this.nextPause) return;
    this.nextPause = Date.now() + PAUSE_EVERY_MS;
    const member = this.members[1 + (this.pauses.length % (this.members.length - 1))];
    const pause = { from: Date.now(), to: Number.POSITIVE_INFINITY };
    this.pauses.push(pause);
    member.pause();
    await sleep(this.sites.length > 0 ? SITE_PAUSE_MS : PAUSE_MS);
    member.resume();
    pause.to = Date.now();
  }

  private isExplained(from: number, to: number): boolean {
    return this.pauses.some((p) => from <= p.to + EXPLAINED_MS && to >= p.from);
  }

  /** Repeats a command until it succeeds: while a node is paused, commands about all keys fail. */
  private async ask<T>(question: () => Promise<T>): Promise<T> {
    for (const until = Date.now() + PAUSE_MS + EXPLAINED_MS; ; await sleep(100)) {
      try {
        return await question();
      } catch (error) {
        if (Date.now() > until) throw error;
      }
    }
  }

  /** Compares DBSIZE with the keys of a full SCAN. Gives the difference beyond what may change meanwhile. */
  async count(): Promise<{ keys: number; scanned: number; gap: number }> {
    const before = await this.ask(() => this.admin.dbsize());
    const found = new Set<string>();
    let cursor = '0';
    do {
      const [next, keys] = await this.ask(() => this.admin.scan(cursor, 'COUNT', 1000));
      for (const key of keys) found.add(key);
      cursor = next;
    } while (cursor !== '0');
    const after = await this.ask(() => this.admin.dbsize());
    const scanned = found.size;
    const gap = Math.max(0, Math.min(before, after) - scanned, scanned - Math.max(before, after));
    return { keys: after, scanned, gap };
  }

  /** Takes all measurements once. Returns a line to print. */
  async sample(): Promise<string> {
    const now = Date.now();
    const commands = this.loads.reduce((sum, load) => sum + load.commands, 0);
    const rate = ((commands - this.commands) * 1000) / (now - this.sampledAt);
    this.commands = commands;
    this.sampledAt = now;
    let memory = 0;
    let files = 0;
    for (const { name, pid, directory } of this.processes) {
      const bytes = { memory: memoryOf(pid), files: directoryBytes(directory) };
      this.add(`memory of ${name}`, 'MB', 30, bytes.memory / MB);
      this.add(`files of ${name}`, 'MB', 30, bytes.files / MB);
      this.add(`descriptors of ${name}`, '', 20, descriptorsOf(pid));
      memory += bytes.memory;
      files += bytes.files;
    }
    const waits = this.loads.flatMap((load) => load.takeWaits()).filter((w) => !this.isExplained(w.end - w.ms, w.end));
    const longest = waits.reduce<Wait | null>((a, w) => (a === null || w.ms > a.ms ? w : a), null);
    this.add('longest wait', 'ms', 500, longest?.ms ?? 0);
    this.longestMs = Math.max(this.longestMs, longest?.ms ?? 0);
    if (longest !== null && longest.ms > LONG_WAIT_MS)
      this.waits.push(`a client waited for ${longest.ms} ms at ${new Date(longest.end).toISOString().slice(11, 19)}`);
    const { keys, scanned, gap } = await this.count();
    this.add('gap between DBSIZE and SCAN', 'keys', 100, gap);
    return `${this.name.padEnd(12)} ${Math.round(rate)} units/s, ${Math.round(memory / MB)} MB of memory, ${Math.round(files / MB)} MB of files, longest wait so far ${this.longestMs} ms, DBSIZE ${keys}, SCAN ${scanned}`;
  }

  /** Some seconds after the last deadline only keys without a deadline may be left, and all counts must agree. */
  private async expectExpiry(): Promise<void> {
    await sleep((this.pace.sessionSeconds[1] + EXPIRY_SECONDS) * 1000);
    const { keys, scanned } = await this.count();
    if (keys !== scanned || keys > LASTING_KEYS)
      this.faults.push(`DBSIZE is ${keys} and SCAN finds ${scanned}; ${LASTING_KEYS} keys at most have no deadline`);
  }

  /** Each site has the increments of all. One that got an error may have counted. */
  private async expectSums(): Promise<void> {
    if (!(await areInStep(this.sites))) this.faults.push('the sites do not come into step');
    const least = this.loads.reduce((sum, load) => sum + load.increments, 0);
    const most = this.loads.reduce((sum, load) => sum + load.errors.length, least);
    for (const [member] of this.sites) {
      const sum = ((await member.call('MGET', ...COUNTERS)) as string[]).reduce((all, x) => all + Number(x), 0);
      if (sum < least || sum > most)
        this.faults.push(`the counters of ${member.name} add up to ${sum}, not to ${least}`);
    }
  }

  /** Ends the load and the servers. Then `faults` is complete. */
  async finish(): Promise<void> {
    this.faults.push(...(await Promise.all(this.loads.map((load) => load.stop()))).flat());
    if (this.sites.length > 0) await this.expectSums();
    for (const series of this.series.values()) {
      const grown = growth(series);
      if (grown === null) continue;
      const [from, to] = [grown.from, grown.to].map(Math.round);
      const list = series.unit === 'ms' ? this.waits : this.faults;
      list.push(`${series.name} keeps growing: from ${from} to ${to} ${series.unit}`.trimEnd());
    }
    const errors = this.loads.flatMap((load) => load.errors).filter(({ at }) => !this.isExplained(at, at));
    const texts = new Map<string, number>();
    for (const { text } of errors) texts.set(text, (texts.get(text) ?? 0) + 1);
    for (const [text, times] of texts) this.faults.push(`${times} times: ${text}`);
    await this.expectExpiry();
    this.admin.disconnect();
    await this.end();
  }
}
