/**
 * The program that uses the cluster through `connect` during the measurement. It has a process of its own, so that the
 * work of a step does not count as a wait. `load.ts` starts it, and asks for its reports.
 *
 * It only overwrites, so the number of keys stays the same. It checks every value that it reads, and reads all its
 * acknowledged writes again when it is asked to verify them.
 */
import { sleep } from '../../../compat-tests/harness/waiting.ts';
import { connect, type GrammeClient } from '../../../src/client.ts';
import * as data from './data.ts';
import { CLIENTS_PER_KIND, type LoadOptions, type LoadReport, type LoadRequest, PAUSE_MS } from './load.ts';
import { appLogin, HOSTS } from './rehearsal.ts';

interface Kind {
  name: string;
  count: number;
  valueOf(n: number, version: number): string;
  read(client: GrammeClient, n: number): Promise<string | null>;
  write(client: GrammeClient, n: number, value: string): Promise<unknown>;
}

const { folder, shape, isRestoring }: LoadOptions = JSON.parse(process.argv[2]);
const KINDS: Kind[] = [
  {
    name: 'session',
    count: shape.sessions,
    valueOf: data.longValue,
    read: (client, n) => client.get(data.sessionKey(n)),
    write: (client, n, value) => client.set(data.sessionKey(n), value),
  },
  {
    name: 'job',
    count: shape.jobs,
    valueOf: data.shortValue,
    read: (client, n) => client.hget(data.jobKey(n), 'name'),
    write: (client, n, value) => client.hset(data.jobKey(n), 'name', value),
  },
  {
    name: 'field',
    count: shape.items,
    valueOf: data.shortValue,
    read: (client, n) => client.hget(data.COLLECTIONS.hash, data.itemName(n)),
    write: (client, n, value) => client.hset(data.COLLECTIONS.hash, data.itemName(n), value),
  },
];

const emptyReport = (): LoadReport => ({ commands: 0, errors: {}, longestMs: {}, falseValues: [] });
let report = emptyReport();
let version = 0;

/** One connection, with one command under way. No two of them write the same number. */
class Client {
  private readonly redis = connect(HOSTS, appLogin(folder)).on('error', () => {});
  /** The acknowledged writes that are yet to be verified. */
  private readonly written = new Map<number, string>();
  /** The numbers of writes in doubt. Such a write may still take effect, so the number is never verified again. */
  private readonly inDoubt = new Set<number>();
  private readonly kind: Kind;
  private readonly index: number;
  /** Resolves when the command that is under way has been counted. */
  current: Promise<void> = Promise.resolve();

  constructor(kind: Kind, index: number) {
    this.kind = kind;
    this.index = index;
  }

  async start(): Promise<void> {
    await this.redis.ping();
    void this.run();
  }

  private async run(): Promise<void> {
    for (let turn = 0; ; turn++) {
      this.current = this.timed(turn % 2 === 0 || isRestoring ? this.read() : this.write());
      await this.current;
      await sleep(PAUSE_MS);
    }
  }

  private async timed(command: Promise<void>): Promise<void> {
    const { name } = this.kind;
    const began = performance.now();
    await command.catch((error: Error) => {
      const what = `${name}: ${error.message}`;
      report.errors[what] = (report.errors[what] ?? 0) + 1;
    });
    report.commands++;
    report.longestMs[name] = Math.max(report.longestMs[name] ?? 0, Math.round(performance.now() - began));
  }

  private async read(): Promise<void> {
    const n = data.below(this.kind.count);
    const value = await this.kind.read(this.redis, n);
    if (!data.isValueOf(n, value) && !(isRestoring && value === null))
      report.falseValues.push(`${this.kind.name} ${n} is ${value}`);
  }

  private async write(): Promise<void> {
    const n = data.below(Math.floor(this.kind.count / CLIENTS_PER_KIND)) * CLIENTS_PER_KIND + this.index;
    const value = this.kind.valueOf(n, ++version);
    this.written.delete(n);
    await this.kind.write(this.redis, n, value).catch((error) => {
      this.inDoubt.add(n);
      throw error;
    });
    if (!this.inDoubt.has(n)) this.written.set(n, value);
  }

  async verify(): Promise<void> {
    const check = async ([n, value]: [number, string]) => {
      const found = await this.kind.read(this.redis, n);
      // A later write of this number has removed or replaced the entry.
      if (this.written.get(n) !== value) return;
      this.written.delete(n);
      if (found !== value) report.falseValues.push(`${this.kind.name} ${n} is ${found} after a write of ${value}`);
    };
    await Promise.all([...this.written].map(check));
  }
}

const clients = KINDS.flatMap((kind) => Array.from({ length: CLIENTS_PER_KIND }, (_, i) => new Client(kind, i)));
const started = Promise.all(clients.map((client) => client.start()));
process.on('disconnect', () => process.exit());
process.on('message', async (request: LoadRequest) => {
  await started;
  if (request === 'verify') for (const client of clients) await client.verify();
  await Promise.all(clients.map((client) => client.current));
  process.send!(report);
  report = emptyReport();
});
