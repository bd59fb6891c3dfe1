/**
 * A *contest*: a few clients at random nodes send generated commands to four new keys at the same time, and then one
 * client reads the keys. Each contest uses one type of value and a random handful of commands, so that the same
 * commands meet again and again. Contests are short, which keeps the search for one order (`checkers/one-order`) cheap.
 *
 * In a contest with a *listener*, one more client subscribes to the events and invalidations of the keys, and the other
 * clients use `CLIENT TRACKING`. Such a contest may begin with keys or fields whose TTL has just run out.
 *
 * A group's contests are judged under every fault, and the others while the cluster is healthy. Their replies may
 * differ from those of a single node only in these ways:
 * - MGET, EXISTS, DEL, UNLINK and TOUCH count key by key if their keys have neither one hash tag nor a group.
 * - Outside of a group, the commands of one pipeline keep their order only on the same key.
 * - With more nodes than replicas, a read is not judged while a write to several keys has leased its key.
 * - What depends on the time, on chance or on a node's memory is compared only roughly (`commands/replies`).
 */
import type { Heard, Keeper } from '../checkers/effects.ts';
import type { Step } from '../checkers/one-order.ts';
import type { Ground, Machine } from '../cluster.ts';
import { type Entry, entryNamed, JUDGED } from '../commands/catalog.ts';
import { generate, keysOf } from '../commands/generator.ts';
import { broadcasting, eventsIn, invalidates, listening, tracking } from '../commands/listening.ts';
import { errorsIn, kindOf, TTL_STEP_MS } from '../commands/replies.ts';
import {
  cacheableKeys,
  choosesFreely,
  effectsOf,
  type Part,
  type Request,
  script,
  single,
  transaction,
  usedKeys,
} from '../commands/requests.ts';
import { CODE_BY_COMMAND } from '../commands/scripts.ts';
import type { Scope } from '../commands/vocabulary.ts';
import type { SeededRandom } from '../world/random.ts';
import { ErrorReply, type Resp } from '../world/resp-reader.ts';
import { type Inbox, type Manners, type StrictClient, shown, type Words } from '../world/strict-client.ts';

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
/** The share of the tracking clients that use the mode `BCAST`. */
const BROADCAST_SHARE = 0.3;
/** The share of the contests with a listener that begin with lapsed keys, and the TTL of those keys in ms. */
const LAPSE_SHARE = 0.3;
const SHORT_TTL_MS = 30;
/**
 * The pauses between the end of a short TTL and the contest, in ms. In a cluster the key is only hidden at first, and
 * the last pause makes the contest meet its removal (`expire-settle`).
 */
const LAPSED_MS = [5, 5, 5, 50, 50, 600, 600, 5000];
/** Side effects must be complete if the clients could listen to a healthy cluster for this many ms after a contest. */
export const ARRIVAL_MS = 1000;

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
  /** The inbox of its connection, and the number of messages that had arrived there before the reply. */
  inbox: Inbox;
  pushesBefore: number;
}

/** What the clients of a contest have heard, and what they would answer from their caches. */
export interface Hearing {
  heard: Heard;
  /** The replies that no invalidation has followed, as reads after the contest. */
  cacheHits: Step[];
  /** The number of replies and keys whose invalidations are judged. */
  tracked: number;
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
  /** True if the contest has begun with short TTLs, so that its replies depend on the nodes' clocks. */
  hasLapses = false;
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  private readonly rudeness: Rudeness;
  private readonly scope: Scope;
  private readonly theme: string;
  private readonly entries: Entry[];
  private readonly dumps: string[] = [];
  /** The calls that have run or may have. */
  private readonly calls: Call[] = [];
  /** The requests that set short TTLs, each with the command that removes what lapses. */
  private readonly lapsing = new Map<Request, Words>();
  private tokens = 0;
  private isTracked = false;
  /** True if the last deletes have failed, so that an expiry may be published after the listener has left. */
  private mayOweExpiries = false;
  /** Infinite until the contest has been played to its end. */
  private endedMs = Number.POSITIVE_INFINITY;
  /** Null unless a listener has subscribed. */
  private listener: { who: string; inbox: Inbox } | null = null;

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

  /** Makes a client the listener of this contest. All clients must then stay connected for a while after `play`. */
  async listen(client: StrictClient): Promise<void> {
    const machine = await this.connect(client, listening(this.scope.prefix));
    this.isTracked = true;
    // Another site may remove an ordinary key that has lapsed. No order is promised between its writes and ours.
    const isRemovedHere = this.placement === 'group' || this.ground.sites.length === 1;
    this.scope.avoidsPast = !isRemovedHere;
    this.hasLapses = isRemovedHere && this.random.next() < LAPSE_SHARE;
    if (machine !== null) this.listener = { who: `listener@${machine.name}`, inbox: client.inbox };
  }

  /** Lets the clients contend, and then lets `reader` read the keys. */
  async play(clients: readonly StrictClient[], reader: StrictClient): Promise<void> {
    if (this.hasLapses && !(await this.letKeysLapse(reader))) return;
    const usesDatabases = this.entries.some(({ spec }) => /\bdb\b/.test(spec.syntax));
    const dbOf = (i: number) => Number(usesDatabases && i === 2);
    await Promise.all(clients.map((client, i) => this.contend(client, `c${i}`, dbOf(i))));
    for (const db of usesDatabases ? [0, 1] : [0]) await this.readKeys(reader, db);
    this.endedMs = this.ground.time.monotonic();
  }

  /** Creates keys, and waits until some of them or of their fields have lapsed. Returns false if that is in doubt. */
  private async letKeysLapse(client: StrictClient): Promise<boolean> {
    const { random, scope, theme } = this;
    const machine = await this.enter(client, 0);
    if (machine === null) return false;
    const ttl = String(SHORT_TTL_MS);
    const creator = entryNamed(THEMES[theme][0]);
    const creations = Array.from({ length: 4 }, () => single({ entry: creator, words: generate(creator, scope) }));
    await this.send(client, `first@${machine.name}`, 0, creations, {});
    for (const key of scope.keys) {
      const field = random.pick(['1', '2']);
      if (theme === 'hash' && random.next() < 0.7)
        this.lapsing.set(plain(['hsetex', key, 'PX', ttl, 'FIELDS', '1', field, '1']), ['hdel', key, field]);
      else if (random.next() < 0.6) this.lapsing.set(plain(['pexpire', key, ttl]), ['del', key]);
      else this.lapsing.set(plain(['set', key, '1', 'PX', ttl]), ['del', key]);
    }
    await this.send(client, `first@${machine.name}`, 0, [...this.lapsing.keys()], {});
    await this.ground.time.sleep(SHORT_TTL_MS + random.pick(LAPSED_MS) * (1 + random.next() / 10));
    return !this.calls.some(isInDoubt);
  }

  /** Connects a client that sends requests, like `connect`. */
  private enter(client: StrictClient, db: number): Promise<Machine | null> {
    const setup: Words[] = db === 0 ? [] : [['select', String(db)]];
    if (!this.isTracked) return this.connect(client, setup);
    const mode = this.random.next() < BROADCAST_SHARE ? broadcasting(this.scope.prefix) : tracking();
    return this.connect(client, [...setup, ...mode]);
  }

  /** Connects to a random node of the first site, sends `setup`, and returns that node. Returns null on a failure. */
  private async connect(client: StrictClient, setup: readonly Words[]): Promise<Machine | null> {
    const machine = this.random.pick(this.ground.sites[0].members);
    if (!(await client.connect(machine.address))) return null;
    const received = setup.length === 0 ? [] : await client.send(setup);
    const isSetUp = received.length === setup.length && !received.some(({ reply }) => reply instanceof ErrorReply);
    return isSetUp ? machine : null;
  }

  private async contend(client: StrictClient, name: string, db: number): Promise<void> {
    const { random } = this;
    let machine: Machine | null = null;
    for (let i = 0; i < PIPELINES && this.calls.filter(isInDoubt).length < MAX_DOUBTS; i++) {
      if (machine === null || !client.isConnected) machine = await this.enter(client, db);
      await this.ground.time.sleep(-Math.log(1 - random.next()) * THINK_MS);
      const requests = Array.from({ length: random.pick(PIPELINE_LENGTHS) }, () => this.request());
      if (machine !== null) await this.send(client, `${name}@${machine.name}`, db, requests, this.mannersFor(requests));
    }
  }

  private async readKeys(client: StrictClient, db: number): Promise<void> {
    const machine = await this.enter(client, db);
    if (machine === null) {
      this.mayOweExpiries = true;
      return;
    }
    const read = (key: string, [name, ...rest]: readonly string[]) =>
      single({ entry: entryNamed(name), words: [...name.split('|'), key, ...rest] });
    const send = (requests: Request[]) => this.send(client, `last@${machine.name}`, db, requests, {});
    const types = await send(this.keys.map((key) => read(key, ['type'])));
    const reads = this.keys.flatMap((key, i) => {
      const all = types[i] === 'string' && this.theme === 'hyperloglog' ? ['pfcount'] : READ_ALL[String(types[i])];
      return all === undefined ? [] : [read(key, all), read(key, ['pexpiretime'])];
    });
    if (reads.length > 0) await send(reads);
    if (!this.isTracked) return;
    // A cluster publishes an expiry seconds later, unless a write comes first. So whatever may be hidden is deleted.
    const hidden = this.keys.filter(
      (_, i) => typeof types[i] !== 'string' || types[i] === 'none' || (this.hasLapses && types[i] === 'hash'),
    );
    const counts = hidden.length === 0 ? [] : await send(hidden.map((key) => plain(['del', key])));
    this.mayOweExpiries ||= hidden.some((_, i) => typeof counts[i] !== 'number');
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
      const call: Call = {
        request,
        who,
        db,
        invokeMs,
        respondMs: Number.POSITIVE_INFINITY,
        before: [...pipeline],
        inbox: client.inbox,
        pushesBefore: last?.pushesBefore ?? 0,
      };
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
        lapsesLike: this.lapsing.get(request),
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

  /**
   * Returns what the clients have heard, or null if the steps do not tell all that may have caused it.
   * @param healthyUntilMs the end of the time without faults in which the contest has begun, or 0 if there was none
   */
  hearing(untilMs: number, healthyUntilMs: number): Hearing | null {
    const { listener, calls, endedMs } = this;
    if (listener === null || endedMs >= untilMs) return null;
    if (calls.some((call) => isInDoubt(call) && call.request.parts.some(choosesFreely))) return null;
    const isComplete = ({ closedMs }: Inbox) => endedMs + ARRIVAL_MS <= Math.min(closedMs, healthyUntilMs);
    const keepers: Keeper[] = [];
    const cacheHits: Step[] = [];
    let tracked = 0;
    for (const key of isComplete(listener.inbox) ? this.keys : []) {
      const last = listener.inbox.pushes.findLast((push) => invalidates(push, key));
      keepers.push({ who: listener.who, key, sinceMs: last?.atMs ?? 0 });
      tracked++;
    }
    for (const { request, reply, who, db, respondMs, inbox, pushesBefore } of calls) {
      const keys = cacheableKeys(request);
      if (keys === null || reply === undefined || errorsIn(reply).length > 0 || !isComplete(inbox)) continue;
      tracked++;
      if (inbox.pushes.slice(pushesBefore).some((push) => keys.some((key) => invalidates(push, key)))) continue;
      for (const key of keys) keepers.push({ who, key, sinceMs: respondMs });
      const hit = {
        who: `the cache of ${who} from ${respondMs.toFixed(1)}`,
        db,
        invokeMs: endedMs,
        respondMs: endedMs,
      };
      for (const effect of effectsOf(request, reply, this.keys, false))
        cacheHits.push({ ...effect, ...hit, follows: [] });
    }
    const mayLackEvents = this.mayOweExpiries || !isComplete(listener.inbox);
    const unordered = this.keysOfWideWrites();
    const isOrdered = (channel: string) => !mayLackEvents && !unordered.some((key) => channel.includes(key));
    return {
      heard: { events: eventsIn(listener.inbox.pushes), mayLackEvents, isOrdered, keepers },
      cacheHits,
      tracked,
    };
  }

  /** Returns the keys of the writes that may have had several coordinators, whose events have no promised order. */
  private keysOfWideWrites(): string[] {
    if (this.placement !== 'spread' || this.ground.sites[0].machines.length === 1) return [];
    const writes = this.calls.filter(({ request }) => request.parts.some((x) => x.entry.spec.flags.includes('write')));
    return writes
      .map(({ request }) => usedKeys(request, this.keys))
      .flatMap((keys) => (keys.size > 1 ? [...keys] : []));
  }
}

function plain(words: Words): Request {
  return single({ entry: entryNamed(words[0]), words });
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
