/**
 * Writes the keys that `tracking-mirror` has read, and remembers what it has last copied of each.
 *
 * Invariant: only what has changed at the source since then is written, so that the writes of moved programs stay. The
 * source reports a change by the key's name alone, which may stand for a key of another database, or for a change of
 * only a stream's consumer groups. An expiry is no change either, because the target's copy of a key or field expires
 * by itself, unless a moved program has renewed it. A change is written as the whole key, so it is withheld if the
 * target's key is no longer what the tool has written.
 */
import { createHash } from 'node:crypto';
import { ByteReader } from '../../base/bytes.ts';
import { hash52 } from '../../base/hash.ts';
import { readElements } from '../../rdb/elements.ts';
import { streamEntries } from '../../rdb/stream-nodes.ts';
import { type GroupFacts, readStreamEnd } from '../../rdb/streams.ts';
import { hasFieldDeadlines, kindOf, RDB, STREAMS } from '../../rdb/values.ts';
import type { ToolConnection } from '../client/connection.ts';
import { KeyNumbers } from '../copy/key-numbers.ts';
import { isMissing, type KeyReader } from '../copy/key-reader.ts';
import { mayBeExpiry } from '../copy/renewed-keys.ts';
import { isAboutMissingGroup, readGroups } from '../copy/stream-groups.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { keyName } from '../redis-files/omissions.ts';
import type { SnapshotKey } from '../redis-files/rdb-reader.ts';

/** The groups of this many streams are read at once. */
const STREAMS_AT_ONCE = 100;
/** The digest of a key that has been written, and has not been read back yet. */
const UNREAD = -1;
const KEPT = 'it has changed at both servers, so the target keeps its own value from now on: compare it';

const positionsOf = (groups: GroupFacts[] | null = []) => groups?.map(({ name, last }) => `${name} ${last}`).sort();

/** Returns a number that changes with the key's value and TTL. The groups of a stream are returned apart from it. */
function digestOf({ value, version, deadline, rewound }: SnapshotKey): { digest: number; groups: GroupFacts[] | null } {
  const hash = createHash('sha1').update(`${deadline} `);
  const edition = value === null ? -1 : STREAMS.indexOf(kindOf(value[0], version));
  let groups: GroupFacts[] | null = null;
  if (edition < 0) hash.update(value ?? '');
  else {
    const r = new ByteReader(value!, 1);
    for (const { field, data } of streamEntries(r)) hash.update(`${field}${data.length} ${data}`, 'latin1');
    const { last, deleted, added, producers, ...end } = readStreamEnd(r, edition);
    hash.update(JSON.stringify([last, deleted, String(added), producers?.limits, rewound?.join() ?? '']));
    // The trailer has the late entries, which only a whole copy can pass on.
    hash.update(value!.subarray(r.pos));
    groups = end.groups;
  }
  return { digest: 1 + hash.digest().readUIntLE(0, 6), groups };
}

/** Returns a hash's deadlines by the digests of what ends with them. All fields without one share an entry. */
function expiringParts({ value, version, deadline }: SnapshotKey): Map<number, number> {
  const parts = new Map<number, number>();
  let rest = 0;
  for (const field of readElements(new ByteReader(value!, 1), kindOf(value![0], version)).all) {
    const digest = hash52(JSON.stringify([field.name, field.value, field.deadline ?? 0, deadline]));
    if (field.deadline) parts.set(digest, Math.min(field.deadline, deadline || Infinity));
    else rest = (rest + digest) % 2 ** 52;
  }
  return rest === 0 ? parts : parts.set(rest, deadline);
}

export class MirroredKeys {
  private readonly targetWriter: TargetWriter;
  private readonly target: KeyReader | null;
  private readonly digests = new KeyNumbers();
  private readonly deadlines = new KeyNumbers();
  /** The `expiringParts` of each hash whose fields have had deadlines, by database and key. */
  private readonly hashes = new Map<string, Map<number, number>>();
  /** The groups of each stream as they were last copied, by database and key. */
  private readonly streams = new Map<number, Map<string, GroupFacts[]>>();
  /** The digests of the target's keys as the tool has written them. */
  private readonly targetDigests = new KeyNumbers();
  /** The digests of the target's keys that others have changed, by database and key. */
  private readonly foreign = new Map<string, number>();
  private readonly withheld = new Set<string>();

  /** @param target reads the target's keys; null if the tool may overwrite what others have written there */
  constructor(targetWriter: TargetWriter, target: KeyReader | null) {
    this.targetWriter = targetWriter;
    this.target = target;
  }

  get streamNames(): string[] {
    return [...this.streams.values()].flatMap((streams) => [...streams.keys()]);
  }

  /** Writes or removes a key, as far as it has changed. */
  async copy(read: SnapshotKey): Promise<void> {
    const { db, key } = read;
    const { digest, groups } = isMissing(read) ? { digest: 0, groups: null } : digestOf(read);
    if (digest === this.digests.get(db, key)) return groups === null ? undefined : this.copyGroups(db, key, groups);
    const hasOnlyExpired = this.noteDeadlines(read);
    const id = `${db} ${key}`;
    if (this.withheld.has(id)) return;
    if (!hasOnlyExpired && (this.foreign.get(id) ?? digest) !== digest) {
      this.withheld.add(id);
      return this.targetWriter.reportFailure(keyName(key), KEPT);
    }
    if (digest === 0) return hasOnlyExpired ? this.forget(db, key) : this.remove(db, key);
    this.digests.set(db, key, digest);
    if (hasOnlyExpired) return;
    if (groups === null) this.streams.get(db)?.delete(key);
    else this.streams.getOrInsertComputed(db, () => new Map()).set(key, groups);
    if (this.target !== null) this.targetDigests.set(db, key, UNREAD);
    await this.targetWriter.key(read);
  }

  /**
   * Reads keys of the target: before their copy to find what others have changed, and after it to get their digests.
   */
  async inspect(db: number, names: readonly string[]): Promise<void> {
    if (this.target === null) return;
    await this.targetWriter.pipeline.idle();
    for await (const read of this.target.values(db, names)) {
      const { key } = read;
      const { digest, groups } = isMissing(read) ? { digest: 0, groups: null } : digestOf(read);
      if (this.targetDigests.get(db, key) === UNREAD) this.targetDigests.set(db, key, digest);
      const isSame = digest === this.targetDigests.get(db, key) || this.noteDeadlines(read, false);
      const hasMoved = groups !== null && `${positionsOf(groups)}` !== `${positionsOf(this.streams.get(db)?.get(key))}`;
      if ((isSame && !hasMoved) || mayBeExpiry(read.deadline)) this.foreign.delete(`${db} ${key}`);
      else this.foreign.set(`${db} ${key}`, digest);
    }
  }

  /** Returns true if expiries explain a key's whole change. Records its deadlines if it is the source's key. */
  private noteDeadlines(read: SnapshotKey, isOfSource = true): boolean {
    const { db, key, value } = read;
    const [id, deadline] = [`${db} ${key}`, this.deadlines.get(db, key)];
    const before = this.hashes.get(id);
    const kind = value === null ? RDB.string : kindOf(value[0], read.version);
    const isTimed = hasFieldDeadlines(kind) && this.targetWriter.format?.timed !== null;
    const parts = isTimed || (before && (kind === RDB.hash || kind === RDB.hashListpack)) ? expiringParts(read) : null;
    if (isOfSource) {
      this.deadlines.set(db, key, read.deadline);
      if (parts !== null) this.hashes.set(id, parts);
      else this.hashes.delete(id);
    }
    if (isMissing(read)) return [...(before?.values() ?? [deadline])].every(mayBeExpiry);
    if (before === undefined || parts === null || [...parts.keys()].some((part) => !before.has(part))) return false;
    return [...before].every(([part, at]) => parts.has(part) || mayBeExpiry(at));
  }

  /** Removes a key that the source does not have, whether or not it was copied. */
  async remove(db: number, key: string): Promise<void> {
    this.forget(db, key);
    await this.targetWriter.remove(db, [key]);
  }

  private forget(db: number, key: string): void {
    for (const table of [this.digests, this.targetDigests]) table.set(db, key, 0);
    this.streams.get(db)?.delete(key);
  }

  /** Reads the groups of all streams, and copies their changes. */
  async copyAllGroups(source: ToolConnection): Promise<void> {
    const read = (key: string): Promise<GroupFacts[] | null> =>
      readGroups((...args) => source.call(...args), key).catch((error: Error) => {
        // The source reports a key that is gone. If a group has gone meanwhile, the stream is read again.
        if (!isAboutMissingGroup(error.message)) throw error;
        return error.message.startsWith('NOGROUP') ? read(key) : null;
      });
    for (const [db, streams] of this.streams) {
      await source.call('SELECT', String(db));
      const names = [...streams.keys()];
      for (let at = 0; at < names.length; at += STREAMS_AT_ONCE) {
        const some = names.slice(at, at + STREAMS_AT_ONCE);
        for (const [i, groups] of (await Promise.all(some.map(read))).entries())
          if (groups !== null) await this.copyGroups(db, some[i], groups);
      }
    }
  }

  private async copyGroups(db: number, key: string, groups: GroupFacts[]): Promise<void> {
    const streams = this.streams.get(db)!;
    await this.targetWriter.changeGroups(db, key, streams.get(key)!, groups);
    streams.set(key, groups);
  }
}
