/**
 * A *contest*: a few clients at random nodes send generated commands to four new keys at the same time, and then one
 * client reads the keys. Each contest uses one type of value and a random handful of commands, so that the same
 * commands meet again and again. Contests are short, which keeps the search for one order (`checkers/one-order`) cheap.
 */
import type { Step } from '../checkers/one-order.ts';
import type { Ground, Machine } from '../cluster.ts';
import { type Entry, entryNamed, JUDGED } from '../commands/catalog.ts';
import { generate, keysOf } from '../commands/generator.ts';
import { errorsIn, kindOf, TTL_STEP_MS } from '../commands/replies.ts';
import {
  choosesFreely,
  effectsOf,
  type Part,
  type Request,
  script,
  single,
  transaction,
} from '../commands/requests.ts';
import { CODE_BY_COMMAND } from '../commands/scripts.ts';
import type { Scope } from '../commands/vocabulary.ts';
import type { SeededRandom } from '../world/random.ts';
import { ErrorReply, type Resp } from '../world/resp-reader.ts';
import { type Manners, type StrictClient, shown, type Words } from '../world/strict-client.ts';

/** Where the keys of a contest are: in a key group, under one hash tag, or each in a slot of its own. */
export type Placement = 'group' | 'tagged' | 'spread';

/** The prefix of the keys that the placement `group` uses. The run must declare a group for it. */
export const GROUP_PREFIX = 'g:';

/** The clients' own faults. */
export interface Rudeness {
  stalls: boolean;
  hangsUp: boolean;
  /** The share of scripts that compute for long. */
  longScripts: number;
}

/** For each group of commands that a contest can be about, the commands that create its keys. */
const THEMES: Readonly<Record<string, readonly string[]>> = {
  string: ['set'],
  bitmap: ['setbit'],
  hyperloglog: ['pfadd'],
  hash: ['hset'],
  list: ['rpush'],
  set: ['sadd'],
  'sorted-set': ['zadd'],
  geo: ['geoadd'],
  stream: ['xadd', 'xgroup|create'],
  json: ['json.set'],
  bf: ['bf.add'],
};

/** For each reply of `TYPE`, the command that reads all of such a key, and its arguments after the key. */
const READ_ALL: Readonly<Record<string, readonly string[]>> = {
  string: ['get'],
  hash: ['hgetall'],
  list: ['lrange', '0', '-1'],
  set: ['smembers'],
  zset: ['zrange', '0', '-1', 'WITHSCORES'],
  stream: ['xinfo|stream', 'FULL', 'COUNT', '0'],
  'ReJSON-RL': ['json.get'],
  'MBbloom--': ['bf.info'],
};

const PIPELINES = 6;
const PIPELINE_LENGTHS = [1, 1, 1, 2, 3, 4];
const THINK_MS = 2;
/** A contest ends early when this many requests are in doubt, since each doubles the orders that must be tried. */
const MAX_DOUBTS = 4;
const LONG_SCRIPT_SECONDS = [0.03, 0.3, 1.5, 3];

/** A request, and what its client knows about it. */
interface Call {
  request: Request;
  who: string;
  db: number;
  invokeMs: number;
  /** Infinite, and without a reply, if the request is in doubt. */
  respondMs: number;
  reply?: Resp;
  /** The earlier calls of its pipeline. */
  before: readonly Call[];
}

/** An error that only a failure explains, with the time of its reply and the commands of its request. */
export interface Refusal {
  atMs: number;
  text: string;
  sent: readonly Words[];
}

export class Contest {
  readonly keys: string[];
  readonly placement: Placement;
  readonly refusals: Refusal[] = [];
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  private readonly rudeness: Rudeness;
  private readonly scope: Scope;
  private readonly theme: string;
  private readonly entries: Entry[];
  private readonly dumps: string[] = [];
  /** The calls that have run or may have. */
  private readonly calls: Call[] = [];
  private tokens = 0;

  constructor(ground: Ground, random: SeededRandom, name: string, placement: Placement, rudeness: Rudeness) {
    this.ground = ground;
    this.random = random;
    this.placement = placement;
    this.rudeness = rudeness;
    const prefix = { group: `${GROUP_PREFIX}${name}:`, tagged: `k{${name}}:`, spread: `k${name}:` }[placement];
    this.keys = [1, 2, 3, 4].map((n) => prefix + n);
    // With several sites, a Bloom filter outside of a group grows earlier than on one node (JSON.md).
    const allows = (group: string) => group !== 'bf' || placement === 'group' || ground.sites.length === 1;
    this.theme = random.pick(Object.keys(THEMES).filter(allows));
    this.entries = this.drawEntries().filter(({ spec }) => allows(spec.group));
    // No two TTLs are equal, or the options `GT` and `LT` would depend on the time.
    const steps = random.shuffled(Array.from({ length: 1000 }, (_, i) => i + 1));
    this.scope = {
      random,
      prefix,
      keys: this.keys.slice(0, 2 + random.int(3)),
      isJudged: true,
      ttlMs: () => steps.pop()! * TTL_STEP_MS,
      nowMs: Math.round(ground.time.now() / TTL_STEP_MS) * TTL_STEP_MS,
      dumps: this.dumps,
    };
  }

  private drawEntries(): Entry[] {
    const { random, theme } = this;
    const some = (n: number, is: (entry: Entry) => boolean) => random.shuffled(JUDGED.filter(is)).slice(0, n);
    const isOf = (entry: Entry, ...groups: string[]) => groups.includes(entry.spec.group);
    // In a cluster `PFCOUNT` does not store its count, so the bytes of a HyperLogLog differ from a single node's.
    const isApart = (entry: Entry) =>
      theme === 'hyperloglog' ? isOf(entry, 'string', 'bitmap') : isOf(entry, 'hyperloglog');
    return [
      ...THEMES[theme].flatMap((name) => [name, name]).map(entryNamed),
      ...some(3 + random.int(8), (entry) => isOf(entry, theme)),
      ...some(random.int(4), (entry) => !(entry.spec.group in THEMES)),
      ...some(random.int(2), (entry) => entry.spec.categories.includes(theme.replace('-', '')) && !isOf(entry, theme)),
      ...some(random.int(2), (entry) => !isApart(entry)),
    ];
  }

  /** Lets the clients contend, and then reads the keys. */
  async play(clients: readonly StrictClient[]): Promise<void> {
    const usesDatabases = this.entries.some(({ spec }) => /\bdb\b/.test(spec.syntax));
    const dbOf = (i: number) => Number(usesDatabases && i === 2);
    await Promise.all(clients.map((client, i) => this.contend(client, `c${i}`, dbOf(i))));
    for (const db of usesDatabases ? [0, 1] : [0]) await this.readKeys(clients[0], db);
  }

  /** Connects to a random node of the first site, and returns that node. Returns null if that has failed. */
  private async connect(client: StrictClient, db: number): Promise<Machine | null> {
    const machine = this.random.pick(this.ground.sites[0].members);
    if (!(await client.connect(machine.address))) return null;
    return db === 0 || (await client.send([['select', String(db)]]))[0]?.reply === 'OK' ? machine : null;
  }

  private async contend(client: StrictClient, name: string, db: number): Promise<void> {
    const { random } = this;
    let machine: Machine | null = null;
    for (let i = 0; i < PIPELINES && this.calls.filter(isInDoubt).length < MAX_DOUBTS; i++) {
      if (machine === null || !client.isConnected) machine = await this.connect(client, db);
      await this.ground.time.sleep(-Math.log(1 - random.next()) * THINK_MS);
      const requests = Array.from({ length: random.pick(PIPELINE_LENGTHS) }, () => this.request());
      if (machine !== null) await this.send(client, `${name}@${machine.name}`, db, requests, this.mannersFor(requests));
    }
  }

  private async readKeys(client: StrictClient, db: number): Promise<void> {
    const machine = await this.connect(client, db);
    if (machine === null) return;
    const read = (key: string, [name, ...rest]: readonly string[]) =>
      single({ entry: entryNamed(name), words: [...name.split('|'), key, ...rest] });
    const send = (requests: Request[]) => this.send(client, `last@${machine.name}`, db, requests, {});
    const types = await send(this.keys.map((key) => read(key, ['type'])));
    const reads = this.keys.flatMap((key, i) => {
      const all = types[i] === 'string' && this.theme === 'hyperloglog' ? ['pfcount'] : READ_ALL[String(types[i])];
      return all === undefined ? [] : [read(key, all), read(key, ['pexpiretime'])];
    });
    if (reads.length > 0) await send(reads);
  }

  private part(): Part {
    const entry = this.random.pick(this.entries);
    return { entry, words: generate(entry, this.scope) };
  }

  private request(): Request {
    const { random } = this;
    const dice = random.next();
    const first = this.part();
    if (dice < 0.75 || choosesFreely(first)) return single(first);
    const parts = [first, ...Array.from({ length: random.int(3) }, () => this.part()).filter((x) => !choosesFreely(x))];
    if (dice < 0.87) return transaction(parts, random.next() < 0.2 ? [random.pick(this.keys)] : []);
    const named = [...new Set([this.keys[0], ...parts.flatMap(({ words }) => keysOf(words))])];
    const long = random.next() < this.rudeness.longScripts ? random.pick(LONG_SCRIPT_SECONDS) : 0;
    return script(parts, {
      command: random.pick(Object.keys(CODE_BY_COMMAND)),
      keys: random.next() < 0.3 ? [random.pick(named)] : named,
      token: `token ${++this.tokens}`,
      seconds: random.next() < 0.6 ? [long, 0] : [0, long],
    });
  }

  private mannersFor(requests: readonly Request[]): Manners {
    const { random, rudeness } = this;
    const dice = random.next();
    if (rudeness.stalls && dice < 0.03) return { stallMs: random.next() * 100 };
    // What a blocking command has popped for a client that is gone is pushed back, which is a second write.
    const isPlain = requests.every(({ parts }) => parts.every((x) => !choosesFreely(x) && !x.entry.spec.blocks));
    if (!rudeness.hangsUp || !isPlain || dice < 0.96) return {};
    return { hangUpMs: random.next() * 4, unsentBytes: random.pick([0, 0, 1, 5]) };
  }

  /** Sends requests as one pipeline, records what became of them, and returns their replies. */
  private async send(client: StrictClient, who: string, db: number, requests: Request[], manners: Manners) {
    const { time, trace } = this.ground;
    if (!client.isConnected) return [];
    const invokeMs = time.monotonic();
    const commands: Words[] = requests.flatMap((request) => request.sent);
    if (trace.isOn) trace.note(`${who} > ${commands.map(shown).join('; ')}`);
    const received = await client.send(commands, manners);
    if (trace.isOn) trace.note(`${who} < ${JSON.stringify(received.map(({ reply }) => reply)).slice(0, 1000)}`);
    const pipeline: Call[] = [];
    return requests.map((request, i) => {
      const own = received.splice(0, request.sent.length);
      const last = own.length === request.sent.length ? own.at(-1) : undefined;
      for (const { reply, atMs } of own)
        for (const error of errorsIn(reply).filter((x) => ['refused', 'in-doubt'].includes(kindOf(x))))
          this.refusals.push({
            atMs,
            sent: request.sent,
            text: `${who} ${request.sent.map(shown).join('; ')} -> ${error.message}`,
          });
      const isCutShort = i === requests.length - 1 && (manners.unsentBytes ?? 0) > 0;
      if (
        isCutShort ||
        (last !== undefined &&
          hasNotRun(
            request,
            own.map(({ reply }) => reply),
          ))
      )
        return last?.reply;
      const call: Call = { request, who, db, invokeMs, respondMs: Number.POSITIVE_INFINITY, before: [...pipeline] };
      if (last !== undefined && errorsIn(last.reply).every((error) => kindOf(error) === 'answer')) {
        call.respondMs = last.atMs;
        call.reply = last.reply;
        if (request.sent[0][0] === 'dump' && typeof last.reply === 'string') this.dumps.push(last.reply);
      }
      pipeline.push(call);
      this.calls.push(call);
      return last?.reply;
    });
  }

  /**
   * Returns the steps that must fit one order.
   * @param untilMs the time up to which an order was promised. Later replies count as being in doubt.
   * @param hasOutsiders true if some nodes are not replicas of a key
   */
  steps(untilMs: number, hasOutsiders: boolean): Step[] {
    // The model can't follow a free choice that nobody has seen, so the history ends before it.
    const hides = (call: Call) => call.respondMs > untilMs || isInDoubt(call);
    for (const call of this.calls.toSorted((a, b) => b.invokeMs - a.invokeMs))
      if (call.invokeMs < untilMs && hides(call) && call.request.parts.some(choosesFreely)) untilMs = call.invokeMs;
    const isSpread = this.placement === 'spread';
    const made = new Map<Call, (Step & { keys: readonly string[] })[]>();
    for (const call of this.calls.filter(({ invokeMs }) => invokeMs < untilMs)) {
      const { request, who, db, invokeMs, before } = call;
      const earlier = before.filter((x) => !hides(x)).flatMap((x) => made.get(x)!);
      const steps = effectsOf(request, hides(call) ? undefined : call.reply, this.keys, isSpread).map((effect) => ({
        ...effect,
        who,
        db,
        invokeMs,
        respondMs: hides(call) ? Number.POSITIVE_INFINITY : call.respondMs,
        // Outside of a group, other clients may see the commands of a pipeline on different keys in another order.
        follows: earlier.filter((x) => this.placement === 'group' || x.keys.some((key) => effect.keys.includes(key))),
      }));
      made.set(call, hides(call) ? steps.filter((step) => step.mayWrite) : steps);
    }
    const steps = [...made.values()].flat();
    // A replica that answers a read does not know that its key is leased (COMMANDS.md, "Reads").
    if (isSpread && hasOutsiders)
      for (const read of steps.filter((step) => !step.mayWrite))
        if (steps.some((x) => x.mayWrite && new Set(x.keys).size > 1 && overlap(x, read))) read.seen = null;
    return steps;
  }
}

function isInDoubt(call: Call): boolean {
  return !Number.isFinite(call.respondMs);
}

function overlap(a: Step, b: Step): boolean {
  return a.invokeMs <= b.respondMs && b.invokeMs <= a.respondMs;
}

/** Returns true if these replies to the commands of a request say that the request has changed nothing. */
function hasNotRun({ container, sent }: Request, replies: readonly Resp[]): boolean {
  const last = replies.at(-1)!;
  const isRefusal = (reply: Resp) => ['turned-away', 'refused'].includes(kindOf(reply));
  if (container !== 'transaction') return isRefusal(last);
  if (last === null) return sent[0][0] === 'watch';
  const isAborted = last instanceof ErrorReply && last.message.startsWith('EXECABORT');
  return isRefusal(last) || (isAborted && (replies.some(isRefusal) || last.message.includes('because of: ')));
}
