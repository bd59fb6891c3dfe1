/**
 * Merges concurrent changes to one ACL user so that revoking access wins (docs/SETTINGS.md). A change
 * holds all rules of the user. Under plain last-writer-wins, a node that had missed a deletion would therefore bring
 * the user back, with its old password.
 *
 * To prevent this, a user's entry has a history:
 *
 * - The *epoch* is the timestamp of the latest deletion that the entry has seen. The higher epoch wins, so a deletion
 *   wins over every change that has not seen it.
 * - Within an epoch, the passwords and the other rules are two registers that merge separately. So a change of
 *   permissions does not undo a new password, nor the reverse.
 * - A *grant* is `on`, `nopass` or the hash of a password. A change that removes a grant records a *revocation*. A
 *   grant in a register counts only if the register's writer had seen the latest revocation of that grant.
 *
 * An entry without a history begins a new epoch. Such an entry comes from a deletion, a changed line in a file, or a
 * change in the format of 0.5.0. Between two such entries, the later one wins as a whole.
 */

import { type ByteReader, type ByteWriter, writeList } from '../../base/bytes.ts';
import { maxOf } from '../../base/lists.ts';
import { lastWriterWins, type SettingEntry } from './setting-entries.ts';

/** A user's history keeps the latest revocations of this many passwords. */
export const MAX_REVOKED_PASSWORDS = 256;
const ON = 'on';
const NO_PASSWORD = 'nopass';
const PASSWORD_RULE = /^(?:[<>#!]|(?:no|reset)pass$)/i;

/** The timestamp of the latest revocation of each grant. */
type Revocations = ReadonlyMap<string, number>;

interface Register {
  /** All rules of the user, as the change that wrote this register left them. */
  readonly value: string | null;
  readonly timestamp: number;
  /** The revocations of this register's grants that the writer had seen. */
  readonly seen: Revocations;
  /** The timestamp of the latest password removal that the writer had seen. It is always 0 in the `rules` register. */
  readonly lastRemoval: number;
}

interface UserHistory {
  readonly epoch: number;
  readonly rules: Register;
  readonly passwords: Register;
  readonly revoked: Revocations;
}

/** A user's entry. `value` holds the rules that result from `history`, so a node that ignores histories can use it. */
export interface UserEntry extends SettingEntry {
  readonly history?: UserHistory;
}

const wordsOf = (rules: string | null) => rules?.split(' ') ?? [];
const isPassword = (word: string) => word === NO_PASSWORD || word.startsWith('#');
const passwordsOf = (rules: string | null) => wordsOf(rules).filter(isPassword);
const grantsOf = (rules: string | null) => wordsOf(rules).filter((word) => word === ON || isPassword(word));

function historyOf({ history, value, timestamp }: UserEntry): UserHistory {
  const whole: Register = { value, timestamp, seen: new Map(), lastRemoval: 0 };
  return history ?? { epoch: timestamp, rules: whole, passwords: whole, revoked: new Map() };
}

/** Returns the user's effective rules, without revoked grants, in the order of `User.describe`. */
function rulesOf({ rules, passwords, revoked }: UserHistory): string | null {
  if (rules.value === null) return null;
  const counts = (grant: string, { seen }: Register) => (revoked.get(grant) ?? 0) <= (seen.get(grant) ?? 0);
  const [state, sanitize, ...rights] = wordsOf(rules.value).filter((word) => !isPassword(word));
  const valid = passwordsOf(passwords.value).filter((grant) => counts(grant, passwords));
  return [
    state === ON && counts(ON, rules) ? ON : 'off',
    ...valid.filter((grant) => grant === NO_PASSWORD),
    sanitize,
    ...valid.filter((grant) => grant !== NO_PASSWORD),
    ...rights,
  ].join(' ');
}

/** Returns the latest revocation of each grant since the epoch began, the newest first. */
function latestRevocations(all: readonly (readonly [string, number])[], epoch: number): Revocations {
  const newestFirst = all
    .filter(([, timestamp]) => timestamp > epoch)
    .sort(([a, x], [b, y]) => y - x || (a < b ? -1 : 1));
  const latest = new Map<string, number>();
  let hashes = 0;
  for (const [grant, timestamp] of newestFirst)
    if (!latest.has(grant) && (!grant.startsWith('#') || ++hashes <= MAX_REVOKED_PASSWORDS))
      latest.set(grant, timestamp);
  return latest;
}

/**
 * Returns the register that wins, or `own` in a tie. The writer that had seen the later password removal wins first.
 */
function laterRegister(theirs: Register, own: Register): Register {
  if (theirs.lastRemoval !== own.lastRemoval) return theirs.lastRemoval > own.lastRemoval ? theirs : own;
  if (theirs.timestamp !== own.timestamp) return theirs.timestamp > own.timestamp ? theirs : own;
  if (theirs.value !== own.value)
    return own.value !== null && (theirs.value === null || theirs.value > own.value) ? theirs : own;
  return String([...theirs.seen]) > String([...own.seen]) ? theirs : own;
}

/** Implements `MapSpec.merge` for users: returns the merged entry, or null if `theirs` adds nothing to `own`. */
export function mergeUser(theirs: UserEntry, own: UserEntry | undefined): UserEntry | null {
  if (theirs.timestamp === 0) return null;
  if (own === undefined || own.timestamp === 0) return theirs;
  if (theirs.history === undefined && own.history === undefined) return lastWriterWins(theirs, own);
  const other = historyOf(theirs);
  const mine = historyOf(own);
  const epoch = Math.max(other.epoch, mine.epoch);
  const pick = (name: 'rules' | 'passwords') => {
    if (other.epoch === mine.epoch) return laterRegister(other[name], mine[name]);
    return other.epoch === epoch ? other[name] : mine[name];
  };
  const rules = pick('rules');
  const passwords = pick('passwords');
  const revoked = latestRevocations([...other.revoked, ...mine.revoked], epoch);
  const revokesMore = [...revoked].some(([grant, timestamp]) => timestamp !== mine.revoked.get(grant));
  if (rules === mine.rules && passwords === mine.passwords && !revokesMore) return null;
  const latest = passwords.timestamp > rules.timestamp ? passwords : rules;
  const { timestamp } = latest;
  const { by } = latest === mine.rules || latest === mine.passwords ? own : theirs;
  if (timestamp === epoch && revoked.size === 0) return { value: rules.value, timestamp, by };
  const history = { epoch, rules, passwords, revoked };
  return { value: rulesOf(history), timestamp, by, history };
}

/** Returns the highest timestamp in the entry, including its revocations. A new change must exceed it. */
export function latestTimestampOf(entry: UserEntry | undefined): number {
  return Math.max(entry?.timestamp ?? 0, maxOf(entry?.history?.revoked.values() ?? []));
}

/**
 * Returns the entry for a local change to a user, with a history that continues the history of `old`.
 * @param old this node's previous entry for the user. For an unknown user, pass a tombstone
 * @param words the rules of `ACL SETUSER`; null if the change defines the whole user. An `off` or a `resetpass` counts
 *   even if it changes nothing here, because another node may have turned the user on or added a password
 */
export function withHistory(change: SettingEntry, old: UserEntry, words: readonly string[] | null): UserEntry {
  const { value, timestamp } = change;
  if (value === null) return change;
  const says = (...rules: string[]) => words?.some((word) => rules.includes(word.toLowerCase())) ?? true;
  const before = historyOf(old);
  const grants = grantsOf(value);
  const taken = [...grantsOf(old.value), ...(says('off', 'reset') ? [ON] : [])].filter((x) => !grants.includes(x));
  const revoked = latestRevocations([...before.revoked, ...taken.map((x) => [x, timestamp] as const)], before.epoch);
  const seenOf = (own: readonly string[]) => new Map([...revoked].filter(([grant]) => own.includes(grant)));

  // A change of only the passwords must not undo a concurrent restriction. So its rules get only the next
  // timestamp, with which they replace the register that they were made from.
  const setsOnlyPasswords = old.value !== null && !!words?.length && words.every((word) => PASSWORD_RULE.test(word));
  const rulesTimestamp = setsOnlyPasswords ? before.rules.timestamp + 1 : timestamp;
  const rules = { value, timestamp: rulesTimestamp, seen: seenOf([ON]), lastRemoval: 0 };
  let { passwords } = before;
  const hasChanged = old.value === null || String(passwordsOf(value)) !== String(passwordsOf(old.value));
  if (hasChanged || setsOnlyPasswords || says('reset', 'resetpass', NO_PASSWORD)) {
    const removals = [...revoked].filter(([grant]) => grant !== ON).map(([, at]) => at);
    const lastRemoval = Math.max(passwords.lastRemoval, maxOf(removals));
    passwords = { value, timestamp, seen: seenOf(passwordsOf(value)), lastRemoval };
  }
  return { ...change, history: { epoch: before.epoch, rules, passwords, revoked } };
}

// ---------------------------------------------------------------------- bytes

function writeRevocations(w: ByteWriter, revocations: Revocations): void {
  writeList(w, [...revocations], ([grant, timestamp]) => {
    w.str(grant);
    w.u53(timestamp);
  });
}

function readRevocations(r: ByteReader): Revocations {
  return new Map(Array.from({ length: r.varint() }, () => [r.str(), r.u53()]));
}

function writeRegister(w: ByteWriter, { value, timestamp, lastRemoval, seen }: Register): void {
  w.str(value ?? '');
  w.u53(timestamp);
  w.u53(lastRemoval);
  writeRevocations(w, seen);
}

function readRegister(r: ByteReader): Register {
  return { value: r.str() || null, timestamp: r.u53(), lastRemoval: r.u53(), seen: readRevocations(r) };
}

/**
 * Writes the users' histories. A reader takes the end of the bytes to mean that there are none.
 * @param isLast true if nothing follows, so that an empty list can be left out
 */
export function writeHistories(w: ByteWriter, entries: ReadonlyMap<string, UserEntry>, isLast = true): void {
  const histories = [...entries].flatMap(([name, { history }]) => (history === undefined ? [] : { name, ...history }));
  if (histories.length === 0 && isLast) return;
  writeList(w, histories, ({ name, epoch, rules, passwords, revoked }) => {
    w.str(name);
    w.u53(epoch);
    writeRegister(w, rules);
    writeRegister(w, passwords);
    writeRevocations(w, revoked);
  });
}

/** Reads the histories, adds them to `entries`, and returns `entries`. */
export function readHistories(r: ByteReader, entries: Map<string, UserEntry>): Map<string, UserEntry> {
  for (let n = r.done ? 0 : r.varint(); n > 0; n--) {
    const name = r.str();
    const history = { epoch: r.u53(), rules: readRegister(r), passwords: readRegister(r), revoked: readRevocations(r) };
    const entry = entries.get(name);
    if (entry !== undefined) entries.set(name, { ...entry, history });
  }
  return entries;
}
