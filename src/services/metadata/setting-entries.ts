/**
 * The entries of a `ReplicatedMap`, their encoding, and the last-writer-wins rule by which they merge: of two changes
 * to a key the later one wins, in whatever order they arrive. An initial value that nobody has changed has timestamp 0,
 * and replaces nothing.
 */
import { type ByteReader, type ByteWriter, writeList } from '../../base/bytes.ts';

/** A map keeps this many of its newest tombstones, however old they are. */
const KEPT_DELETIONS = 1000;

export interface SettingEntry {
  /** A directive's text, a user's rules, a library's source or an index's definition; null for a deleted one. */
  readonly value: string | null;
  /**
   * When the value was set: in ms since 1970 for settings, and on the hybrid logical clock for other maps. It is 0 for
   * a value from the node's configuration at its first start.
   */
  readonly timestamp: number;
  readonly by: string;
}

export type SettingEntries = Map<string, SettingEntry>;

const USER = 'user ';
export const settingOfUser = (user: string) => USER + user;
/** The name of the default user's setting, which also holds the password of `requirepass`. */
export const DEFAULT_USER_SETTING = settingOfUser('default');
/** Returns the name of the user that a setting describes, or null if the setting is a directive. */
export const userOfSetting = (name: string) => (name.startsWith(USER) ? name.slice(USER.length) : null);

/**
 * Returns an entry for a change. Its timestamp exceeds that of `old`, even if `old` came from a clock that was ahead.
 */
export function changeOf(old: SettingEntry | undefined, value: string | null, by: string, nowMs: number): SettingEntry {
  return { value, by, timestamp: Math.max(Math.floor(nowMs), (old?.timestamp ?? 0) + 1) };
}

/** Returns true if `entry` wins over `old`. With equal timestamps a deletion wins, and otherwise the greater value. */
export function replaces(entry: SettingEntry, old: SettingEntry | undefined): boolean {
  if (entry.timestamp === 0) return false;
  if (old === undefined || entry.timestamp !== old.timestamp) return entry.timestamp > (old?.timestamp ?? 0);
  return old.value !== null && (entry.value === null || entry.value > old.value);
}

/** Implements `MapSpec.merge` as last-writer-wins: returns `theirs` if it replaces `own`, and otherwise null. */
export function lastWriterWins<E extends SettingEntry>(theirs: E, own: E | undefined): E | null {
  return replaces(theirs, own) ? theirs : null;
}

function deletionsNewestFirst(entries: ReadonlyMap<string, SettingEntry>): [string, SettingEntry][] {
  return [...entries].filter(([, { value }]) => value === null).sort(([, a], [, b]) => b.timestamp - a.timestamp);
}

/**
 * Drops the tombstones from before `beforeMs`, except for the newest `KEPT_DELETIONS`. This is safe because a node that
 * has missed such an old deletion is no longer a member.
 */
export function forgetDeletions(entries: Map<string, SettingEntry>, beforeMs: number): void {
  for (const [name, { timestamp }] of deletionsNewestFirst(entries).slice(KEPT_DELETIONS))
    if (timestamp < beforeMs) entries.delete(name);
}

/**
 * Returns an upper bound for the timestamps of the tombstones that `forgetDeletions` has dropped, or 0 if it cannot
 * have dropped any.
 */
export function forgottenUpTo(entries: ReadonlyMap<string, SettingEntry>): number {
  return deletionsNewestFirst(entries)[KEPT_DELETIONS - 1]?.[1].timestamp ?? 0;
}

/** @param withAuthors false for the format of function libraries, which lacks `by` */
export function writeEntries(w: ByteWriter, entries: ReadonlyMap<string, SettingEntry>, withAuthors = true): void {
  writeList(w, [...entries], ([name, { value, timestamp, by }]) => {
    w.str(name);
    w.u53(timestamp);
    if (withAuthors) w.str(by);
    w.u8(value === null ? 0 : 1);
    if (value !== null) w.str(value);
  });
}

export function readEntries(r: ByteReader, withAuthors = true): SettingEntries {
  const entries: SettingEntries = new Map();
  for (let n = r.varint(); n > 0; n--) {
    const [name, timestamp, by] = [r.str(), r.u53(), withAuthors ? r.str() : ''];
    entries.set(name, { timestamp, by, value: r.u8() === 0 ? null : r.str() });
  }
  return entries;
}
