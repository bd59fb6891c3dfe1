/**
 * Clients that give each of their keys one *fate*. A new key is kept, or deleted some seconds later, or its short TTL
 * is prolonged. Nothing writes the key after that. The keys of `workload` are overwritten all the time, which hides a
 * key that an old copy has brought back, or that has expired too early.
 */
import { checkFates } from '../checkers/fates.ts';
import { type Op, op } from '../checkers/history.ts';
import type { Verdict } from '../checkers/verdict.ts';
import type { Ground } from '../cluster.ts';
import type { SimClient } from '../world/client.ts';
import type { SeededRandom } from '../world/random.ts';

const CLIENTS = 6;
/** The number of keys that a client writes in one pipeline. */
const BATCH_KEYS = 4;
/** The longest time between the two writes of a key, the short TTL, and the prolonged one, in ms. */
const LIFE_MS = 5000;
const SHORT_TTL_MS = LIFE_MS + 1000;
const LONG_TTL_MS = 1_000_000_000;
const TIMEOUT_MS = 4000;
const FATES = ['kept', 'deleted', 'deleted', 'prolonged', 'prolonged'] as const;

type Write = Pick<Op, 'name' | 'key'> & Partial<Pick<Op, 'value' | 'ttlMs'>> & { words: string[] };

export class Fates {
  readonly history: Op[] = [];
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  private keyCount = 0;
  private isStopped = false;
  private running: Promise<void>[] = [];

  constructor(ground: Ground, random: SeededRandom) {
    this.ground = ground;
    this.random = random;
  }

  start(): void {
    this.running = Array.from({ length: CLIENTS }, (_, index) => this.work(index, this.ground.client()));
  }

  /** Resolves when each client has had its last reply. */
  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.all(this.running);
  }

  /** Reads every key that the clients have written. All faults must have been healed. */
  async judge(areClocksRight: boolean): Promise<Verdict> {
    const client = this.ground.client();
    const final = new Map<string, string[]>();
    const unread: string[] = [];
    for (const key of new Set(this.history.map((o) => o.key))) {
      const outcome = await client.call(this.random.pick(this.ground.members).address, ['GET', key], TIMEOUT_MS);
      if (outcome.kind === 'ok') final.set(key, outcome.reply === null ? [] : [String(outcome.reply)]);
      else unread.push(`${key} can't be read: ${outcome.message}`);
    }
    client.drop();
    const v = checkFates(this.history, final, areClocksRight);
    return { ...v, problems: v.problems.concat(unread) };
  }

  private async work(index: number, client: SimClient): Promise<void> {
    const { random } = this;
    while (!this.isStopped) {
      const lives = Array.from({ length: BATCH_KEYS }, () => lifeOf(`v${this.keyCount++}`, random.pick(FATES)));
      const [firsts, seconds] = [lives.map(([first]) => first), lives.flatMap((writes) => writes.slice(1))];
      await this.send(index, client, firsts);
      await this.ground.time.sleep(random.next() * LIFE_MS);
      if (seconds.length > 0 && !this.isStopped) await this.send(index, client, seconds);
    }
    client.drop();
  }

  /** Sends the writes to any machine as one pipeline, and records their outcomes. */
  private async send(index: number, client: SimClient, writes: readonly Write[]): Promise<void> {
    const { ground, history } = this;
    const machine = ground.machineFor('v', this.random.pick(ground.machines));
    const invokeMs = ground.time.monotonic();
    const commands = writes.map(({ words }) => words);
    ground.trace.note(`fates > ${machine.name} ${commands.map((words) => words.join(' ')).join('; ')}`);
    const outcomes = await client.pipeline(machine.address, commands, TIMEOUT_MS);
    ground.trace.note(`fates < ${machine.name} ${JSON.stringify(outcomes)}`);
    const call = { client: index, node: machine.index, invokeMs, respondMs: ground.time.monotonic() };
    for (const [i, { words: _, ...write }] of writes.entries()) {
      const outcome = outcomes[i];
      const reply = outcome.kind === 'ok' && outcome.reply !== null ? String(outcome.reply) : null;
      history.push(op({ id: history.length, ...write, ...call, result: outcome.kind, reply }));
    }
  }
}

/** Returns the one or two writes that give a key its fate. */
function lifeOf(key: string, fate: (typeof FATES)[number]): Write[] {
  const set: Write = { name: 'set', key, value: key, words: ['SET', key, key] };
  if (fate === 'kept') return [set];
  if (fate === 'deleted') return [set, { name: 'getdel', key, words: ['GETDEL', key] }];
  return [
    { ...set, ttlMs: SHORT_TTL_MS, words: [...set.words, 'PX', String(SHORT_TTL_MS)] },
    { name: 'pexpire', key, ttlMs: LONG_TTL_MS, words: ['PEXPIRE', key, String(LONG_TTL_MS)] },
  ];
}
