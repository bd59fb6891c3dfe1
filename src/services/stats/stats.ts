/**
 * What the server counts: INFO's stats, commandstats, errorstats and latencystats, the slow log, and the latency
 * monitor.
 *
 * Counting must cost next to nothing, so hot counters are plain fields that callers add to, and a command's
 * counters are one object that the command table keeps: a call allocates nothing.
 */

import { forClients } from '../../base/error-codes.ts';
import { loggedText } from '../../base/logged-text.ts';
import type { Config } from '../../config/config.ts';
import type { Client } from '../../connection/client.ts';
import { type CommandStat, SlowCalls } from '../../connection/command-stat.ts';
import { noWaits } from '../../connection/wait-reasons.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import { RefusedWrites } from './refused-writes.ts';

/** Number of samples for instantaneous metrics, one each 100 ms. */
const SAMPLES = 16;

/** Further error codes than this are not counted separately: clients' scripts could invent them without end. */
const MAX_ERROR_CODES = 128;

/** Samples that the latency monitor keeps of each event. */
const LATENCY_HISTORY = 160;

/** Samples of a growing counter, for "per second, just now". */
class Rate {
  private readonly samples = new Float64Array(SAMPLES);
  private at = 0;
  private lastMs = -1;
  private lastValue = 0;

  sample(nowMs: number, value: number): void {
    const ms = nowMs - this.lastMs;
    this.samples[this.at] = this.lastMs >= 0 && ms > 0 ? ((value - this.lastValue) * 1000) / ms : 0;
    this.at = (this.at + 1) % SAMPLES;
    this.lastMs = nowMs;
    this.lastValue = value;
  }

  /** The counter went back to 0. */
  restart(): void {
    this.lastValue = 0;
    this.samples.fill(0);
  }

  perSecond(): number {
    return Math.max(0, this.samples.reduce((sum, s) => sum + s, 0) / SAMPLES);
  }
}

/** A call that is about to enter the slow log. */
export interface SlowCall {
  stat: CommandStat;
  ms: number;
  args: string[];
}

export interface SlowEntry {
  id: number;
  /** Unix seconds. */
  time: number;
  usec: number;
  args: string[];
  peer: string;
  name: string;
}

export interface LatencyEvent {
  name: string;
  /** The worst ever, in ms. */
  max: number;
  /** Unix seconds and ms, oldest first; one a second, the worst of it. */
  samples: { time: number; ms: number }[];
}

export class Stats {
  // ------------------------------------------------------------------ counters that callers add to
  /** The number of commands that wait now, for each reason. */
  readonly waiting = noWaits();
  connectionsReceived = 0;
  connectionsRejected = 0;
  /** Clients that were closed because all together took too much memory. */
  evictedClients = 0;
  /** Clients that were closed because they exceeded the limit of their input buffer, or of their output buffer. */
  inputLimitDisconnections = 0;
  outputLimitDisconnections = 0;
  /** Ticks that had something to do, and their time. */
  ticks = 0;
  tickUsec = 0;
  /** Large keys that UNLINK has removed. */
  lazyFreed = 0;
  commands = 0;
  netIn = 0;
  netOut = 0;
  totalErrorReplies = 0;
  /** Reads from sockets, and writes to them. */
  readsProcessed = 0;
  writesProcessed = 0;
  peakMemory = 0;
  /** Wall-clock ms. */
  peakMemoryAt = 0;
  slow = new SlowCalls();

  // ------------------------------------------------------------------ settings, kept up to date from the configuration
  /** Microseconds; -1 for none. */
  slowerThan = 0;
  slowlogMax = 0;
  /** The slow log's threshold is so low that even fast commands may pass it: all must be timed. */
  get timeAll(): boolean {
    return this.slowerThan >= 0 && this.slowerThan < 1000;
  }

  /** Ms; 0 turns the latency monitor off. */
  latencyThreshold = 0;
  /** Keep each command's latency distribution. */
  tracking = true;

  readonly errors = new Map<string, number>();
  readonly refusedWrites = new RefusedWrites();
  /** Oldest first. */
  readonly slowlog: SlowEntry[] = [];
  readonly events = new Map<string, LatencyEvent>();
  readonly operations = new Rate();
  readonly input = new Rate();
  readonly output = new Rate();
  readonly tickRate = new Rate();

  private readonly clock: Clock;
  private readonly config: Config;
  private nextSlowId = 0;
  private readonly tickUsecRate = new Rate();

  constructor(clock: Clock, config: Config) {
    this.clock = clock;
    this.config = config;
    config.follow('slowlog-log-slower-than', () => (this.slowerThan = config.num('slowlog-log-slower-than')));
    config.follow('slowlog-max-len', () => (this.slowlogMax = config.num('slowlog-max-len')));
    config.follow('latency-monitor-threshold', () => (this.latencyThreshold = config.num('latency-monitor-threshold')));
    config.follow('latency-tracking', () => (this.tracking = config.bool('latency-tracking')));
  }

  // ------------------------------------------------------------------ errors

  /**
   * Counts an error reply, such as `ERR ...`, with or without the leading dash.
   * @param isWrite True if the command may write.
   */
  countErrorReply(message: string, isWrite = false): void {
    this.totalErrorReplies++;
    if (isWrite) this.refusedWrites.count(message);
    const end = message.indexOf(' ');
    // an error that a script has made may have no code
    const code = end <= 0 || end >= 32 ? 'ERR' : forClients(message.slice(message.charCodeAt(0) === 45 ? 1 : 0, end));
    const n = this.errors.get(code);
    if (n === undefined && this.errors.size >= MAX_ERROR_CODES) return;
    this.errors.set(code, (n ?? 0) + 1);
  }

  // ------------------------------------------------------------------ rates

  /** Called each 100 ms. */
  cron(): void {
    const now = this.clock.monotonic();
    this.operations.sample(now, this.commands);
    this.input.sample(now, this.netIn);
    this.output.sample(now, this.netOut);
    this.tickRate.sample(now, this.ticks);
    this.tickUsecRate.sample(now, this.tickUsec);
  }

  usecPerTick(): number {
    const ticks = this.tickRate.perSecond();
    return ticks > 0 ? Math.floor(this.tickUsecRate.perSecond() / ticks) : 0;
  }

  // ------------------------------------------------------------------ slow log

  /** Returns a command's arguments as the slow log keeps them, which shortens long and many arguments. */
  shorten(argv: Argv): string[] {
    const maxArgs = this.config.num('slowlog-entry-max-argc');
    const maxBytes = this.config.num('slowlog-entry-max-string-len');
    const n = argv.argc;
    const shown = n > maxArgs ? maxArgs - 1 : n;
    const args: string[] = [];
    for (let i = 0; i < shown; i++) {
      const length = argv.len(i);
      if (length <= maxBytes) args.push(argv.str(i));
      else {
        const start = argv.offsets[2 * i];
        args.push(`${argv.buf.latin1Slice(start, start + maxBytes)}... (${length - maxBytes} more bytes)`);
      }
    }
    if (n > maxArgs) args.push(`... (${n - maxArgs + 1} more arguments)`);
    return args;
  }

  /** Adds a command to the slow log, if it was slow. `args` is the result of `shorten`. */
  recordSlow({ stat, ms, args }: SlowCall, client: Client): void {
    const usec = ms * 1000;
    if (!this.isSlow(usec)) return;
    this.slow.add(ms);
    (stat.slow ??= new SlowCalls()).add(ms);
    const time = Math.floor(this.clock.now() / 1000);
    const [peer, name] = [client.callerAddress, loggedText(client.callerName)];
    this.slowlog.push({ id: this.nextSlowId++, time, usec: Math.round(usec), args, peer, name });
    if (this.slowlog.length > this.slowlogMax) this.slowlog.splice(0, this.slowlog.length - this.slowlogMax);
  }

  /** Returns true if a command that took this long belongs in the slow log. */
  isSlow(usec: number): boolean {
    return this.slowerThan >= 0 && usec >= this.slowerThan && this.slowlogMax > 0;
  }

  // ------------------------------------------------------------------ latency monitor

  /** An event (`command`, `fast-command`, `journal-fsync`, `checkpointer` ...) took this long. */
  latency(event: string, ms: number): void {
    if (this.latencyThreshold === 0 || ms < this.latencyThreshold) return;
    const e = this.events.getOrInsertComputed(event, () => ({ name: event, max: 0, samples: [] }));
    const took = Math.floor(ms);
    const time = Math.floor(this.clock.now() / 1000);
    if (took > e.max) e.max = took;
    const last = e.samples.at(-1);
    if (last !== undefined && last.time === time) {
      if (took > last.ms) last.ms = took;
      return;
    }
    e.samples.push({ time, ms: took });
    if (e.samples.length > LATENCY_HISTORY) e.samples.shift();
  }

  /** LATENCY RESET: returns the number of events that were forgotten. */
  resetLatency(names: readonly string[]): number {
    const chosen = names.length === 0 ? [...this.events.keys()] : names;
    return chosen.filter((name) => this.events.delete(name)).length;
  }

  // ------------------------------------------------------------------ CONFIG RESETSTAT

  reset(commands: Iterable<CommandStat>): void {
    this.connectionsReceived = this.connectionsRejected = this.commands = this.netIn = this.netOut = 0;
    this.totalErrorReplies = 0;
    this.readsProcessed = this.writesProcessed = 0;
    for (const rate of [this.operations, this.input, this.output, this.tickRate, this.tickUsecRate]) rate.restart();
    this.ticks = this.tickUsec = this.inputLimitDisconnections = this.outputLimitDisconnections = 0;
    this.errors.clear();
    this.slow = new SlowCalls();
    this.lazyFreed = this.evictedClients = 0;
    for (const stat of commands) stat.clear();
  }
}
