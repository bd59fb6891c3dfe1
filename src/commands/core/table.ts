/**
 * The command table. It looks up commands directly in the bytes of a request, finds their keys, and provides the data
 * for `COMMAND`.
 */

import { CATEGORIES, READ, type RuledCommand, WRITE } from '../../connection/acl-rules.ts';
import { CommandStat } from '../../connection/command-stat.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Channels, CommandSpec, Handler, KeyFlag, KeySpec } from './command.ts';
import type { CommandNames } from './renamed-commands.ts';
import type { SiteOwners } from './site-owners.ts';

/** How the replies of a command that is split across nodes are combined: into one list, a sum, or one OK. */
export type Joined = 'list' | 'sum' | 'ok';

const JOINED: Record<string, Joined> = {
  'response_policy:agg_sum': 'sum',
  'response_policy:all_succeeded': 'ok',
};

/**
 * Returns how to combine the replies if the command is split by key across nodes, or null if it cannot be split. The
 * result follows from Redis's command tips.
 */
export function partsOf({ tips = [], keys = [] }: CommandSpec): Joined | null {
  // A command cannot be split if it has a key count, or arguments that apply to all its keys.
  if (!tips.includes('request_policy:multi_shard') || keys[0]?.range === undefined) return null;
  const policy = tips.find((tip) => tip.startsWith('response_policy:'));
  // With any other response policy, the nodes would have to agree on the outcome.
  return policy === undefined ? 'list' : (JOINED[policy] ?? null);
}

/**
 * Returns true for MGET, EXISTS and TOUCH. Over several coordinators such a command usually needs no leases, unless it
 * is part of a transaction or script (`server/routing/split-reads`).
 */
export function isSplitRead(spec: CommandSpec): boolean {
  return spec.internal === undefined && spec.flags.includes('readonly') && partsOf(spec) !== null;
}

/**
 * The command groups that must run at the coordinator, because they read more than the values of their keys: versions,
 * memory usage or other keys.
 */
const COORDINATED = new Set<CommandSpec['group']>(['dynamo', 'server', 'scripting']);
/** The groups of commands that can fill a key on which a client may block. */
const WAKING = new Set(['list', 'sorted-set', 'geo', 'stream', 'generic']);

/** A call with more arguments than this may be slow, even if its command is usually fast. */
const MANY_ARGUMENTS = 16;

/** Returns a command's ACL categories without '@': the declared ones, and those that Redis derives from flags. */
function categoriesOf(spec: CommandSpec): string[] {
  const set = new Set<string>(spec.categories);
  const has = (flag: (typeof spec.flags)[number]) => spec.flags.includes(flag);
  if (has('write')) set.add('write');
  if (has('readonly') && !set.has('scripting')) set.add('read');
  if (has('admin')) set.add('admin').add('dangerous');
  if (has('pubsub')) set.add('pubsub');
  if (has('blocking')) set.add('blocking');
  set.add(has('fast') ? 'fast' : 'slow');
  return [...set];
}

/** A key's position, and the required rights: READ, WRITE, both or none. */
export type KeyNeeds = readonly [position: number, needs: number];

/** Returns the ACL rights (READ, WRITE, both or none) that a key with these flags requires. */
export function needsOf(flags: readonly KeyFlag[]): number {
  const changes = flags.includes('insert') || flags.includes('update') || flags.includes('delete');
  return (flags.includes('access') ? READ : 0) | (changes ? WRITE : 0);
}

/** A command as the dispatcher uses it: the table entry, plus precomputed facts that every call needs. */
export class Command implements RuledCommand {
  readonly spec: CommandSpec;
  readonly name: string;
  /** The index in `CommandTable.all`, or -1 for an internal command. */
  id = -1;
  readonly categories: readonly string[];
  /** `get`, or `client|list` for a subcommand. An internal command has the name of the command that it replaces. */
  readonly fullName: string;
  readonly arity: number;
  readonly handler: Handler;
  readonly write: boolean;
  /** True if the command writes, or reaches the replicas in another way, as PUBLISH does. */
  readonly mayReplicate: boolean;
  /** These five are the same as in the spec. Specs have many shapes, which makes reading their fields slow. */
  readonly listsKeys: boolean;
  readonly looks: boolean;
  readonly group: CommandSpec['group'];
  readonly quorumAt: CommandSpec['quorumAt'];
  private readonly blind: CommandSpec['blind'];
  /** True if the command may need more memory and disk space than it frees. It is refused when the disk is full. */
  readonly addsData: boolean;
  /** True if the command fills a key with what other keys hold, as COPY, MOVE and SUNIONSTORE do. */
  readonly storesCopy: boolean;
  /**
   * A call with at most this many arguments is fast regardless of the key's size. Only a sample of such calls is timed.
   */
  readonly briefArgc: number;
  readonly noAuth: boolean;
  /**
   * True if every user may run the command. Without `CLIENT CAPA`, `connect` could show a user only a part of the keys.
   */
  readonly needsNoRight: boolean;
  readonly noScript: boolean;
  readonly skipMonitor: boolean;
  readonly skipSlowlog: boolean;
  /** True if the command can enter the log of slow requests. A client that sends `WAIT` has asked for its wait. */
  readonly isTraced: boolean;
  /**
   * True if tools watch a node with this command. On a busy machine it would push other entries out of the slow logs.
   */
  readonly isPoll: boolean;
  /** The position of the key if the command always has exactly one key in a fixed place, and otherwise 0. */
  readonly onlyKey: number;
  /** The ACL rights that the key at `onlyKey` requires, or -1 if the rights depend on options. */
  private readonly fixedNeeds: number;
  /** True if the command has key arguments. */
  readonly keyed: boolean;
  readonly channels: Channels | null;
  /** True if the command may block until its keys get new items. */
  readonly blocks: boolean;
  /** True if the command may add the items for which a client is blocked. */
  readonly mayWake: boolean;
  /** True if the command waits for all earlier commands of its connection (`CommandSpec.follows`). */
  readonly follows: boolean;
  /** True for a script or transaction, which may use keys that it has not named. */
  readonly usesAnyKey: boolean;
  /** True if the command may publish a pub/sub message. */
  readonly publishes: boolean;
  /** True if the command must not become visible before its connection's earlier writes. */
  readonly signal: boolean;
  /** True if any home replica of the keys may answer the command, after comparing its copy with other replicas. */
  readonly anyReplica: boolean;
  /** How the replies are combined if the command is split by key, or null if it always runs on one node. */
  readonly parts: Joined | null;
  /**
   * True if the command treats each key independently, like MGET and DEL, so that it can run in parts if its keys are
   * too large to lease. False for `MSET`, which is always atomic.
   */
  readonly isKeyByKey: boolean;
  /** The result of `isSplitRead`. `isReadPart` is true for the internal command that runs a part of such a read. */
  readonly isSplitRead: boolean;
  readonly isReadPart: boolean;
  /** True for an internal command, which clients cannot send. */
  readonly internal: boolean;
  /** True if the command is unknown everywhere but at `sentinel-port`. */
  readonly isSentinelOnly: boolean;
  /** True if the command is rewritten into an internal command that runs in its place. */
  readonly becomes: boolean;
  /** True if the command runs at the node that received it, and is never routed by its keys. */
  readonly local: boolean;
  readonly subcommands: Map<string, Command> | null;
  readonly stat: CommandStat;

  constructor(spec: CommandSpec, parent: string | null, stat?: CommandStat) {
    this.spec = spec;
    this.name = spec.name;
    this.fullName = parent === null ? (spec.internal ?? spec.name) : `${parent}|${spec.name}`;
    this.categories = categoriesOf(spec);
    this.arity = spec.arity;
    // A command that writes several keys in turn may fail between them, so its writes are made atomic.
    const writesInTurn = (spec.keys?.filter((k) => !k.flags.includes('RO')).length ?? 0) > 1;
    this.handler = writesInTurn ? (c) => c.keys.undo.allOrNothing(() => spec.handler(c)) : spec.handler;
    const has = (flag: (typeof spec.flags)[number]) => spec.flags.includes(flag);
    this.write = has('write') || spec.alsoWrites === true;
    this.mayReplicate = this.write || has('may_replicate');
    this.listsKeys = spec.listsKeys === true;
    this.looks = spec.looks === true;
    this.group = spec.group;
    this.quorumAt = spec.quorumAt;
    this.blind = spec.blind;
    this.addsData = has('denyoom');
    const overwritesOne =
      spec.keys !== undefined && spec.keys.length > 1 && spec.keys.some((k) => k.flags.includes('OW'));
    this.storesCopy = overwritesOne || spec.databaseAt !== undefined;
    // Redis does not flag SET as fast, because SET may free a large value.
    const isFast = has('fast') || spec.name === 'set';
    this.briefArgc = !isFast ? 0 : spec.syntax === 'key [count]' ? 2 : MANY_ARGUMENTS;
    this.noAuth = has('no_auth');
    this.needsNoRight = this.noAuth || spec.needsNoRight === true;
    this.noScript = has('noscript');
    this.skipMonitor = has('skip_monitor') || has('admin');
    this.skipSlowlog = has('skip_slowlog');
    this.isTraced = this.fullName === 'exec' || !(this.skipSlowlog || /^wait(aof)?$/.test(this.fullName));
    this.isPoll = /^(info|slowlog\|get|client\|list|dynamo\|(ring|hints|groups|sites|slow))$/.test(this.fullName);
    const [first] = spec.keys ?? [];
    const fixed = spec.keys?.length === 1 && spec.getKeys === undefined && typeof first.begin === 'number';
    this.onlyKey = fixed && first.range !== undefined && first.range.last === 0 ? (first.begin as number) : 0;
    this.fixedNeeds = this.onlyKey === 0 || first.flags.includes('variable_flags') ? -1 : needsOf(first.flags);
    this.keyed = spec.getKeys !== undefined || (spec.keys?.some((k) => !k.flags.includes('not_key')) ?? false);
    this.channels = spec.channels ?? null;
    this.blocks = spec.blocks !== undefined;
    this.mayWake = this.write && !spec.deletes && (WAKING.has(spec.group) || spec.withKeys !== undefined);
    this.follows = spec.follows ?? false;
    this.usesAnyKey = spec.withKeys !== undefined;
    this.publishes = this.usesAnyKey || (has('pubsub') && has('may_replicate'));
    this.signal = spec.signal ?? false;
    this.anyReplica = !this.write && !spec.coordinated && !COORDINATED.has(spec.group);
    this.parts = partsOf(spec);
    this.isKeyByKey = this.parts === 'list' || this.parts === 'sum';
    this.isSplitRead = isSplitRead(spec);
    this.isReadPart = spec.isReadPart === true;
    this.internal = spec.internal !== undefined;
    this.isSentinelOnly = spec.group === 'sentinel';
    this.becomes = spec.becomes !== undefined;
    this.local = spec.own === true || /^(dynamo|debug|command|cluster)\|/.test(this.fullName);
    this.stat = stat ?? new CommandStat(this.fullName, has('fast'));
    this.stat.isSampled ||= isFast;
    this.stat.mayWrite ||= this.write && !this.fullName.endsWith('_ro');
    this.subcommands = spec.subcommands
      ? new Map(spec.subcommands.map((s) => [s.name, new Command(s, spec.name)]))
      : null;
  }

  /** Returns the ACL rights that the key at `onlyKey` requires: READ, WRITE, both or none. */
  onlyKeyNeeds(argv: Argv): number {
    return this.fixedNeeds >= 0 ? this.fixedNeeds : needsOf(settledFlags(this.spec, argv, this.spec.keys![0].flags));
  }

  /** Returns true if the command depends on the old value. It must then run again if a replica has newer state. */
  restsOnState(argv: Argv): boolean {
    const { blind } = this;
    return typeof blind === 'function' ? !blind(argv) : blind !== true;
  }

  /** Returns true if a node may accept this write although it neither has the key nor can reach a node that has it. */
  isTakenAnywhere(argv: Argv): boolean {
    return this.write && (this.spec.deletes === true || !this.restsOnState(argv));
  }
}

export const hasArity = ({ arity }: Command, { argc }: Argv) => (arity > 0 ? argc === arity : argc >= -arity);

const BUCKETS = 2048;

function hashName(buf: Uint8Array, start: number, end: number): number {
  let h = end - start;
  // Upper and lower case differ in one bit only, so setting that bit makes the hash ignore case.
  for (let i = start; i < end; i++) h = (Math.imul(h, 31) + (buf[i] | 32)) | 0;
  return (h ^ (h >>> 11)) & (BUCKETS - 1);
}

export class CommandTable {
  siteOwners: SiteOwners | null = null;
  /** The number of databases that clients can select. */
  databases = 16;
  /** The renamings from `rename-command`, or null if there are none. Only `fromClient` and `offered` apply them. */
  names: CommandNames | null = null;
  /** All commands and subcommands that can run. */
  readonly all: Command[] = [];
  /** The commands of each ACL category. Subcommands follow their container. */
  readonly byCategory: ReadonlyMap<string, Command[]> = new Map(CATEGORIES.map((name) => [name, []]));
  private readonly byName = new Map<string, Command>();
  private readonly buckets: (Command[] | undefined)[] = new Array(BUCKETS).fill(undefined);

  constructor(commands: CommandSpec[]) {
    for (const spec of commands) {
      const { internal } = spec;
      const stat = internal === undefined || spec.uncounted ? undefined : this.byName.get(internal)!.stat;
      const command = new Command(spec, null, stat);
      if (internal === undefined) {
        this.byName.set(spec.name, command);
        this.register(command);
      }
      const bytes = Buffer.from(spec.name, 'latin1');
      const bucket = hashName(bytes, 0, bytes.length);
      (this.buckets[bucket] ??= []).push(command);
    }
  }

  private register(command: Command): void {
    command.id = this.all.length;
    this.all.push(command);
    for (const category of command.categories) this.byCategory.get(category)?.push(command);
    for (const sub of command.subcommands?.values() ?? []) this.register(sub);
  }

  /** Finds the command in argument 0 without creating a string; null if there is none. */
  find(argv: Argv): Command | null {
    const { buf, offsets } = argv;
    const start = offsets[0];
    const end = offsets[1];
    const bucket = this.buckets[hashName(buf, start, end)];
    if (bucket === undefined) return null;
    for (let k = 0; k < bucket.length; k++) {
      const { name } = bucket[k];
      if (name.length !== end - start) continue;
      let i = 0;
      while (i < name.length) {
        let c = buf[start + i];
        if (c >= 65 && c <= 90) c += 32;
        if (c !== name.charCodeAt(i)) break;
        i++;
      }
      if (i === name.length) return bucket[k];
    }
    return null;
  }

  /** Like `find`, but returns the subcommand if the request names one. */
  resolve(argv: Argv): Command | null {
    const command = this.find(argv);
    if (command === null || command.subcommands === null || argv.argc < 2) return command;
    return command.subcommands.get(argv.lower(1)) ?? command;
  }

  /**
   * Applies `rename-command` to a client's request. Returns null if the client used a name that is renamed or disabled.
   */
  fromClient(argv: Argv): Argv | null {
    return this.names === null ? argv : this.names.read(argv, this);
  }

  /** The top-level commands that clients can call at the ports for data. */
  get offered(): Command[] {
    return [...this.byName.values()].filter(({ name, isSentinelOnly }) => !isSentinelOnly && !this.names?.isOff(name));
  }

  command(name: string): Command | undefined {
    return this.byName.get(name.toLowerCase());
  }

  flagsOf(spec: CommandSpec): string[] {
    const flags: string[] = [...spec.flags];
    const isMovable = spec.keys?.some((k) => k.keynum !== undefined || typeof k.begin !== 'number');
    if (isMovable && !flags.includes('movablekeys')) flags.push('movablekeys');
    return flags;
  }

  /** Returns the first key, last key and step for `COMMAND INFO`. All are 0 if no key has a fixed position. */
  legacyKeys(spec: CommandSpec): [number, number, number] {
    const ranged = spec.keys?.filter((k) => typeof k.begin === 'number' && k.range !== undefined) ?? [];
    if (ranged.length === 0) return [0, 0, 0];
    const first = ranged[0];
    const start = first.begin as number;
    // Adjacent key specifications with a common step form one range.
    const last = ranged[ranged.length - 1];
    const end = last.range!.last < 0 ? last.range!.last : (last.begin as number) + last.range!.last;
    return [start, end, first.range!.step];
  }

  /** Returns the positions of a request's keys, or null if the arguments are invalid. */
  keyPositions(spec: CommandSpec, argv: Argv): readonly number[] | null {
    if (argv.keyList !== null) return argv.keyList.positions;
    if (spec.getKeys !== undefined) return spec.getKeys(argv, this);
    const positions: number[] = [];
    for (const k of spec.keys ?? []) if (!findKeys(k, argv, positions)) return null;
    return positions;
  }

  /** Returns the position of a request's first key, or 0 if it has none. */
  firstKeyPosition(argv: Argv): number {
    const command = this.find(argv);
    return (command?.keyed && this.keyPositions(command.spec, argv)?.[0]) || 0;
  }

  /** Returns the names of a request's keys. A request with invalid arguments has none. */
  keysOf({ spec }: Command, argv: Argv): string[] {
    return this.keyPositions(spec, argv)?.map((i) => argv.str(i)) ?? [];
  }

  /** Maps the position of each key of a request to the key's flags. Returns null if the arguments are invalid. */
  keyFlags(spec: CommandSpec, argv: Argv): Map<number, readonly KeyFlag[]> | null {
    const flags = new Map<number, readonly KeyFlag[]>();
    for (const k of spec.keys ?? []) {
      const positions: number[] = [];
      if (!findKeys(k, argv, positions) && spec.getKeys === undefined) return null;
      for (const i of positions) flags.set(i, settledFlags(spec, argv, k.flags));
    }
    // A key that only `getKeys` finds, because options moved it, gets the flags of the last key specification.
    for (const i of spec.getKeys?.(argv, this) ?? [])
      if (i < argv.argc && !flags.has(i)) flags.set(i, spec.keys?.at(-1)?.flags ?? []);
    return flags;
  }

  /** Returns the position of each key of a request, with the ACL rights that the key requires. */
  keyNeeds(spec: CommandSpec, argv: Argv): KeyNeeds[] {
    return [...(this.keyFlags(spec, argv) ?? [])].map(([i, flags]) => [i, needsOf(flags)]);
  }
}

/** Adds the positions of a specification's keys. Returns false if the arguments are wrong. */
function findKeys(k: KeySpec, argv: Argv, positions: number[]): boolean {
  if (k.flags.includes('not_key')) return true;
  const begin = beginOf(k, argv);
  if (begin < 0) return true;
  if (k.keynum !== undefined) {
    const { at, first, step } = k.keynum;
    const count = argv.int(begin + at);
    if (!(count >= 0) || begin + first + (count - 1) * step >= argv.argc) return false;
    for (let i = 0; i < count; i++) positions.push(begin + first + i * step);
    return true;
  }
  const { last, step, limit = 0 } = k.range!;
  let end = last >= 0 ? begin + last : argv.argc + last;
  if (limit > 1) end = begin + Math.floor((argv.argc - begin) / limit) + last;
  for (let i = begin; i <= end; i += step) {
    if (i >= argv.argc) return false;
    positions.push(i);
  }
  return true;
}

/** Returns a key's flags for this request. The flags depend on options only for SET, DELEX and BITFIELD. */
function settledFlags(spec: CommandSpec, argv: Argv, flags: readonly KeyFlag[]): readonly KeyFlag[] {
  if (!flags.includes('variable_flags')) return flags;
  if (spec.name === 'delex') return hasCondition(argv, 2) ? COMPARES_AND_DELETES : DELETES;
  if (spec.name === 'set' && !asks(argv, 3, 'GET')) return hasCondition(argv, 3) ? COMPARES_AND_WRITES : OVERWRITES;
  if (spec.name === 'bitfield' && !asks(argv, 2, 'SET') && !asks(argv, 2, 'INCRBY')) return ONLY_READS;
  return CHANGES;
}

const OVERWRITES: readonly KeyFlag[] = ['OW', 'update'];
const COMPARES_AND_WRITES: readonly KeyFlag[] = ['RW', 'update'];
const DELETES: readonly KeyFlag[] = ['RM', 'delete'];
const COMPARES_AND_DELETES: readonly KeyFlag[] = ['RW', 'delete'];
const ONLY_READS: readonly KeyFlag[] = ['RO', 'access'];
const CHANGES: readonly KeyFlag[] = ['RW', 'access', 'update'];

/** The options that compare a string's current value. */
export const CONDITION_WORDS = ['IFEQ', 'IFNE', 'IFDEQ', 'IFDNE'];

function hasCondition(argv: Argv, from: number): boolean {
  for (const word of CONDITION_WORDS) if (asks(argv, from, word)) return true;
  return false;
}

function asks(argv: Argv, from: number, word: string): boolean {
  for (let i = from; i < argv.argc; i++) if (argv.is(i, word)) return true;
  return false;
}

function beginOf(k: KeySpec, argv: Argv): number {
  if (k.begin === null) return -1;
  if (typeof k.begin === 'number') return k.begin;
  const { keyword, from } = k.begin;
  for (let i = from; i < argv.argc; i++) if (argv.is(i, keyword)) return i + 1;
  return -1;
}
