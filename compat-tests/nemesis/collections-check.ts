/** Compares collections, queues, streams and accounts with the replies that clients got. */
import type { TestNode } from '../harness/node.ts';
import type { Collection, Ledger, Stream } from './ledger.ts';
import { GROUP } from './queues.ts';

const CHECKER = 'checker';
const ALL = '1000000';

type Entry = [id: string, fields: string[]];

/** Names and values from a flat list of pairs. */
function pairs(list: readonly string[]): [string, string][] {
  return Array.from({ length: list.length / 2 }, (_, i) => [list[2 * i], list[2 * i + 1]]);
}

export class CollectionsCheck {
  private readonly ledger: Ledger;
  private readonly nodes: readonly TestNode[];
  private readonly wrong: (text: string) => void;
  private asked = 0;

  constructor(ledger: Ledger, nodes: readonly TestNode[], wrong: (text: string) => void) {
    this.ledger = ledger;
    this.nodes = nodes;
    this.wrong = wrong;
  }

  async run(): Promise<void> {
    const { ledger } = this;
    for (const [key, collection] of ledger.collections) this.collection(key, collection, await this.read(key));
    for (const [key, { acked, unknown }] of ledger.sums) {
      const n = Number(await (key.startsWith('hash') ? this.ask('HGET', key, 'n') : this.ask('ZSCORE', key, 'n')));
      if (n < acked || n > acked + unknown)
        this.wrong(`n of ${key} is ${n}: ${acked} acknowledged, ${unknown} unknown`);
    }
    await this.queues();
    for (const [key, stream] of ledger.streams) await this.stream(key, stream);
    await this.accounts();
  }

  /** Sends a command to the nodes in turn. */
  private ask<T>(command: string, ...args: string[]): Promise<T> {
    return this.nodes[this.asked++ % this.nodes.length].call(command, ...args) as Promise<T>;
  }

  /** The items of a set, a hash or a sorted set. */
  private async read(key: string): Promise<[string, string][]> {
    if (key.startsWith('set')) return (await this.ask<string[]>('SMEMBERS', key)).map((m) => [m, '']);
    if (key.startsWith('hash')) return pairs(await this.ask<string[]>('HGETALL', key));
    return pairs(await this.ask<string[]>('ZRANGE', key, '0', '-1', 'WITHSCORES'));
  }

  /** @param elsewhere items that may be missing, as they were moved */
  private collection(
    key: string,
    { items, unansweredPops }: Collection,
    there: readonly [string, string][],
    elsewhere: ReadonlySet<string> = new Set(),
  ): void {
    for (const [name, value] of there) {
      const item = items.get(name);
      if (item === undefined) this.wrong(`${key} has ${name}, which nobody has put there`);
      else if (item.taken) this.wrong(`${key} has ${name} again, though it was taken out`);
      else if (value !== '' && value !== item.value) this.wrong(`${key} has ${value} as ${name}, not ${item.value}`);
    }
    const names = new Set(there.map(([name]) => name));
    const missing = [...items]
      .filter(([name, item]) => item.put === 'acked' && !item.mayBeGone && !names.has(name) && !elsewhere.has(name))
      .map(([name]) => name);
    if (missing.length > unansweredPops)
      this.wrong(
        `${key} has lost ${missing.length} items, and ${unansweredPops} pops were not answered: ${missing.slice(0, 5).join(' ')}`,
      );
  }

  private async queues(): Promise<void> {
    const { ledger } = this;
    /** Items that were moved to a worker's own list. */
    const moved = new Set<string>();
    for (const own of ledger.workingLists) {
      for (const element of await this.once(own)) {
        moved.add(element);
        if (![...ledger.queues.values()].some(({ items }) => items.has(element)))
          this.wrong(`${own} has ${element}, which nobody has pushed`);
        if (ledger.finished.has(`${own} ${element}`)) this.wrong(`${own} has ${element} again, though it was removed`);
      }
    }
    for (const [key, queue] of ledger.queues) {
      const there = await this.once(key);
      this.collection(
        key,
        queue,
        there.map((element) => [element, '']),
        moved,
      );
    }
  }

  /** The elements of a list, which must have each only once. */
  private async once(key: string): Promise<string[]> {
    const elements = await this.ask<string[]>('LRANGE', key, '0', '-1');
    const twice = elements.filter((element, i) => elements.indexOf(element) !== i);
    if (twice.length > 0) this.wrong(`${key} has ${twice.slice(0, 5).join(' ')} twice`);
    return elements;
  }

  private async stream(key: string, stream: Stream): Promise<void> {
    const entries = (await this.ask<Entry[]>('XRANGE', key, '-', '+')).map(([id, [, entry]]) => [id, entry]);
    const byId = new Map(entries.map(([id, entry]) => [id, entry]));
    if (byId.size < entries.length) this.wrong(`${key} has ids that two entries share`);
    for (const [id, entry] of entries) {
      const told = stream.ids.get(entry) ?? id;
      if (told !== id) this.wrong(`${key} has ${entry} as ${id}, and its writer was told ${told}`);
    }
    this.collection(
      key,
      stream,
      entries.map(([, entry]) => [entry, '']),
    );

    const pending = await this.ask<[id: string, consumer: string][]>('XPENDING', key, GROUP, '-', '+', ALL);
    const had = new Set(stream.delivered);
    for (const [id, consumer] of pending) {
      const entry = byId.get(id);
      if (entry === undefined) {
        this.wrong(`${id} of ${key} is pending, and is not there`);
        continue;
      }
      had.add(entry);
      if (stream.done.has(`${consumer} ${entry}`)) this.wrong(`${entry} of ${key} is pending again for ${consumer}`);
    }
    type Read = [key: string, entries: Entry[]][] | null;
    const rest = await this.ask<Read>('XREADGROUP', 'GROUP', GROUP, CHECKER, 'COUNT', ALL, 'STREAMS', key, '>');
    for (const [, [, entry]] of rest?.[0][1] ?? []) {
      if (had.has(entry)) this.wrong(`${entry} of ${key} is delivered again`);
      had.add(entry);
    }
    const missed = entries.filter(([, entry]) => !had.has(entry)).map(([, entry]) => entry);
    if (missed.length > 0)
      this.wrong(`${missed.length} entries of ${key} were never delivered: ${missed.slice(0, 5).join(' ')}`);
  }

  private async accounts(): Promise<void> {
    let sum = 0;
    for (const [key, { balance, mayGain, mayLose }] of this.ledger.accounts) {
      const is = Number(await this.ask('GET', key));
      sum += is;
      if (is < balance - mayLose || is > balance + mayGain)
        this.wrong(`${key} has ${is}, not ${balance} (-${mayLose}, +${mayGain} unanswered)`);
    }
    if (sum !== 0) this.wrong(`transfers have left accounts with ${sum} in all, not 0`);
  }
}
