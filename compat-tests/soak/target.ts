/** A server or a cluster under the soak test's load, with measurements from outside, as an operator has them. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { ProcessNode } from '../harness/node.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { eventually, reasonOf, sleep } from '../harness/waiting.ts';
import { COUNTERS, LASTING_KEYS, Load, type Pace, type Wait } from './load.ts';
import { inStep, startSites } from './sites.ts';
import { growth, type Series } from './trend.ts';

const MB = 1024 * 1024;
const PAUSE_EVERY_MS = 60_000;
const PAUSE_MS = 5000;
/** With sites a pause is so long that their links end, and they have to compare. */
const SITE_PAUSE_MS = 15_000;
/** How long after a pause waits are expected, as the node catches up, in ms. */
const EXPLAINED_MS = 5000;
/** Longer waits than this are reported, unless a pause explains them. */
const LONG_WAIT_MS = 1000;

function directoryBytes(directory: string): number {
  let sum = 0;
  for (const name of fs.readdirSync(directory, { recursive: true }) as string[]) {
    const stat = fs.statSync(path.join(directory, name), { throwIfNoEntry: false });
    if (stat?.isFile()) sum += stat.blocks * 512;
  }
  return sum;
}

const descriptorsOf = (pid: number) => fs.readdirSync(`/proc/${pid}/fd`).length;

export class Target {
  readonly name: string;
  /** Descriptions of what is wrong. */
  readonly faults: string[] = [];
  /** Waits that are too long, possibly because of a busy machine. */
  readonly waits: string[] = [];
  private readonly series = new Map<string, Series>();
  private readonly nodes: ProcessNode[];
  /** One for each site. */
  private readonly loads: Load[];
  /** The nodes of each site. A server or a cluster without links is one site. */
  private readonly sites: ProcessNode[][];
  private readonly pace: Pace;
  private readonly pauses: { from: number; to: number }[] = [];
  private nextPause = Date.now() + PAUSE_EVERY_MS / 2;
  private commands = 0;
  /** The longest wait so far that no pause explains, in ms. */
  private longestMs = 0;
  private sampledAt = Date.now();

  private constructor(name: string, sites: ProcessNode[][], pace: Pace) {
    this.name = name;
    this.sites = sites;
    this.nodes = sites.flat();
    this.pace = pace;
    const share = { ...pace, rate: pace.rate / sites.length };
    this.loads = sites.map(
      (site) =>
        new Load(
          site.map(({ port }) => port),
          share,
        ),
    );
  }

  static async redis(scope: Scope, pace: Pace): Promise<Target> {
    return new Target('redis-server', [[await startRedis(scope, { directives: { appendonly: true } })]], pace);
  }

  static async gramme(scope: Scope, count: number, pace: Pace): Promise<Target> {
    if (count === 1) return new Target('one node', [[await startNode(scope, { mode: 'process' })]], pace);
    const { nodes } = await startNodes(scope, { count, mode: 'process' });
    return new Target(`${count} nodes`, [nodes], pace);
  }

  /** Linked sites, each with its share of the load. */
  static async sites(scope: Scope, sizes: readonly number[], pace: Pace): Promise<Target> {
    return new Target(`sites ${sizes.join('+')}`, await startSites(scope, sizes), pace);
  }

  private add(name: string, unit: string, slack: number, value: number): void {
    let series = this.series.get(name);
    if (series === undefined) this.series.set(name, (series = { name, unit, slack, values: [] }));
    series.values.push(value);
  }

  /** Pauses one of several nodes for a while, from time to time. */
  async disturb(): Promise<void> {
    if (this.nodes.length < 2 || Date.now() < this.nextPause) return;
    this.nextPause = Date.now() + PAUSE_EVERY_MS;
    const node = this.nodes[1 + (this.pauses.length % (this.nodes.length - 1))];
    const pause = { from: Date.now(), to: Number.POSITIVE_INFINITY };
    this.pauses.push(pause);
    node.pause();
    await sleep(this.sites.length > 1 ? SITE_PAUSE_MS : PAUSE_MS);
    node.resume();
    pause.to = Date.now();
  }

  private isExplained(from: number, to: number): boolean {
    return this.pauses.some((p) => from <= p.to + EXPLAINED_MS && to >= p.from);
  }

  /** Repeats a command until it succeeds: while a node is paused, commands about all keys fail. */
  private ask<T>(command: string, ...args: (string | number)[]): Promise<T> {
    return eventually(() => this.nodes[0].call(command, ...args) as Promise<T>);
  }

  /** Compares DBSIZE with the keys of a full SCAN. Gives the difference beyond what may change meanwhile. */
  private async count(): Promise<{ keys: number; found: Set<string>; gap: number }> {
    const before = await this.ask<number>('DBSIZE');
    const found = new Set<string>();
    let cursor = '0';
    do {
      const [next, keys] = await this.ask<[string, string[]]>('SCAN', cursor, 'COUNT', 1000);
      for (const key of keys) found.add(key);
      cursor = next;
    } while (cursor !== '0');
    const after = await this.ask<number>('DBSIZE');
    const gap = Math.max(0, Math.min(before, after) - found.size, found.size - Math.max(before, after));
    return { keys: after, found, gap };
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
    for (const [i, { child, directory }] of this.nodes.entries()) {
      const name = `node ${i + 1}`;
      if (child.hasEnded) throw new Error(`${this.name}: ${name} has ended:\n${child.log}`);
      const bytes = { memory: child.rss(), files: directoryBytes(directory) };
      this.add(`memory of ${name}`, 'MB', 30, bytes.memory / MB);
      this.add(`files of ${name}`, 'MB', 30, bytes.files / MB);
      this.add(`descriptors of ${name}`, '', 20, descriptorsOf(child.pid));
      memory += bytes.memory;
      files += bytes.files;
    }
    const waits = this.loads.flatMap((load) => load.takeWaits()).filter((w) => !this.isExplained(w.end - w.ms, w.end));
    const longest = waits.reduce<Wait | null>((a, w) => (a === null || w.ms > a.ms ? w : a), null);
    this.add('longest wait', 'ms', 500, longest?.ms ?? 0);
    this.longestMs = Math.max(this.longestMs, longest?.ms ?? 0);
    if (longest !== null && longest.ms > LONG_WAIT_MS)
      this.waits.push(`a client waited for ${longest.ms} ms at ${new Date(longest.end).toISOString().slice(11, 19)}`);
    const { keys, found, gap } = await this.count();
    this.add('gap between DBSIZE and SCAN', 'keys', 100, gap);
    return `${this.name.padEnd(12)} ${Math.round(rate)} units/s, ${Math.round(memory / MB)} MB of memory, ${Math.round(files / MB)} MB of files, longest wait so far ${this.longestMs} ms, DBSIZE ${keys}, SCAN ${found.size}`;
  }

  /** After the last TTL has run out only the keys without one may be left, and DBSIZE must agree with SCAN. */
  private async expectExpiry(): Promise<void> {
    await sleep(this.pace.sessionSeconds[1] * 1000);
    await eventually(async () => {
      const { keys, found } = await this.count();
      const left = [...found].filter((key) => !LASTING_KEYS.has(key));
      assert.equal(left.length, 0, `${left.length} keys have not expired, such as ${left[0]}`);
      assert.equal(keys, found.size, `DBSIZE is ${keys} and SCAN finds ${found.size}`);
    }).catch((error) => this.faults.push(reasonOf(error)));
  }

  /** Each site has the increments of all. One that got an error may have counted. */
  private async expectSums(): Promise<void> {
    await inStep(this.sites).catch((error) => this.faults.push(reasonOf(error)));
    const least = this.loads.reduce((sum, load) => sum + load.increments, 0);
    const most = this.loads.reduce((sum, load) => sum + load.errors.length, least);
    for (const [node] of this.sites) {
      const sum = ((await node.call('MGET', ...COUNTERS)) as string[]).reduce((all, x) => all + Number(x), 0);
      if (sum < least || sum > most) this.faults.push(`the counters of ${node.name} add up to ${sum}, not to ${least}`);
    }
  }

  /** Ends the load and the servers. Then `faults` is complete. */
  async finish(): Promise<void> {
    this.faults.push(...(await Promise.all(this.loads.map((load) => load.stop()))).flat());
    if (this.sites.length > 1) await this.expectSums();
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
    for (const node of this.nodes) node.disconnect();
    await Promise.all(this.nodes.map((node) => node.kill()));
  }
}
