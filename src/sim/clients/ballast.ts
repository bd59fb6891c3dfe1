/**
 * *Ballast* is data that rests while the list of key groups changes: cold keys, a large collection, keys with TTLs, and
 * documents in a search index. It must be the same at the end. A second client fills and flushes a database of its own.
 */
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Ground } from '../cluster.ts';
import type { Reply, SimClient } from '../world/client.ts';
import type { SeededRandom } from '../world/random.ts';
import { DATABASES } from './command-workload.ts';

/** The database that is flushed. It follows those of the other clients. */
export const FLUSHED_DATABASE = DATABASES;

export const BALLAST_KEYS = 12;
const LARGE_FIELDS = 300;
const ASK_MS = 8000;
const WRITE_PAUSE_MS = 600;
const FLUSH_SHARE = 0.15;
/** A flush may take a write with it, or leave one, that is up to this many ms away from it, if all clocks are right. */
const FLUSH_MARGIN_MS = 3000;

interface Call {
  key: string | null;
  fromMs: number;
  toMs: number;
  isDone: boolean;
}

export class Ballast {
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  private readonly client: SimClient;
  private readonly verdict = verdict('resting keys are unchanged');
  /** The commands that read the ballast, each with its reply. */
  private readonly expected: [string[], Reply][] = [];
  /** The writes to `FLUSHED_DATABASE`, and its flushes, which have no key. */
  private readonly calls: Call[] = [];
  private isStopped = false;
  private running: Promise<void> = Promise.resolve();

  constructor(ground: Ground, random: SeededRandom) {
    this.ground = ground;
    this.random = random;
    this.client = ground.client();
  }

  async write(): Promise<void> {
    const { random, expected } = this;
    const fields = Array.from({ length: LARGE_FIELDS }, (_, i) => [`f${i}`, 'v'.repeat(40)]);
    const writes = [
      ['FT.CREATE', 'ballast', 'PREFIX', '1', 'b:doc', 'SCHEMA', 'text', 'TEXT'],
      ['HSET', 'b:large', ...fields.flat()],
    ];
    expected.push([['HLEN', 'b:large'], LARGE_FIELDS], [['HGET', 'b:large', 'f7'], fields[7][1]]);
    expected.push([['FT.SEARCH', 'ballast', 'word', 'LIMIT', '0', '0'], [BALLAST_KEYS]]);
    for (let i = 0; i < BALLAST_KEYS; i++) {
      const [cold, brief, doc] = [i % 4 === 0 ? `y:{two}${i}` : `b:cold${i}`, `b:brief${i}`, `b:doc${i}`];
      writes.push(['SET', cold, cold, 'EX', '1000000'], ['HSET', doc, 'text', 'word']);
      writes.push(['SET', brief, brief, 'PX', String(2500 + random.int(12_000))]);
      expected.push([['GET', cold], cold], [['PERSIST', cold], 1], [['HGET', doc, 'text'], 'word']);
      expected.push([['EXISTS', brief], 0]);
    }
    const [site] = this.ground.sites;
    for (const words of writes) {
      const outcome = await site.ask(site.members[0], words, ASK_MS);
      if (outcome.kind !== 'ok') this.verdict.problems.push(`${words[0]} ${words[1]}: ${outcome.message}`);
    }
  }

  startFlushing(): void {
    const { ground, random, calls } = this;
    const work = async () => {
      for (; !this.isStopped; await ground.time.sleep(random.next() * WRITE_PAUSE_MS)) {
        const key = random.next() < FLUSH_SHARE ? null : `${random.pick(['b:', 'a', 'k', 'y:{one}'])}${calls.length}`;
        const fromMs = ground.time.monotonic();
        const reply = await this.askInOwnDatabase(key === null ? ['FLUSHDB'] : ['SET', key, key]);
        calls.push({ key, fromMs, toMs: ground.time.monotonic(), isDone: reply === 'OK' });
      }
    };
    this.running = work();
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.running;
  }

  /** @param clockErrorMs by how much a clock may have been wrong */
  async judge(clockErrorMs: number): Promise<Verdict> {
    const { verdict: v, calls } = this;
    const [site] = this.ground.sites;
    const compare = (words: readonly string[], reply: unknown, wanted: Reply) => {
      v.judged++;
      const [got, expected] = [reply, wanted].map((x) => JSON.stringify(x));
      if (got !== expected) v.problems.push(`${words.join(' ')} gives ${got}, and not ${expected}`);
    };
    for (const [words, wanted] of this.expected) {
      const outcome = await site.ask(this.random.pick(site.members), words, ASK_MS);
      compare(words, outcome.kind === 'ok' ? outcome.reply : outcome.message, wanted);
    }
    const marginMs = FLUSH_MARGIN_MS + 2 * clockErrorMs;
    const flushes = calls.filter(({ key }) => key === null);
    for (const { key, fromMs, toMs, isDone } of calls) {
      if (key === null || !isDone) continue;
      const isGone = flushes.some((flush) => flush.isDone && flush.fromMs > toMs + marginMs);
      if (isGone || flushes.every((flush) => flush.isDone && flush.toMs < fromMs - marginMs))
        compare(['GET', key], await this.askInOwnDatabase(['GET', key]), isGone ? null : key);
    }
    return v;
  }

  /** Resolves with the reply, or with the text of the error. */
  private async askInOwnDatabase(words: readonly string[]): Promise<Reply> {
    const { client } = this;
    const { address } = this.random.pick(this.ground.sites[0].members);
    client.drop();
    // A flush must never reach another database, so it is sent only on the connection that has selected this one.
    const selected = await client.call(address, ['SELECT', String(FLUSHED_DATABASE)], ASK_MS);
    const outcome = selected.kind === 'ok' ? await client.call(address, words, ASK_MS) : selected;
    return outcome.kind === 'ok' ? outcome.reply : outcome.message;
  }
}
