/**
 * Holds this node's compiled Lua scripts, by their SHA1.
 *
 * A script from `SCRIPT LOAD` stays until `SCRIPT FLUSH`. Of the scripts that only `EVAL` has brought, the least
 * recently used ones are evicted, because programs that embed values in scripts create new ones without end.
 *
 * A waiting `EVAL` names its script only by the SHA1, but must never get `NOSCRIPT`. An evicted or flushed script is
 * therefore *retired* first: only `EVAL` still finds it, until no command from before its eviction can be waiting.
 */
import { Budget } from '../../base/budget.ts';
import { outOfMemory, ReplyError } from '../../base/errors.ts';
import { MAX_EVAL_SCRIPTS } from '../../base/limits.ts';
import type { Clock } from '../../ports/clock.ts';
import { type Script, ScriptError, type ScriptVM } from '../../ports/script-vm.ts';
import type { LoadHistory, LoadIds } from './load-history.ts';

/**
 * The memory of a script beside its source and its compiled form, in bytes. That form is about as long as the source.
 */
const SCRIPT_BYTES = 800;

export const bytesOf = (source: Buffer) => SCRIPT_BYTES + 2 * source.length;

/** What a script says about itself in its first line (`#!lua flags=...`). */
export interface ScriptFlags {
  /** True if the script has no such line, so it is not known in advance whether the script writes. */
  readonly none: boolean;
  readonly noWrites: boolean;
  readonly noCluster: boolean;
}

export interface KnownScript {
  readonly sha: string;
  readonly source: Buffer;
  readonly script: Script;
  readonly flags: ScriptFlags;
  readonly seesAllKeys: boolean;
  /** The loads that keep the script cached (`load-history.ts`). The `EVAL` that brings a script counts as one. */
  loadIds: LoadIds;
}

const FLAGS = ['no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys'];

/** The flags in the first line, and the length of that line without its end. */
function readFlags(source: Buffer): { flags: ScriptFlags; length: number } {
  if (source[0] !== 35 || source[1] !== 33)
    return { flags: { none: true, noWrites: false, noCluster: false }, length: 0 };
  const length = source.indexOf(10);
  if (length < 0) throw new ReplyError('ERR Invalid script shebang');
  const [engine, ...options] = source.latin1Slice(0, length).trim().split(/\s+/);
  if (engine !== '#!lua') throw new ReplyError(`ERR Unexpected engine in script shebang: ${engine}`);
  const flags = new Set<string>();
  for (const option of options) {
    if (!option.startsWith('flags=')) throw new ReplyError(`ERR Unknown lua shebang option: ${option}`);
    for (const flag of option.slice(6).split(',')) {
      if (flag === '' && option.length === 6) continue;
      if (!FLAGS.includes(flag)) throw new ReplyError(`ERR Unexpected flag in script shebang: ${flag}`);
      flags.add(flag);
    }
  }
  return { flags: { none: false, noWrites: flags.has('no-writes'), noCluster: flags.has('no-cluster') }, length };
}

/** Returns true if the source names a command that reads the whole keyspace. */
export function seesAllKeys(source: Buffer): boolean {
  return /['"[](keys|scan|dbsize|randomkey)['"\]]/i.test(source.latin1Slice());
}

/** Scripts by their SHA1, oldest first, with their total memory. */
class ScriptList<T extends { readonly source: Buffer }> {
  readonly bySha = new Map<string, T>();
  readonly budget = new Budget(outOfMemory('the loaded scripts', 'use SCRIPT FLUSH'));

  get bytes(): number {
    return this.budget.usedBytes;
  }

  /** Adds a script, or moves it to the end. */
  put(sha: string, entry: T): void {
    this.remove(sha);
    this.bySha.set(sha, entry);
    this.budget.add(bytesOf(entry.source));
  }

  remove(sha: string): void {
    const entry = this.bySha.get(sha);
    if (entry === undefined) return;
    this.bySha.delete(sha);
    this.budget.add(-bytesOf(entry.source));
  }
}

export class ScriptStore {
  /** The number of scripts that were evicted to make room for others. */
  evicted = 0;
  readonly history: LoadHistory;
  private readonly loaded = new ScriptList<KnownScript>();
  /** The memory of the loaded scripts. The retired scripts may take as much, and the evaluated ones half as much. */
  readonly budget = this.loaded.budget;
  private readonly evaluated = new ScriptList<KnownScript>();
  /** The retired scripts, each with the time of its eviction in monotonic ms. */
  private readonly retired = new ScriptList<{ source: Buffer; at: number }>();
  private readonly vm: Pick<ScriptVM, 'compile' | 'drop'>;
  private readonly clock: Clock;

  constructor(vm: Pick<ScriptVM, 'compile' | 'drop'>, clock: Clock, history: LoadHistory) {
    this.history = history;
    this.vm = vm;
    this.clock = clock;
  }

  get size(): number {
    return this.loaded.bySha.size + this.evaluated.bySha.size;
  }

  get bytes(): number {
    return this.loaded.bytes + this.evaluated.bytes + this.retired.bytes;
  }

  get hasRetired(): boolean {
    return this.retired.bytes > 0;
  }

  get(sha: string): KnownScript | undefined {
    return this.loaded.bySha.get(sha) ?? this.evaluated.bySha.get(sha);
  }

  isLoaded(sha: string): boolean {
    return this.loaded.bySha.has(sha);
  }

  loadedShas(): Iterable<string> {
    return this.loaded.bySha.keys();
  }

  /** Returns the source of a script that is cached or retired. */
  sourceOf(sha: string): Buffer | undefined {
    return (this.get(sha) ?? this.retired.bySha.get(sha))?.source;
  }

  /** Returns a script that is about to run, and counts that as a use. An `EVAL` also finds a retired script. */
  use(sha: string, isEval: boolean): KnownScript | undefined {
    const loaded = this.loaded.bySha.get(sha);
    if (loaded !== undefined) return loaded;
    const source = isEval ? this.sourceOf(sha) : this.get(sha)?.source;
    return source && this.put(source, false, sha);
  }

  /** Throws `-OOM` if one more script of `SCRIPT LOAD` does not fit. */
  mustFit(source: Buffer): void {
    this.budget.mustFit(bytesOf(source));
  }

  /**
   * Caches a script, and compiles it if it is new. Throws an error reply if it is invalid.
   * @param loadIds the loads that a peer has reported. Without them, a new or loaded script gets a load id of this
   *   node.
   */
  put(source: Buffer, isLoaded: boolean, sha: string, loadIds?: LoadIds): KnownScript {
    const known = this.get(sha) ?? this.compile(sha, source);
    if (loadIds !== undefined || isLoaded || known.loadIds.length === 0)
      known.loadIds = this.history.merge(known.loadIds, loadIds ?? [this.history.next()]);
    if (this.isLoaded(sha)) return known;
    this.retired.remove(sha);
    this.evaluated.remove(sha);
    (isLoaded ? this.loaded : this.evaluated).put(sha, known);
    this.makeRoom();
    return known;
  }

  private compile(sha: string, source: Buffer): KnownScript {
    const { flags, length } = readFlags(source);
    // A short copy from Node's pool would keep a whole block of the pool alive.
    const own = Buffer.allocUnsafeSlow(source.length);
    source.copy(own);
    try {
      const script = this.vm.compile(own.subarray(length));
      return { sha, source: own, script, flags, seesAllKeys: seesAllKeys(own), loadIds: [] };
    } catch (error) {
      if (!(error instanceof ScriptError)) throw error;
      throw new ReplyError(`ERR Error compiling script (new function): ${error.message}`);
    }
  }

  /** Evicts the least recently used scripts of `EVAL` above the limits, but never the latest. */
  private makeRoom(): void {
    const { evaluated } = this;
    const { bySha } = evaluated;
    while (bySha.size > MAX_EVAL_SCRIPTS || (bySha.size > 1 && evaluated.bytes > this.budget.limitBytes() / 2)) {
      const [known] = bySha.values();
      this.retire(evaluated, known);
      this.evicted++;
    }
  }

  private retire(from: ScriptList<KnownScript>, { sha, source, script }: KnownScript): void {
    const { retired } = this;
    const maxBytes = this.budget.limitBytes();
    from.remove(sha);
    this.vm.drop(script);
    retired.put(sha, { source, at: this.clock.monotonic() });
    if (retired.bytes > maxBytes) this.dropRetiredWhile(() => retired.bytes > maxBytes * (7 / 8));
  }

  /** Forgets the oldest retired scripts while `isDue` holds for the time of their retirement, in monotonic ms. */
  dropRetiredWhile(isDue: (at: number) => boolean): void {
    for (const [sha, { at }] of this.retired.bySha) {
      if (!isDue(at)) return;
      this.retired.remove(sha);
    }
  }

  /** Retires the scripts that have no load id above these floors. Returns true if this node's floors have changed. */
  flush(floors: LoadIds): boolean {
    return this.history.raise(floors, () => {
      for (const list of [this.loaded, this.evaluated])
        for (const known of list.bySha.values()) {
          known.loadIds = this.history.unflushed(known.loadIds);
          if (known.loadIds.length === 0) this.retire(list, known);
        }
    });
  }

  clear(): void {
    for (const list of [this.loaded, this.evaluated]) for (const known of list.bySha.values()) this.retire(list, known);
  }
}
