/**
 * Runs test files with the isolation that each declares (`files.ts`). A lane runs one file at a time.
 *
 * Exclusive files come first, while nothing else runs. Then two lanes run the other files in real time, and two lanes of
 * a lower priority give the spare processor time to the files in simulated time.
 */
import { resolve } from 'node:path';
import { type Effort, hasProperties, type Isolation, type TestFile } from './files.ts';
import { END_OF_FILE } from './reports.ts';
import { hasFailed, type Result, TestProcess } from './test-process.ts';

const MB = 2 ** 20;
/** A file that takes more minutes than this hangs. One in a shared process has twice as long. */
const MAX_MINUTES = { usual: 10, long: 15, release: 40, search: 120 };
/**
 * A shared process makes much garbage, and memory is cheaper than collecting it often. The process also keeps the
 * bytecode of idle functions, because a later file calls them again.
 */
const SHARED_FLAGS = ['--min-semi-space-size=32', '--initial-old-space-size=512', '--no-flush-bytecode'];
/** Simulated clusters make much garbage that dies young, and other files need the second core. */
const SIMULATOR_FLAGS = [...SHARED_FLAGS, '--max-semi-space-size=64', '--single-threaded-gc'];
const REAL_TIME_FLAGS = [...SHARED_FLAGS, '--max-semi-space-size=32', '--no-parallel-scavenge'];
/** The servers of an exclusive file need all cores, and V8 collects garbage more cheaply on one thread. */
const EXCLUSIVE_FLAGS = ['--single-threaded-gc'];
/**
 * Makes glibc's `malloc` keep freed memory, in huge pages, which spares the simulator many page faults. Files in real
 * time must not get these settings, because their servers would inherit them.
 */
const SIMULATOR_ENVIRONMENT = {
  GLIBC_TUNABLES: [
    'glibc.malloc.hugetlb=1',
    'glibc.malloc.tcache_count=1000',
    `glibc.malloc.mmap_threshold=${32 * MB}`,
    `glibc.malloc.top_pad=${64 * MB}`,
    `glibc.malloc.trim_threshold=${512 * MB}`,
  ].join(':'),
};
/** In short tests, optimising large functions costs more processor time than it saves. */
const BRIEF_FLAGS = ['--no-turbo-inlining'];

export interface RunOptions {
  effort: Effort;
  /** Only tests whose name contains this text run. */
  name?: string;
}

export interface RunListener {
  onStart(file: string): void;
  /** It is called a second time for a file if the shared process fails after it. */
  onResult(file: string, result: Result): void;
}

const moduleOf = (name: string) => import.meta.resolve(`./${name}.ts`);
const patternOf = (text: string) => `--test-name-pattern=${text.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&')}`;

class Lanes {
  private readonly options: RunOptions;
  private readonly listener: RunListener;
  private readonly timeoutMs: number;

  constructor(options: RunOptions, listener: RunListener) {
    this.options = options;
    this.listener = listener;
    this.timeoutMs = MAX_MINUTES[options.effort] * 60_000;
  }

  /** The arguments of Node.js. @param preloads modules of this folder that are loaded before the tests */
  private argsOf(file: string, preloads: readonly string[]): string[] {
    const { effort, name } = this.options;
    return [
      ...(effort === 'usual' ? BRIEF_FLAGS : []),
      ...(name === undefined ? [] : [name, END_OF_FILE].map(patternOf)),
      ...preloads.map((preload) => `--import=${moduleOf(preload)}`),
      `--test-reporter=${moduleOf('reporter')}`,
      resolve(file),
    ];
  }

  private async report(file: TestFile, run: () => Promise<Result>): Promise<Result> {
    this.listener.onStart(file.path);
    const result = await run();
    this.listener.onResult(file.path, result);
    return result;
  }

  /** Takes files from the queue, and runs each in a process of its own. */
  async apart(queue: TestFile[]): Promise<void> {
    for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
      const common = this.argsOf(file.path, hasProperties(file) ? ['left-open', 'fixed-seed'] : ['left-open']);
      const args = file.isolation === 'process' ? common : [...EXCLUSIVE_FLAGS, ...common];
      const { timeoutMs } = this;
      await this.report(file, () => new TestProcess(args, { hasLowPriority: false, timeoutMs }).end());
    }
  }

  /**
   * Takes files from the queue, and runs them in one process. After a failure the next file gets a new process.
   * @param yieldsUntil the process has a low priority until this resolves
   */
  async together(queue: TestFile[], isSimulated: boolean, yieldsUntil?: Promise<unknown>): Promise<void> {
    const common = this.argsOf('scripts/test/shared-process.ts', ['untracked', 'fixed-seed']);
    const args = isSimulated ? [...SIMULATOR_FLAGS, ...common] : [...REAL_TIME_FLAGS, ...common, '--suites'];
    const env = isSimulated ? SIMULATOR_ENVIRONMENT : {};
    const hasLowPriority = yieldsUntil !== undefined;
    while (queue.length > 0) {
      const shared = new TestProcess(args, { hasLowPriority, timeoutMs: 2 * this.timeoutMs, env });
      void yieldsUntil?.then(() => shared.raisePriority());
      let file: TestFile;
      let result: Result;
      do {
        file = queue.shift()!;
        result = await this.report(file, () => shared.run(resolve(file.path)));
      } while (queue.length > 0 && !hasFailed(result));
      const { failure, output } = await shared.end();
      if (failure === null || hasFailed(result)) continue;
      const why = `${failure} after its last file; an earlier file of that process may be the cause`;
      this.listener.onResult(file.path, { ...result, failure: why, output: result.output + output });
    }
  }
}

export async function runFiles(files: readonly TestFile[], options: RunOptions, listener: RunListener): Promise<void> {
  const lanes = new Lanes(options, listener);
  const queueOf = (isolation: Isolation) => files.filter((file) => file.isolation === isolation);
  await lanes.apart(queueOf('exclusive'));

  // Whole clusters take longest, so they begin first.
  const isCluster = (file: TestFile) => Number(/^(src\/sim|compat-tests)\//.test(file.path));
  const simulated = queueOf('simulated').sort((a, b) => isCluster(b) - isCluster(a));
  const shared = queueOf('shared');
  const apart = queueOf('process');
  const hasRealTime = shared.length + apart.length > 0;
  const realTime = Promise.all([
    lanes.together(shared, false).then(() => lanes.apart(apart)),
    lanes.apart(apart).then(() => lanes.together(shared, false)),
  ]);
  const simulate = () => lanes.together(simulated, true, hasRealTime ? realTime : undefined);
  await Promise.all([realTime, simulate(), simulate()]);
}
