/**
 * A year of wear in an hour: the log is rotated, the disk fills up and is freed, and the server is killed at random
 * moments, all during writes. No acknowledged write may be lost, and no file may be reported as damaged.
 *   npm run wear -- --minutes 60 --appendfsync always
 * It needs the right to mount a tmpfs.
 */
import { existsSync, renameSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Pipeline, sendAll } from '../harness/pipeline.ts';
import { launch, type Server, sleep } from './server.ts';
import { mount, unmount } from './small-disk.ts';

const DISK_MB = 400;
const KEYS = 20_000;
const DEPTH = 50;
/**
 * Writes acknowledged this long before a kill must be in the journal, in ms: 50 with `everysec`, and more on a busy
 * machine.
 */
const WRITTEN_MS: Record<string, number> = { always: 0, everysec: 150 };

interface Ack {
  value: number;
  at: number;
}

class Writer {
  running = true;
  acks = 0;
  refused = 0;
  /** Acknowledged values of each key, newest last. The last ones before a kill may be lost. */
  readonly kept = new Map<number, Ack[]>();
  private next = 0;

  async run(port: () => number): Promise<void> {
    while (this.running) {
      const client = await Pipeline.connect(port()).catch(() => null);
      while (client !== null && !client.closed && this.running) {
        await client.room(DEPTH);
        const value = ++this.next;
        const key = value % KEYS;
        client.send(['SET', `key:${key}`, `${value} ${'v'.repeat(300)}`], (reply) => {
          if (reply === '+OK\r\n') this.noted(key, value);
          else if (reply !== null) this.refused++;
        });
        if (this.refused > 0 && value % DEPTH === 0) await sleep(1);
      }
      client?.close();
      await sleep(20);
    }
  }

  private noted(key: number, value: number): void {
    this.acks++;
    const list = this.kept.get(key) ?? [];
    list.push({ value, at: Date.now() });
    this.kept.set(key, list.slice(-4));
  }

  /** Keys whose value is older than one that was acknowledged before this time. */
  async missing(port: number, before: number): Promise<string[]> {
    const wrong: string[] = [];
    await sendAll(
      port,
      this.kept.keys(),
      (key) => ['GET', `key:${key}`],
      (key, text) => {
        const sure = this.kept.get(key)!.findLast(({ at }) => at < before);
        const found = Number(text?.split(' ', 1)[0] ?? 0);
        if (sure !== undefined && !(found >= sure.value))
          wrong.push(`key:${key} is ${text?.slice(0, 40)}, ${sure.value} was acknowledged`);
      },
    );
    return wrong;
  }
}

async function wear(minutes: number, directory: string, appendfsync: string): Promise<string[]> {
  const data = join(directory, 'data');
  const log = join(directory, 'gramme.log');
  const ballast = join(directory, 'ballast');
  const faults: string[] = [];
  const counts = { rotated: 0, filled: 0, killed: 0 };
  const begin = async (): Promise<Server> => {
    const server = await launch(data, '--logfile', log, '--appendfsync', appendfsync);
    const until = Date.now() + 60_000;
    for (;;) {
      const client = await Pipeline.connect(server.port).catch(() => null);
      const reply = await client?.call('PING').catch(() => null);
      client?.close();
      if (reply === '+PONG\r\n') return server;
      if (Date.now() > until || server.child.exitCode !== null) throw new Error(`it does not start:\n${server.output}`);
      await sleep(20);
    }
  };
  let server = await begin();
  const writer = new Writer();
  const writing = writer.run(() => server.port);
  for (const until = Date.now() + minutes * 60_000; Date.now() < until && faults.length === 0; ) {
    await sleep(500 + Math.random() * 4000);
    const dice = Math.random();
    if (dice < 0.3) {
      if (existsSync(log)) renameSync(log, `${log}.1`);
      server.child.kill('SIGHUP');
      counts.rotated++;
    } else if (dice < 0.5) {
      const { bavail, bsize } = statfsSync(directory);
      try {
        writeFileSync(ballast, Buffer.alloc(bavail * bsize, 1));
      } catch {
        // the disk is meant to be full
      }
      counts.filled++;
    }
    if (dice > 0.4) {
      const at = Date.now();
      await server.kill();
      counts.killed++;
      server = await begin();
      faults.push(...(await writer.missing(server.port, at - WRITTEN_MS[appendfsync])));
    }
    if (Math.random() < 0.7) rmSync(ballast, { force: true });
    for (const file of [log, `${log}.1`]) {
      if (!existsSync(file)) continue;
      const text = (await import('node:fs')).readFileSync(file, 'utf8');
      faults.push(...text.split('\n').filter((line) => /damaged|crashed/.test(line)));
    }
  }
  rmSync(ballast, { force: true });
  writer.running = false;
  await writing;
  await server.stop();
  console.log(
    `${writer.acks} writes acknowledged, ${writer.refused} refused; log rotated ${counts.rotated} times, disk filled ${counts.filled}, killed ${counts.killed}`,
  );
  return faults;
}

const { values } = parseArgs({
  options: { minutes: { type: 'string', default: '10' }, appendfsync: { type: 'string', default: 'everysec' } },
});
const disk = mount(DISK_MB);
if ('why' in disk) {
  console.log(disk.why);
  process.exit(2);
}
let faults: string[];
try {
  faults = await wear(Number(values.minutes), disk.directory, values.appendfsync);
} finally {
  unmount(disk.directory);
}
for (const fault of faults.slice(0, 20)) console.log(`WRONG: ${fault}`);
console.log(faults.length === 0 ? 'nothing was lost, and no false alarm raised' : `${faults.length} things are wrong`);
process.exit(faults.length === 0 ? 0 : 1);
