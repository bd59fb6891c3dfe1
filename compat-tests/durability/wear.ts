/**
 * A year of wear in an hour: the log is rotated, the disk fills up and is freed, and the server is killed at random
 * moments, all during writes. No acknowledged write may be lost, and no file may be reported as damaged.
 *   npm run wear -- --minutes 60 --appendfsync always
 * It needs the right to mount a tmpfs.
 */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, renameSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Pipeline, sendAll } from '../harness/pipeline.ts';
import { ManualScope, type Scope } from '../harness/scope.ts';
import { launchNode } from '../harness/start.ts';
import { eventually, GiveUp, sleep } from '../harness/waiting.ts';
import { noSmallDisk, smallDisk } from './small-disk.ts';

const DISK_MB = 400;
const KEYS = 20_000;
const DEPTH = 50;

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

  async run(port: number): Promise<void> {
    while (this.running) {
      const client = await Pipeline.connect(port).catch(() => null);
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

async function wear(scope: Scope, minutes: number, appendfsync: string): Promise<string[]> {
  const directory = smallDisk(scope, DISK_MB);
  const data = join(directory, 'data');
  const log = join(directory, 'gramme.log');
  const ballast = join(directory, 'ballast');
  const faults: string[] = [];
  const counts = { rotated: 0, filled: 0, killed: 0 };
  const server = await launchNode(scope, { directory: data, directives: { logfile: log, appendfsync } });
  // The log is in a file, and may be lost on the full disk, so only a reply shows that the server has started.
  const serving = () =>
    eventually(async () => {
      if (server.child.hasEnded) throw new GiveUp(`it does not start:\n${server.log}`);
      const client = await Pipeline.connect(server.port);
      assert.equal(await client.call('PING').finally(() => client.close()), '+PONG\r\n');
    });
  await serving();
  const writer = new Writer();
  const writing = writer.run(server.port);
  for (const until = Date.now() + minutes * 60_000; Date.now() < until && faults.length === 0;) {
    await sleep(500 + Math.random() * 4000);
    const dice = Math.random();
    if (dice < 0.3) {
      if (existsSync(log)) renameSync(log, `${log}.1`);
      server.child.signal('SIGHUP');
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
      await server.relaunch();
      counts.killed++;
      await serving();
      faults.push(...(await writer.missing(server.port, at)));
    }
    if (Math.random() < 0.7) rmSync(ballast, { force: true });
    for (const file of [log, `${log}.1`]) {
      if (!existsSync(file)) continue;
      const text = readFileSync(file, 'utf8');
      faults.push(...text.split('\n').filter((line) => /damaged|crashed/.test(line)));
    }
  }
  rmSync(ballast, { force: true });
  writer.running = false;
  await writing;
  await server.terminate();
  console.log(
    `${writer.acks} writes acknowledged, ${writer.refused} refused; log rotated ${counts.rotated} times, disk filled ${counts.filled}, killed ${counts.killed}`,
  );
  return faults;
}

const { values } = parseArgs({
  options: { minutes: { type: 'string', default: '10' }, appendfsync: { type: 'string', default: 'everysec' } },
});
if (noSmallDisk) {
  console.log(`this ${noSmallDisk}`);
  process.exit(2);
}
const scope = new ManualScope();
const faults = await wear(scope, Number(values.minutes), values.appendfsync).finally(() => scope.end());
for (const fault of faults.slice(0, 20)) console.log(`WRONG: ${fault}`);
console.log(faults.length === 0 ? 'nothing was lost, and no false alarm raised' : `${faults.length} things are wrong`);
process.exit(faults.length === 0 ? 0 : 1);
