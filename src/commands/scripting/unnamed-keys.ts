/**
 * Handles keys that a script uses without declaring them in KEYS. Such keys are added to the script's arguments; a
 * single node adds only the keys that are on disk. If this node already has a key in memory and for its exclusive use,
 * the script continues. Otherwise the script looks ahead for more keys (`commands/core/lookahead`), and then runs
 * again.
 */
import { errorBytes, OwnError } from '../../base/errors.ts';
import { MAX_UNNAMED_KEYS } from '../../base/limits.ts';
import type { ScriptBytes } from '../../ports/script-vm.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { type CommandContext, RunAgain } from '../core/command.ts';
import { isStep, Lookahead, NIL } from '../core/lookahead.ts';
import type { Command } from '../core/table.ts';
import { WAITS_AFTER_FLUSH } from './rehearsal.ts';

const TOO_MANY_KEYS = new OwnError('ERR the script needs too many keys that it does not name; pass them in KEYS');

/**
 * In a script's first runs, up to this many, a lookahead replies nil for a key that this node lacks. A script that
 * needs more runs does not get far with nil, and so gets the replies in `examples`.
 */
const RUNS_WITH_NIL = 3;
/** A reply of at least this many bytes may be a list of key names. */
const LIST_BYTES = 1024;

/** Finds the unnamed keys of one run of a script. */
export class UnnamedKeys {
  private readonly c: CommandContext;
  /** True if every key must be added to the arguments, because other nodes or key groups may be responsible for it. */
  private readonly namesAll: boolean;
  private steps: Set<string> | null = null;
  /** The total size in bytes of the replies so far that may list key names. */
  private readBytes = 0;
  /** The last reply of each read command. During a lookahead it serves as the reply for keys that this node lacks. */
  private readonly examples: Map<Command, Buffer> | null;

  constructor(c: CommandContext) {
    this.c = c;
    this.namesAll = !c.server.allKeys.isAlone || !c.keys.groups.isEmpty;
    this.examples = (c.client.progress?.runs ?? 0) < RUNS_WITH_NIL ? null : new Map();
  }

  /**
   * Examines the keys of a call before it runs. Returns a made-up reply if the call must not run, and otherwise null.
   */
  onCall(command: Command, part: Argv, db: number): Buffer | null {
    const { c } = this;
    // A single node skips this work until the script has met a key on disk.
    if (!this.namesAll && c.client.progress === null) return null;
    const { namedKeys } = c;
    let step = isStep(command) ? command.name : null;
    let newKeys = 0;
    let mustAsk = false;
    let isCold = false;
    let isAbsent = false;
    for (const i of command.onlyKey > 0 ? [command.onlyKey] : (c.table.keyPositions(command.spec, part) ?? [])) {
      const key = part.str(i);
      const number = part.databaseOf(i, db);
      if (step !== null) step += ` ${key.length}:${number}:${key}`;
      const isNamed = namedKeys.has(number, key);
      if (isNamed && !mustAsk && c.lookahead === null) continue;
      const database = c.keys.databasesByNumber[number];
      const slot = part.slot(i, c.keys.groups);
      const isOnDisk = !c.keys.isKnown(database, key, slot);
      if (!isNamed && (this.namesAll || isOnDisk)) {
        if (!c.mayAlsoUse(database, key, slot) || isOnDisk) mustAsk = true;
        if (mustAsk && c.hasFlushed) return errorBytes(WAITS_AFTER_FLUSH);
        if (namedKeys.addedCount >= MAX_UNNAMED_KEYS) throw c.lookahead === null ? TOO_MANY_KEYS : new RunAgain();
        namedKeys.add(number, key);
        newKeys++;
      }
      if (mustAsk || c.lookahead !== null) isCold ||= !c.keys.isResident(database, key, slot);
      if (this.examples !== null && (mustAsk || c.lookahead !== null))
        isAbsent ||= !c.keys.shard(database, slot).has(key);
    }
    if (c.lookahead === null && !mustAsk) {
      if (step !== null) (this.steps ??= new Set()).add(step);
      return null;
    }
    const now = c.server.clock.monotonic();
    c.lookahead ??= this.lookAhead();
    c.lookahead.onCall(newKeys, now);
    if (c.lookahead.isOver(now) || command.follows || command.spec.findsKeys) throw new RunAgain();
    if (command.write) return c.lookahead.replyTo(command, step);
    return (isAbsent ? this.examples!.get(command) : undefined) ?? (isCold ? NIL : null);
  }

  private lookAhead(): Lookahead {
    const { client, whole, server } = this.c;
    client.keepProgress();
    const lookahead = new Lookahead(this.steps ?? new Set(), whole.int(1), server.clock.monotonic());
    lookahead.onRead(this.readBytes);
    return lookahead;
  }

  /** Examines the reply of a call that has run. */
  onReply(command: Command, { buf, start, end }: ScriptBytes): void {
    const { c, examples } = this;
    if (end - start >= LIST_BYTES || command.listsKeys) {
      this.readBytes += end - start;
      c.lookahead?.onRead(end - start);
    }
    if (examples !== null && !command.write && c.lookahead === null)
      examples.set(command, Buffer.from(buf.subarray(start, end)));
  }

  /** Records a key that the script has needed from disk, so that the key is in memory before each later run. */
  onMiss({ db, key, leaves, needsAllKeys }: KeyPlace): void {
    const { c } = this;
    c.client.keepProgress();
    if (leaves?.length || needsAllKeys) return;
    const number = c.keys.databasesByNumber.indexOf(db);
    if (!c.namedKeys.has(number, key)) c.namedKeys.add(number, key);
  }
}
