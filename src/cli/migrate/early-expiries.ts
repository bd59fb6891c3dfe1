/**
 * Repairs the keys that expire at the target while a command that uses them is still on its way.
 *
 * A replica never expires a key by itself, but the target is an ordinary server. It may drop a key whose TTL the source
 * has just extended, and a late write may then create the key anew. So the tool remembers each key's deadline. If the
 * target runs a command after the deadline of one of its keys, the command's keys are read from the source again. So is
 * the result of a `SORT` with patterns, and the `COPY` of a hash whose fields have deadlines.
 *
 * That reading is ahead of the replication stream. It includes the source's replication offset, and is written to the
 * target when the stream has reached exactly that offset, so that no command is applied twice.
 *
 * The deadlines also tell an expiry from a deletion (`renewed-keys`). The stream does not show whether a write has
 * emptied a key and so removed its deadline, or how many fields a hash has. The source is asked about such *doubts*.
 */
import { ByteReader } from '../../base/bytes.ts';
import type { CommandTable } from '../../commands/core/table.ts';
import { readElements } from '../../rdb/elements.ts';
import { RDB_VERSION } from '../../rdb/encoding.ts';
import { hasFieldDeadlines, kindOf } from '../../rdb/values.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { infoFields } from '../client/node-options.ts';
import { KeyNumbers } from '../copy/key-numbers.ts';
import { keepHash, unlessRenewed } from '../copy/renewed-keys.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { deadlineIn } from '../copy/ttl-shift.ts';
import { valueIn } from '../redis-files/later-formats.ts';
import { keyName } from '../redis-files/omissions.ts';
import { type SnapshotKey, safeDeadline } from '../redis-files/rdb-reader.ts';
import { type Place, placesOf } from './command-keys.ts';
import { NOT_TOLD } from './source-lag.ts';

/** A key is a suspect if its deadline is this near when a command is sent, in ms. The target may be slow. */
const NEAR_MS = 60_000;
/** The target's clock may be ahead of the tool's by this many ms. */
const SKEW_MS = 50;
/** This many keys are read at once. */
const KEYS_AT_ONCE = 16;
/** An answered question is kept while at most this many bytes of the stream are replayed. */
const KEPT_BYTES = 4 * 1024 * 1024;

/** Matches the commands after which a key has the deadline in the command, or none, or an unknown one. */
const SETS_DEADLINE = /^(del|unlink|persist|p?expire(at)?|restore|m?set|[mp]?setex|getset|getex)$/;
/** Matches the other commands that can neither empty nor replace their key, and so keep its deadline. */
const KEEPS_KEY =
  /^(append|set(range|bit)?|bitfield|[hz]?(in|de)cr.*|hm?set.*|(s|z|pf|geo)add|[lr]pushx?|lset|linsert|x.*)$/;

/** A question for the source. `settle` gets the answer, its replication offset, and the key's present place. */
type Doubt = Place & { args: string[]; settle(answer: number, offset: number, place: Place): void };

const idOf = ({ db, key }: Place) => `${db} ${key}`;
const offsetIn = (info: Reply) => Number(infoFields(String(info))['master_repl_offset']);
const noneIfRetyped = (error: Error) => (error.message.startsWith('WRONGTYPE') ? 0 : Promise.reject(error));
/** Returns a function that makes a negated deadline certain again if the source still has it. */
const confirmIn = (table: KeyNumbers, owner: number, name: string) => (at: number) =>
  at > 0 && at === -table.get(owner, name) && table.set(owner, name, at);

/** Returns the fields of a hash that a replicated command names. */
function fieldsIn(name: string, args: readonly string[]): string[] {
  const isListed = /^h(pexpireat|persist|setex)$/.test(name);
  const first = isListed ? args.findIndex((word, i) => i > 1 && /^fields$/i.test(word)) + 2 : 2;
  const step = /^h(m?set|setex|setnx|incrby)/.test(name) ? 2 : 1;
  const end = isListed ? first + step * Number(args[first - 1]) : args.length;
  return args.slice(first, end).filter((_, i) => i % step === 0);
}

export class EarlyExpiries {
  private readonly targetWriter: TargetWriter;
  private readonly table: CommandTable;
  /** Protects the writes of moved programs. It is asked before a key is read, and again before it is written. */
  private readonly mayReplace: (place: Place) => Promise<boolean>;
  /** A key's deadline is negated after a write that may have removed it, unless the source has confirmed it since. */
  private readonly deadlines = new KeyNumbers();
  /** The same for fields, by the number of their hash and their name. */
  private readonly fieldDeadlines = new KeyNumbers();
  /**
   * The number of each hash whose fields have had deadlines, by its key. A renamed or moved hash keeps its number, and
   * a new hash at the same key gets another, so `fieldDeadlines` need not change in either case.
   */
  private readonly hashes = new KeyNumbers();
  private lastHash = 0;
  /** True once keys may have vanished without a command that names them, so that their deadlines are outdated. */
  private mayHaveMissedRemovals = false;
  private snapshots = 0;
  /** True if the source is Valkey, which follows the expiry of a hash's last fields with a `DEL`. */
  private isValkey = false;
  /** By the number of a hash: its count of `fields`, or 0 if that is unknown, and the `offset` of that count. */
  private readonly lengths = new KeyNumbers();
  /** The name of the last command, and the hash that it may have emptied by an expiry. */
  private previous: { name: string; emptied?: { key: string; isSure: boolean } } = { name: '' };
  /** The open questions, by their database and command. */
  private readonly doubts = new Map<string, Doubt>();
  /** The questions whose answers are ahead of the stream. A swap in between makes them answers about other keys. */
  private readonly answered: { offset: number; keptUntil: number; questions: Doubt[] }[] = [];
  /** The offset of the last answer that is no longer kept. A swap before it leaves doubts that can't be settled. */
  private forgottenOffset = 0;
  private hasLostDoubts = false;
  /** True if the source has not answered about the last doubts. */
  private isUnasked = false;
  /** The keys of the commands since the last `readAgain`, each with the earliest deadline among that command's keys. */
  private readonly suspects = new Map<string, Place & { deadline: number }>();
  /** True if the source has not answered when the suspects were to be read. */
  private hasUnread = false;
  /** The latest reading of each key that is waiting for its repair, by the key's id. */
  private readonly wrong = new Map<string, SnapshotKey>();
  /** The readings that wait for the stream, in the order of their offsets. */
  private readonly readings: { offset: number; at: number; read: SnapshotKey }[] = [];

  constructor(targetWriter: TargetWriter, table: CommandTable, mayReplace: (place: Place) => Promise<boolean>) {
    this.targetWriter = targetWriter;
    this.table = table;
    this.mayReplace = mayReplace;
  }

  /** Returns true if no key has been waiting for its repair since before this time of `performance.now`. */
  isSettledSince(time: number): boolean {
    return !this.hasUnread && (this.readings[0]?.at ?? time) >= time;
  }

  isRepairDueAt(offset: number): boolean {
    return this.readings.length > 0 && this.readings[0].offset <= offset;
  }

  /** Drops the pending repairs, because a new snapshot has replaced all keys. */
  begin(isValkey: boolean): void {
    this.isValkey = isValkey;
    this.suspects.clear();
    this.hasUnread = false;
    this.readings.length = this.answered.length = this.forgottenOffset = 0;
    this.wrong.clear();
    this.mayHaveMissedRemovals ||= ++this.snapshots > 1;
  }

  /** Moves the deadlines, doubts and suspects with their keys. A wrong key must be read again in its new database. */
  private noteSwap(a: number, b: number): void {
    const swapped = (db: number) => (db === a ? b : db === b ? a : db);
    for (const table of [this.deadlines, this.hashes]) table.swap(a, b);
    const doubts = [...this.answered.splice(0).flatMap(({ questions }) => questions), ...this.doubts.values()];
    this.doubts.clear();
    for (const { db, key, args, settle } of doubts) this.doubt({ db: swapped(db), key }, args, settle);
    const wrong = [...this.wrong.values()].map(({ db, key }) => ({ db, key, deadline: 0 }));
    const moving = [...this.suspects.values(), ...wrong].filter(({ db }) => db === a || db === b);
    for (const suspect of moving) this.suspects.delete(idOf(suspect));
    for (const suspect of moving) {
      suspect.db = swapped(suspect.db);
      this.suspects.set(idOf(suspect), suspect);
    }
  }

  /** Records the deadlines of a key that is written whole. */
  noteKey({ db, key, deadline, value, version }: SnapshotKey): void {
    this.deadlines.set(db, key, deadline);
    this.hashes.set(db, key, 0);
    if (value === null || !hasFieldDeadlines(kindOf(value[0], version))) return;
    let count = 0;
    for (const field of readElements(new ByteReader(value, 1), kindOf(value[0], version)).all) {
      this.noteField({ db, key }, field.name, field.deadline ?? 0);
      count++;
    }
    if (this.hashOf({ db, key }) !== 0) this.noteLength(this.hashOf({ db, key }), count, 0);
  }

  private noteLength(hash: number, count: number, offset: number): void {
    this.lengths.set(hash, 'fields', count);
    this.lengths.set(hash, 'offset', offset);
  }

  private hashOf({ db, key }: Place): number {
    return this.hashes.get(db, key);
  }

  private noteField(place: Place, field: string, deadline: number): void {
    if (deadline !== 0 && this.hashOf(place) === 0) this.hashes.set(place.db, place.key, ++this.lastHash);
    const [table, hash] = [this.fieldDeadlines, this.hashOf(place)];
    table.set(hash, field, deadline);
    if (deadline < 0)
      this.doubt(place, ['HPEXPIRETIME', place.key, 'FIELDS', '1', field], confirmIn(table, hash, field));
  }

  private noteDeadline(place: Place, deadline: number): void {
    this.deadlines.set(place.db, place.key, deadline);
    if (deadline < 0)
      this.doubt(place, ['PEXPIRETIME', place.key], (at, _, { db, key }) => confirmIn(this.deadlines, db, key)(at));
  }

  private doubt(place: Place, args: string[], settle: Doubt['settle']): void {
    this.doubts.set(JSON.stringify([place.db, args]), { ...place, args, settle });
  }

  /**
   * Records a command that is about to be replayed. Returns the command to send, which is another one for an expiry.
   * @param offset the replication offset behind the command
   * @param mayHaveExpired false while the target has only shifted deadlines (`ttl-shift`), and no moved programs
   */
  noteCommand(db: number, args: string[], offset: number, mayHaveExpired: boolean): string[] {
    const name = args[0].toLowerCase();
    while (this.answered[0]?.keptUntil < offset) this.forgottenOffset = this.answered.shift()!.offset;
    this.hasLostDoubts ||= name === 'swapdb' && offset <= this.forgottenOffset;
    if (name === 'swapdb') this.noteSwap(Number(args[1]), Number(args[2]));
    this.mayHaveMissedRemovals ||= name.startsWith('flush');
    const places = placesOf(this.table, db, args);
    const given = Number(args[deadlineIn(name, args)]) || 0;
    const before = places.map((place) => this.deadlines.get(place.db, place.key));
    const hash = places.length > 0 ? this.hashOf(places[0]) : 0;
    const deleted = name === 'hdel' ? args.slice(2).map((field) => this.fieldDeadlines.get(hash, field)) : null;
    const fields = name[0] === 'h' && places.length > 0 ? this.noteFields(places[0], name, args, given) : Infinity;
    const deadline = before.reduce((least, one) => Math.min(least, Math.abs(one) || least), fields);
    const isRemoval = /^(del|unlink)$/.test(name);
    // The result of a sort depends on keys that it does not name, and on how a server orders ties.
    const isUnsure = name === 'sort' && args.some((word, i) => i > 1 && /^(by|get)$/i.test(word));
    if (!isRemoval) this.suspect(args, places, isUnsure ? 0 : mayHaveExpired ? deadline : Infinity);
    const isMove = /^(rename|renamenx|move)$/.test(name);
    const isCopy = (isMove || name === 'copy') && places.length === 2;
    if (isMove || isRemoval) for (const place of places) this.hashes.set(place.db, place.key, 0);
    if (isCopy) this.hashes.set(places[1].db, places[1].key, isMove ? hash : 0);
    if (name === 'copy' && hash !== 0) this.suspect(args, places.slice(1), 0);
    const restored = name === 'restore' ? valueIn(Buffer.from(args[3], 'latin1')) : undefined;
    if (restored !== undefined) this.noteKey({ ...places[0], deadline: given, value: null, version: 0, ...restored });
    if (isMove) this.noteDeadline(places[0], 0);
    if (isCopy) this.noteDeadline(places[1], before[0]);
    else if (SETS_DEADLINE.test(name) && !/^keepttl$/i.test(args[3] ?? '') && !/^keepttl$/i.test(args.at(-1)!))
      for (const place of places) this.noteDeadline(place, given);
    else if (this.mayHaveMissedRemovals || !KEEPS_KEY.test(name))
      for (const [i, place] of places.entries()) this.noteDeadline(place, -Math.abs(before[i]));
    const removed = isRemoval && places.length === 1 ? before : deleted;
    const isUnasked = this.isUnasked || this.hasLostDoubts;
    const sent = removed === null || !mayHaveExpired ? args : unlessRenewed(args, removed, isUnasked);
    const expired = sent === args ? 0 : (deleted?.length ?? 0);
    return this.isValkey ? this.noteLengths(name, places, offset, sent, expired) : sent;
  }

  /**
   * Follows the lengths of hashes. They tell the `DEL` of a hash that an expiry has emptied from a client's `DEL`,
   * which is passed on only if fields were left. Returns the command to send.
   * @param expired the number of fields that the command has removed by an expiry
   */
  private noteLengths(name: string, places: Place[], offset: number, sent: string[], expired: number): string[] {
    const { lengths, previous } = this;
    this.previous = { name };
    for (const place of places) {
      const hash = this.hashOf(place);
      if (hash === 0) continue;
      // A count is ahead of the stream, and says nothing about the commands before its offset.
      const count = expired > 0 && offset > lengths.get(hash, 'offset') ? lengths.get(hash, 'fields') : 0;
      this.noteLength(hash, Math.max(0, count - expired), 0);
      const settle = (n: number, at: number, now: Place) => this.hashOf(now) === hash && this.noteLength(hash, n, at);
      if (count === 0) this.doubt(place, ['HLEN', place.key], settle);
      if (expired > 0 && count <= expired && /^(multi|select)$/.test(previous.name))
        this.previous.emptied = { key: place.key, isSure: count === expired };
    }
    const { emptied } = previous;
    const isOfExpiry = /^(del|unlink)$/.test(name) && places.length === 1 && places[0].key === emptied?.key;
    return isOfExpiry ? keepHash(emptied.key, emptied.isSure) : sent;
  }

  /** Asks the source whether the doubtful deadlines are still in force, and how long the doubtful hashes are. */
  async settleDoubts(connect: () => Promise<ToolConnection>, replayedOffset: number): Promise<void> {
    const questions = [...this.doubts.values()];
    if (questions.length === 0) return;
    try {
      const server = await connect();
      const ask = ({ db, args }: Doubt) =>
        Promise.all([server.call('SELECT', String(db)), server.call(args).catch(noneIfRetyped)]);
      const [answers, info] = await Promise.all([Promise.all(questions.map(ask)), server.call('INFO', 'replication')]);
      const offset = offsetIn(info);
      for (const [i, [, answer]] of answers.entries()) questions[i].settle(Number(answer), offset, questions[i]);
      this.answered.push({ offset, keptUntil: Math.min(offset, replayedOffset + KEPT_BYTES), questions });
      this.isUnasked = false;
    } catch (error) {
      this.isUnasked = true;
      if (!NOT_TOLD.test((error as Error).message)) return;
    }
    this.doubts.clear();
  }

  /** Makes the keys of a command suspects, if one of them is a suspect, is wrong, or has a near deadline. */
  private suspect(args: string[], places: Place[], own: number): void {
    const { suspects, wrong } = this;
    const ids = suspects.size + wrong.size === 0 ? [] : places.map(idOf);
    const isWrong = ids.some((id) => wrong.has(id));
    const deadline = isWrong ? 0 : ids.reduce((least, id) => Math.min(least, suspects.get(id)?.deadline ?? least), own);
    if (deadline >= Date.now() + NEAR_MS) return;
    this.targetWriter.repairedAfter.set(args, deadline - SKEW_MS);
    // A wrong key has a reading that is ahead of this command.
    if (!isWrong || places.length > 1) for (const place of places) suspects.set(idOf(place), { ...place, deadline });
  }

  /**
   * Records the new deadlines of a command's fields. Returns the earliest of the former ones that the command needs.
   */
  private noteFields(place: Place, name: string, args: string[], given: number): number {
    let earliest = Number.POSITIVE_INFINITY;
    const keepsTtl = name.startsWith('hincrby') || (name === 'hsetex' && args.some((word) => /^keepttl$/i.test(word)));
    const fields = fieldsIn(name, args);
    // Valkey also names the fields for which a condition has failed. The latest possible deadline is then a doubt.
    const condition = name === 'hpexpireat' && fields.length > 1 && /^(nx|xx|gt|lt)$/.exec(args[3].toLowerCase())?.[0];
    for (const field of fields) {
      const old = this.fieldDeadlines.get(this.hashOf(place), field);
      earliest = Math.min(earliest, Math.abs(old) || earliest);
      const isUnmet = old > 0 && (condition === 'nx' || condition === (old > given ? 'gt' : 'lt'));
      const latest = condition === 'nx' || condition === 'gt' ? Math.max(-old, given) : given;
      this.noteField(place, field, keepsTtl ? -Math.abs(old) : isUnmet ? old : condition ? -latest : given);
    }
    return /^h(del|m?set)$/.test(name) ? Number.POSITIVE_INFINITY : earliest;
  }

  /**
   * Waits until the target has run the commands so far, and reads the keys that may have expired before. If the source
   * does not answer, the keys stay suspects.
   */
  async readAgain(connect: () => Promise<ToolConnection>): Promise<void> {
    if (this.suspects.size === 0) return;
    await this.targetWriter.pipeline.idle();
    for (const [id, suspect] of this.suspects)
      if (suspect.deadline > Date.now() + SKEW_MS || !(await this.mayReplace(suspect))) this.suspects.delete(id);
    try {
      for (const rest = [...this.suspects.values()]; rest.length > 0;) {
        const [server, some] = [await connect(), rest.splice(-KEYS_AT_ONCE)];
        await Promise.all(some.map((place) => this.read(server, place)));
        for (const place of some) this.suspects.delete(idOf(place));
      }
    } catch {
      // `source-lag` notices a source that does not answer.
    }
    this.hasUnread = this.suspects.size > 0;
  }

  private async read(server: ToolConnection, { db, key }: Place): Promise<void> {
    const commands = [
      ['DUMP', key],
      ['PEXPIRETIME', key],
      ['INFO', 'replication'],
    ];
    const sent = [['SELECT', String(db)], ['MULTI'], ...commands, ['EXEC']].map((args) => server.call(args));
    const replies = await Promise.allSettled(sent);
    const refusal = replies.find((reply) => reply.status === 'rejected')?.reason as Error | undefined;
    if (refusal !== undefined && !NOT_TOLD.test(refusal.message)) throw refusal;
    const [dump, deadline, info] = refusal ? [] : ((await sent.at(-1)) as Reply[]);
    const found = dump === null ? { value: null, version: RDB_VERSION } : valueIn(Buffer.from(String(dump), 'latin1'));
    if (refusal !== undefined || found === null)
      return this.reportUnread(key, refusal?.message ?? 'its DUMP has an unknown form');
    const read = { db, key, deadline: Math.max(0, safeDeadline(Number(deadline))), ...found };
    this.readings.push({ offset: offsetIn(info), at: performance.now(), read });
    this.wrong.set(idOf(read), read);
  }

  /** Writes the readings that were made at this offset of the stream. Call it between two commands or transactions. */
  async repairAt(offset: number): Promise<void> {
    while (this.isRepairDueAt(offset)) {
      const { read } = this.readings[0];
      this.noteKey(read);
      if (await this.mayReplace(read)) await this.targetWriter.overwrite(read);
      this.readings.shift();
      if (this.wrong.get(idOf(read)) === read) this.wrong.delete(idOf(read));
    }
  }

  /**
   * Writes all readings, because no further command will be replayed. Keys that could not be read count as failures.
   */
  async finish(): Promise<void> {
    await this.repairAt(Number.POSITIVE_INFINITY);
    for (const { key } of this.suspects.values()) this.reportUnread(key, 'the source does not answer');
  }

  private reportUnread(key: string, why: string): void {
    this.targetWriter.reportFailure(keyName(key), `it may have expired too early, and can't be read again: ${why}`);
  }
}
