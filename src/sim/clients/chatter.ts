/**
 * *Chatter* is a client that sends every command of the table (`commands/catalog`), beside the clients whose histories
 * are judged. Its replies are not compared with anything. They must only follow the rules of `world/strict-client`, and
 * its commands must not disturb the other clients.
 */
import type { Ground } from '../cluster.ts';
import { type Entry, SENT } from '../commands/catalog.ts';
import { generate } from '../commands/generator.ts';
import { errorsIn, kindOf } from '../commands/replies.ts';
import type { Scope } from '../commands/vocabulary.ts';
import type { SeededRandom } from '../world/random.ts';
import { type Manners, type Received, type StrictClient, shown, type Words } from '../world/strict-client.ts';
import type { Refusal, Rudeness } from './contest.ts';

/** The commands after which a connection does not get one reply for each command, or is back in database 0. */
const CHANGES_REPLIES = /subscribe$|^(monitor|quit|reset|client\|reply)$/;
/** The command that needs a database without judged keys, and that database. */
const FLUSH = 'flushdb';
const SPARE_DATABASE = '2';

const THINK_MS = 150;
const TTLS_MS = [1, 30, 300, 3000];
/** The largest number of commands in a flood, and of bytes in each of its values. */
const FLOOD_COMMANDS = 150;
const FLOOD_BYTES = 3000;

export class Chatter {
  readonly refusals: Refusal[] = [];
  sent = 0;
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  private readonly rudeness: Rudeness;
  private readonly client: StrictClient;
  private readonly prefixes: readonly string[];
  private readonly dumps: string[] = [];

  /** @param prefixes the beginnings of the keys that it may use */
  constructor(ground: Ground, random: SeededRandom, prefixes: readonly string[], rudeness: Rudeness) {
    this.ground = ground;
    this.random = random;
    this.prefixes = prefixes;
    this.rudeness = rudeness;
    this.client = ground.sites[0].strictClient();
  }

  /** Connects to a random node, and sends it a few pipelines. */
  async visit(): Promise<void> {
    const { random, client, ground } = this;
    await ground.time.sleep(-Math.log(1 - random.next()) * THINK_MS);
    if (!(await client.connect(random.pick(ground.members).address))) return;
    const prefix = random.pick(this.prefixes);
    const scope: Scope = {
      random,
      prefix,
      keys: [1, 2, 3, 4].map((n) => prefix + n),
      isJudged: false,
      ttlMs: () => random.pick(TTLS_MS),
      nowMs: ground.time.now(),
      dumps: this.dumps,
    };
    const dice = random.next();
    if (dice < 0.1) await this.listen(scope);
    else if (dice < 0.2) await this.flood(scope);
    else await this.talk(scope);
    client.close();
  }

  private async talk(scope: Scope): Promise<void> {
    const { random } = this;
    const mayFlush = random.next() < 0.2 && (await this.send([['select', SPARE_DATABASE]]))[0]?.reply === 'OK';
    if (random.next() < 0.3)
      await this.send([['hello', '3'], ...(random.next() < 0.5 ? [['client', 'tracking', 'on']] : [])]);
    const usable = SENT.filter(({ name }) => !CHANGES_REPLIES.test(name) && (mayFlush || name !== FLUSH));
    // Most commands need others of their group before they do anything, as a search needs an index and its keys.
    const groups = [random.pick(usable).spec.group, random.pick(usable).spec.group];
    const related = usable.filter(({ spec }) => groups.includes(spec.group));
    const command = () => generate(random.pick(random.next() < 0.8 ? related : usable), scope);
    for (let i = 0; i < 3; i++) {
      const commands = Array.from({ length: 1 + random.int(6) }, command);
      const received = await this.send(commands, this.manners());
      for (const [i, { reply }] of received.entries())
        if (commands[i].includes('dump') && typeof reply === 'string')
          this.dumps[random.int(this.dumps.length + 1) % 8] = reply;
    }
  }

  /** Subscribes, monitors or turns replies off, and reads whatever comes for a while. */
  private async listen(scope: Scope): Promise<void> {
    const { random } = this;
    const isFitting = ({ name, spec }: Entry) =>
      CHANGES_REPLIES.test(name) || spec.group === 'pubsub' || /^(hello|incr)$/.test(name);
    const commands = Array.from({ length: 1 + random.int(5) }, () =>
      generate(random.pick(SENT.filter(isFitting)), scope),
    );
    await this.send(commands, { ...this.manners(), isListening: true, hangUpMs: random.next() * 200 });
  }

  /** Sends one long pipeline with large values or replies. Each `GET` must return a whole value. */
  private async flood({ prefix }: Scope): Promise<void> {
    const { random } = this;
    const [key, list] = [`${prefix}large`, `${prefix}long`];
    const value = 'v'.repeat(1 + random.int(FLOOD_BYTES));
    const each: Words[] = random.pick([
      [['get', key]],
      [
        ['get', key],
        ['incr', `${key}:count`],
      ],
      [
        ['rpush', list, value],
        ['lpop', list],
      ],
      [
        ['set', key, value],
        ['publish', 'chat', value],
      ],
    ]);
    const rounds = 1 + random.int(FLOOD_COMMANDS / each.length);
    const commands = [['set', key, value], ...Array.from({ length: rounds }, () => each).flat(), ['echo', 'end']];
    const received = await this.send(commands, this.manners());
    for (const [i, { reply }] of received.entries()) {
      const expected = { get: /^v+$/, echo: /^end$/, set: /^OK$/ }[commands[i][0]];
      if (typeof reply === 'string' && expected?.test(reply) === false)
        this.ground.problems.push(`${shown(commands[i])} got the reply of another command: ${shown([reply])}`);
    }
  }

  private manners(): Manners {
    const { random, rudeness } = this;
    const dice = random.next();
    if (rudeness.stalls && dice < 0.15) return { stallMs: random.next() * 300 };
    return rudeness.hangsUp && dice > 0.85 ? { hangUpMs: random.next() * 5, unsentBytes: random.int(6) } : {};
  }

  private async send(commands: readonly Words[], manners: Manners = {}): Promise<Received[]> {
    const { trace } = this.ground;
    if (trace.isOn) trace.note(`chatter > ${commands.slice(0, 8).map(shown).join('; ')}`);
    const received = await this.client.send(commands, manners);
    if (trace.isOn) trace.note(`chatter < ${received.length} replies`);
    this.sent += commands.length;
    for (const [i, { reply, atMs }] of received.entries())
      for (const error of errorsIn(reply).filter((x) => ['refused', 'in-doubt'].includes(kindOf(x))))
        this.refusals.push({ atMs, sent: [commands[i]], text: `chatter ${shown(commands[i])} -> ${error.message}` });
    return received;
  }
}
