/**
 * A client that adds jobs to queues and does them. The queues are lists, from which it removes elements or moves them
 * to a list of its own until they are done, and streams that a consumer group reads. Now and then it uses a blocking
 * command.
 */
import { Client } from './client.ts';
import type { Collection } from './ledger.ts';

const QUEUES = 3;
const STREAMS = 2;
export const GROUP = 'workers';
const WAIT_SECONDS = '0.1';
const WAIT_MS = '100';
/** Entries that a consumer reads at once. */
const READ_COUNT = 3;
/** Share of its jobs that it never finishes. */
const LEFT_SHARE = 0.1;

export class Worker extends Client {
  private serial = 0;
  private ready = false;

  async step(): Promise<void> {
    if (!this.ready) {
      // usually another client has created the groups already
      for (let i = 0; i < STREAMS; i++)
        await this.redis.xgroup('CREATE', `stream:${i}`, GROUP, '0', 'MKSTREAM').catch(() => {});
      this.ready = true;
    }
    const { ledger, prng } = this;
    const key = `queue:${prng.int(QUEUES)}`;
    const queue = ledger.collection(ledger.queues, key);
    const dice = prng.int(100);
    if (dice < 30) return this.push(key, queue);
    if (dice < 40) return this.pop(key, queue);
    if (dice < 60) return this.move(key, queue);
    return dice < 80 ? this.append() : this.consume();
  }

  private async push(key: string, queue: Collection): Promise<void> {
    const { ledger, prng } = this;
    const elements = Array.from({ length: 1 + prng.int(2) }, () => `${this.name}-${this.serial++}`);
    const noted = elements.map((e) => ledger.putting(queue, e));
    const answer = await this.call<number>('LPUSH', key, ...elements);
    if (answer !== null) for (const item of noted) item.put = 'acked';
  }

  /** Removes an element. */
  private async pop(key: string, queue: Collection): Promise<void> {
    const waits = this.prng.chance(0.5);
    queue.unansweredPops++;
    const answer = waits
      ? await this.call<[string, string] | null>('BRPOP', key, WAIT_SECONDS)
      : await this.call<string | null>('RPOP', key);
    if (answer === null) return;
    queue.unansweredPops--;
    if (answer.reply === null) return;
    const element = Array.isArray(answer.reply) ? answer.reply[1] : answer.reply;
    this.ledger.took(key, queue, element, this);
  }

  /** Moves an element to a list of its own until the job is done. */
  private async move(key: string, queue: Collection): Promise<void> {
    const { ledger, prng } = this;
    const own = `working:${this.name}`;
    ledger.workingLists.add(own);
    const answer = prng.chance(0.5)
      ? await this.call<string | null>('BLMOVE', key, own, 'RIGHT', 'LEFT', WAIT_SECONDS)
      : await this.call<string | null>('LMOVE', key, own, 'RIGHT', 'LEFT');
    const element = answer?.reply ?? null;
    if (element === null) return;
    ledger.took(key, queue, element, this, false);
    if (prng.chance(LEFT_SHARE)) return;
    const item = queue.items.get(element);
    if (item !== undefined) item.mayBeGone = true;
    const done = await this.call<number>('LREM', own, '0', element);
    if (done === null) return;
    if (done.reply > 0) ledger.finished.add(`${own} ${element}`);
    if (done.reply !== 1) ledger.surprise(`${element} was ${done.reply} times in ${own}, where it had been moved to`);
  }

  private async append(): Promise<void> {
    const { ledger, prng } = this;
    const key = `stream:${prng.int(STREAMS)}`;
    const stream = ledger.stream(key);
    const entry = `${this.name}-${this.serial++}`;
    const item = ledger.putting(stream, entry);
    const answer = await this.call<string>('XADD', key, '*', 'entry', entry);
    if (answer === null) return;
    item.put = 'acked';
    stream.ids.set(entry, answer.reply);
  }

  /** Reads entries that are new to the group, and acknowledges them. */
  private async consume(): Promise<void> {
    const { ledger, prng } = this;
    const key = `stream:${prng.int(STREAMS)}`;
    const stream = ledger.stream(key);
    const wait = prng.chance(0.5) ? ['BLOCK', WAIT_MS] : [];
    const read = await this.call<[key: string, entries: [string, string[]][]][] | null>(
      ...['XREADGROUP', 'GROUP', GROUP, this.name, 'COUNT', String(READ_COUNT)],
      ...[...wait, 'STREAMS', key, '>'],
    );
    const entries = read?.reply?.[0][1] ?? [];
    if (entries.length === 0) return;
    for (const [, [, entry]] of entries) {
      if (stream.delivered.has(entry)) ledger.surprise(`${entry} of ${key} was delivered twice, to ${this.name} too`);
      stream.delivered.add(entry);
    }
    if (prng.chance(LEFT_SHARE)) return;
    const acked = await this.call<number>('XACK', key, GROUP, ...entries.map(([id]) => id));
    if (acked === null) return;
    if (acked.reply === entries.length) for (const [, [, entry]] of entries) stream.done.add(`${this.name} ${entry}`);
    else
      ledger.surprise(`${this.name} acknowledged ${entries.length} entries of ${key}, and ${acked.reply} were pending`);
  }
}
