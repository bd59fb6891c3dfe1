/**
 * Handles keys that a script uses without declaring them in KEYS. If this node already has such a key in memory and for
 * its exclusive use, the script continues. Otherwise the key is added to the script's arguments, the script looks ahead
 * for more keys (`commands/core/lookahead`), and then runs again.
 *
 * Ordinary keys in a cluster are added in any case, because replicas check the keys that a command names. The added
 * keys must fit into the key budget.
 */
import { errorBytes, tooManyUnnamedKeys } from '../../base/errors.ts';
import type { ScriptBytes } from '../../ports/script-vm.ts';
import type { Argv } from '../../resp/argv.ts';
import { withoutLeaves } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { type CommandContext, RunAgain } from '../core/command.ts';
import { isStep, keysListedIn, Lookahead, NIL } from '../core/lookahead.ts';
import type { Command } from '../core/table.ts';
import { WAITS_AFTER_FLUSH } from './rehearsal.ts';

/**
 * In a script's first runs, up to this many, a lookahead replies nil for a key that this node lacks. A script that
 * needs more runs does not get far with nil, and so gets the replies in `examples`.
 */
const RUNS_WITH_NIL = 3;
/** A reply of at least this many bytes may be a list of key names. */
const LIST_BYTES = 1024;
/** A value above this many bytes takes more memory than adding its key does. */
const LARGE_VALUE_BYTES = 1024;

/** Only a lookahead needs the names of steps, and making them is slow. So this many steps stay without one. */
const MAX_LATEST_STEPS = 32;

/** A command's name, and then the database and the name of each of its keys. */
type Step = (string | number)[];

/** Finds the unnamed keys of one run of a script. */
export class UnnamedKeys {
  private readonly c: CommandContext;
  /** True if other nodes or key groups may be responsible for a key, so that every key must be examined. */
  private readonly examinesAll: boolean;
  /** When the run began, in ms of the monotonic clock. */
  private readonly began: number;
  /** The steps that have run: the latest as they are, and the earlier ones by their names, each once. */
  private latestSteps: Step[] = [];
  private steps: Set<string> | null = null;
  /** The number of keys to which the replies so far may lead. */
  private listedKeys = 0;
  /** The keys whose writes the lookahead has skipped. */
  private unwritten: Set<string> | null = null;
  /** The last reply of each read command. During a lookahead it serves as the reply for keys that this node lacks. */
  private readonly examples: Map<Command, Buffer> | null;

  constructor(c: CommandContext, began: number) {
    this.c = c;
    this.began = began;
    this.examinesAll = !c.server.allKeys.isAlone || !c.keys.groups.isEmpty;
    this.examples = (c.client.progress?.runs ?? 0) < RUNS_WITH_NIL ? null : new Map();
  }

  /**
   * Examines the keys of a call before it runs. Returns a made-up reply if the call must not run, and otherwise null.
   * @param call the number of the call within the run
   */
  onCall(command: Command, part: Argv, db: number, call: number): Buffer | null {
    const { c } = this;
    // A single node skips this work until the script has met a key on disk.
    if (!this.examinesAll && c.client.progress === null) return null;
    const { namedKeys } = c;
    const step: Step | null = isStep(command) ? [command.name] : null;
    let newKeys = 0;
    let mustAsk = false;
    let isCold = false;
    let isAbsent = false;
    for (const i of command.onlyKey > 0 ? [command.onlyKey] : (c.table.keyPositions(command.spec, part) ?? [])) {
      const number = part.databaseOf(i, db);
      const isAmongFew = namedKeys.isAmongFew(number, part, i);
      const skipsNamed = !mustAsk && c.lookahead === null;
      if (isAmongFew && skipsNamed && step === null) continue;
      const key = part.str(i);
      step?.push(number, key);
      const isNamed = isAmongFew || namedKeys.isAmongOthers(number, key);
      if (isNamed && skipsNamed) continue;
      const database = c.keys.databasesByNumber[number];
      const slot = part.slot(i, c.keys.groups);
      const isOnDisk = !c.keys.isKnown(database, key, slot);
      const mustWait = !isNamed && ((this.examinesAll && !c.mayAlsoUse(database, key, slot)) || isOnDisk);
      if (mustWait || (!isNamed && this.addsAnyway({ db: database, key, slot }))) {
        mustAsk ||= mustWait;
        if (mustAsk && c.hasFlushed) return errorBytes(WAITS_AFTER_FLUSH);
        this.add(number, key);
        newKeys++;
      }
      if (mustAsk || c.lookahead !== null) isCold ||= !c.keys.isResident(database, key, slot);
      if (this.examples !== null && (mustAsk || c.lookahead !== null))
        isAbsent ||= !c.keys.shard(database, slot).has(key);
    }
    if (c.lookahead === null && !mustAsk) {
      if (step !== null) this.noteStep(step);
      return null;
    }
    const now = c.server.clock.monotonic();
    c.lookahead ??= this.lookAhead(call, now);
    c.lookahead.onCall(newKeys, now);
    if (c.lookahead.isOver(now) || command.follows || command.spec.findsKeys) throw new RunAgain();
    if (command.write) {
      const madeUp = c.lookahead.replyTo(command, step && JSON.stringify(step));
      if (madeUp !== null && command.onlyKey > 0) (this.unwritten ??= new Set()).add(part.str(command.onlyKey));
      return madeUp;
    }
    return (isAbsent ? this.examples!.get(command) : undefined) ?? (isCold ? NIL : null);
  }

  private noteStep(step: Step): void {
    if (this.latestSteps.push(step) >= MAX_LATEST_STEPS) this.namesOfSteps();
  }

  private namesOfSteps(): Set<string> {
    const names = (this.steps ??= new Set());
    for (const step of this.latestSteps.splice(0)) names.add(JSON.stringify(step));
    return names;
  }

  /** Returns true if a key is added although the script could use it at once. */
  private addsAnyway(place: KeyPlace): boolean {
    const { c } = this;
    if (c.isCheckedByReplicas) return true;
    if (c.lookahead === null || !c.keys.shard(place.db, place.slot).has(place.key)) return false;
    // The load that follows must count a large value, and must not push it out of memory.
    return c.server.store.keyCache.bytesOf([withoutLeaves(place)]) > LARGE_VALUE_BYTES;
  }

  /** Adds a key to the script's arguments. Throws if the keys that were added before fill the key budget. */
  private add(db: number, key: string): void {
    const { namedKeys, lookahead, server } = this.c;
    const most = server.memory.objects;
    // A lookahead may be on a wrong branch, so only a real run proves that the script needs this many keys.
    if (namedKeys.addedBytes > most) throw lookahead === null ? tooManyUnnamedKeys(most) : new RunAgain();
    namedKeys.add(db, key);
  }

  private lookAhead(call: number, now: number): Lookahead {
    const { client, whole } = this.c;
    client.keepProgress();
    const lookahead = new Lookahead(this.namesOfSteps(), whole.int(1), { calls: call, ms: now - this.began }, now);
    lookahead.allowKeys(this.listedKeys);
    return lookahead;
  }

  /** Examines the reply of a call that has run. */
  onReply(command: Command, part: Argv, reply: ScriptBytes): void {
    const { c, examples } = this;
    const { buf, start, end } = reply;
    if ((end - start >= LIST_BYTES || command.listsKeys) && !this.lacksWrite(command, part)) {
      const keys = keysListedIn(reply);
      this.listedKeys += keys;
      c.lookahead?.allowKeys(keys);
    }
    if (examples !== null && !command.write && c.lookahead === null)
      examples.set(command, Buffer.from(buf.subarray(start, end)));
  }

  /**
   * Returns true if a call has read a key whose write was skipped. A list in its reply is then not quite the one that
   * the real run will see. Following it would load or lease all of its keys once more for the few that differ.
   */
  private lacksWrite({ onlyKey }: Command, part: Argv): boolean {
    return onlyKey > 0 && this.unwritten?.has(part.str(onlyKey)) === true;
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
