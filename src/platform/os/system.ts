/** The real clock, timers, randomness and process: `ports/clock` and `ports/host` over Node. */

import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import * as os from 'node:os';
import { performance } from 'node:perf_hooks';
import { clearInterval, clearTimeout, setImmediate, setInterval, setTimeout } from 'node:timers';
import * as v8 from 'node:v8';
import { tryOr } from '../../base/errors.ts';
import { sumOf } from '../../base/lists.ts';
import type { Clock, Random, Timer, Timers } from '../../ports/clock.ts';
import type { Host } from '../../ports/host.ts';

// A test that embeds the server may fake the global timers, so this file imports its own.
export const systemClock: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now(),
};

export const systemRandom: Random = {
  bytes: (n) => randomBytes(n),
  next: () => Math.random(),
};

/** The longest time of Node's timers, in ms. A longer timer would fire at once. */
const MAX_TIMER_MS = 2 ** 31 - 1;

export const systemTimers: Timers = {
  after(ms: number, run: () => void): Timer {
    const t = setTimeout(run, Math.min(ms, MAX_TIMER_MS));
    return { cancel: () => clearTimeout(t) };
  },
  every(ms: number, run: () => void): Timer {
    const t = setInterval(run, ms);
    return { cancel: () => clearInterval(t) };
  },
  endOfTick(run: () => void): void {
    setImmediate(run);
  },
};

/** Clock and timers for a server that may end before its process does: `clear` cancels all of its timers. */
export class PassingTime implements Clock, Timers {
  readonly now = systemClock.now;
  readonly monotonic = systemClock.monotonic;
  readonly endOfTick = systemTimers.endOfTick;
  private readonly timers = new Set<Timer>();

  after(ms: number, run: () => void): Timer {
    const timer = this.keep(
      systemTimers.after(ms, () => {
        this.timers.delete(timer);
        run();
      }),
    );
    return timer;
  }

  every(ms: number, run: () => void): Timer {
    return this.keep(systemTimers.every(ms, run));
  }

  private keep(inner: Timer): Timer {
    const timer = {
      cancel: () => {
        inner.cancel();
        this.timers.delete(timer);
      },
    };
    this.timers.add(timer);
    return timer;
  }

  clear(): void {
    for (const timer of this.timers) timer.cancel();
  }
}

/** How often the machine's idle CPU time is read, in ms. */
const IDLE_LOOK_MS = 200;
/** Linux: the line `cpu` has the user, nice, system, idle, iowait, irq, softirq and steal time since the boot. */
const CPU_TIMES = '/proc/stat';

class IdleCpu {
  private file: number | null | undefined;
  private readonly line = Buffer.alloc(256);
  private lookedAt = Number.NEGATIVE_INFINITY;
  private idle = 0;
  private total = 0;
  private share = 1;

  sample(now: number): number {
    if (now - this.lookedAt < IDLE_LOOK_MS) return this.share;
    const first = this.lookedAt === Number.NEGATIVE_INFINITY;
    this.lookedAt = now;
    const times = this.read();
    if (times === null) return 1;
    const total = times.slice(0, 8).reduce((sum, t) => sum + t, 0);
    const idle = times[3] + times[4];
    if (!first && total > this.total) this.share = (idle - this.idle) / (total - this.total);
    this.idle = idle;
    this.total = total;
    return this.share;
  }

  private read(): number[] | null {
    try {
      this.file ??= os.type() === 'Linux' ? fs.openSync(CPU_TIMES, 'r') : null;
      if (this.file === null) return null;
      const n = fs.readSync(this.file, this.line, 0, this.line.length, 0);
      const times = this.line.latin1Slice(0, n).split('\n', 1)[0].trim().split(/\s+/).slice(1).map(Number);
      return times.length >= 8 && times.every((t) => t >= 0) ? times : null;
    } catch {
      this.file = null;
      return null;
    }
  }
}

/** Linux: the limits of control groups, and the groups of this process as lines `number:controllers:path`. */
const GROUPS = '/sys/fs/cgroup';
const OWN_GROUPS = '/proc/self/cgroup';

/**
 * Returns the directories of the control groups whose limits for a controller apply to this process. A limit also
 * applies to all groups below it. Within a container the process's own group may look like the topmost one.
 */
function groupDirectories(controller: string, groups: string, ownGroups: string): string[] {
  const directories: string[] = [];
  for (const line of textOf(ownGroups).trim().split('\n')) {
    const [, controllers = '', path = ''] = /^\d+:([^:]*):(.*)$/.exec(line) ?? [];
    const isFirstVersion = controllers.split(',').includes(controller);
    if (!isFirstVersion && controllers !== '') continue;
    const root = isFirstVersion ? `${groups}/${controller}` : groups;
    const names = path.split('/').filter((name) => name !== '' && name !== '..');
    for (let n = 0; n <= names.length; n++) directories.push([root, ...names.slice(0, n)].join('/'));
  }
  return directories;
}

/** Returns the lowest limit. A missing file gives 0 or NaN, and so does `max`. These and -1 mean no limit. */
function lowest(machine: number, limits: number[]): number {
  return limits.reduce((least, limit) => (limit > 0 ? Math.min(least, limit) : least), machine);
}

/** Returns the memory that this process may use, in bytes. A container or a service manager may have set a limit. */
export function memoryLimit(machine: number, groups = GROUPS, ownGroups = OWN_GROUPS): number {
  // Above `memory.high` the kernel does not end a process, but slows it down until it is of no use.
  const files = ['memory.max', 'memory.high', 'memory.limit_in_bytes'];
  const limitsOf = (at: string) => files.map((file) => Number(textOf(`${at}/${file}`)));
  return lowest(machine, groupDirectories('memory', groups, ownGroups).flatMap(limitsOf));
}

/**
 * Returns how many cores this process may keep busy. A quota of processor time can make that a fraction.
 * @param allowed the number of cores that the process's affinity allows. Node.js rounds a quota to whole cores
 */
export function coreLimit(allowed = os.availableParallelism(), groups = GROUPS, ownGroups = OWN_GROUPS): number {
  const limitOf = (at: string) => {
    const text = textOf(`${at}/cpu.max`) || `${textOf(`${at}/cpu.cfs_quota_us`)} ${textOf(`${at}/cpu.cfs_period_us`)}`;
    const [quota, period] = text.split(' ').map(Number);
    return quota / period;
  };
  return lowest(allowed, groupDirectories('cpu', groups, ownGroups).map(limitOf));
}

function textOf(file: string): string {
  return tryOr(() => fs.readFileSync(file, 'latin1'), '');
}

/** Linux: the line `Max open files` has the present limit, then the highest one that the process may set. */
const LIMITS = '/proc/self/limits';

/**
 * How many files this process may have open; Infinity where that is unknown. Node has raised the limit as far as
 * allowed.
 */
export function openFilesLimit(): number {
  const limit = Number(/^Max open files +(\d+)/m.exec(textOf(LIMITS))?.[1]);
  return limit > 0 ? limit : Number.POSITIVE_INFINITY;
}

/** Linux: the ns for which this thread has run, and those for which it has waited for a core. */
const THREAD_TIMES = '/proc/thread-self/schedstat';

/** The ms for which the main thread has waited for an I/O thread. It can serve nobody then, although it does not run. */
export const mainThread = { blockedMs: 0 };

/** Where the system does not tell, the result is the time for which the event loop was not idle. */
function busyMs(): number {
  const [ran, waited] = textOf(THREAD_TIMES).split(' ').map(Number);
  return ran > 0 ? (ran + waited) / 1e6 + mainThread.blockedMs : performance.eventLoopUtilization().active;
}

/** The threads whose memory counts as buffers of the process. */
export const otherThreads = new Set<{ readonly usedBytes: number }>();

const idleCpu = new IdleCpu();
const memoryBytes = memoryLimit(os.totalmem());

export const systemHost: Host = {
  pid: process.pid,
  os: `${os.type()} ${os.release()} ${os.arch()}`,
  arch: os.arch(),
  runtime: `node ${process.version}`,
  residentBytes: () => process.memoryUsage.rss(),
  heapUsedBytes: () => process.memoryUsage().heapUsed,
  bufferBytes: () => process.memoryUsage().external + sumOf(otherThreads, (thread) => thread.usedBytes),
  heapLimitBytes: () => v8.getHeapStatistics().heap_size_limit,
  totalMemoryBytes: () => memoryBytes,
  addresses() {
    try {
      const all = Object.values(os.networkInterfaces()).flatMap((list) => list ?? []);
      return all.filter((x) => !x.internal && !/^(fe80:|169\.254\.)/i.test(x.address)).map((x) => x.address);
    } catch {
      // A sandbox may forbid listing the network interfaces.
      return [];
    }
  },
  idleShare: () => idleCpu.sample(performance.now()),
  busyMs,
  cpu(of) {
    const { user, system } = of === 'process' ? process.cpuUsage() : process.threadCpuUsage();
    return { user: user / 1e6, system: system / 1e6 };
  },
  executable: process.argv[1] ?? process.execPath,
};
