/**
 * The users that a node keeps for itself when it joins a cluster, because joining never removes a node's password.
 *
 * A node keeps a user that the cluster leaves more open (`openness`). If that is the default user, the node also
 * keeps the users that the cluster lacks, since its clients log in with those. Kept users never reach other nodes,
 * so joining locks out none of the cluster's clients either.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import {
  DEFAULT_USER_SETTING,
  readEntries,
  type SettingEntries,
  type SettingEntry,
  userOfSetting,
  writeEntries,
} from './setting-entries.ts';

/** The entries of the cluster's settings. */
type Shared = ReadonlyMap<string, SettingEntry>;

/**
 * Ranks a user's rules, which are in the order of `User.describe`: 0 if the user is off or needs a password, 1 if it has
 * some rights without a password, and 2 if it has all of them.
 */
function openness(rules: string | null): number {
  if (!rules?.startsWith('on nopass ')) return 0;
  return rules.endsWith(' ~* &* +@all') ? 2 : 1;
}

export class KeptUsers {
  private entries: SettingEntries = new Map();

  /** The names of the users' settings. */
  get names(): string[] {
    return [...this.entries.keys()];
  }

  /** Remembers the users of a node that is about to join. `releaseUnneeded` follows once it has the cluster's users. */
  remember(own: Shared): void {
    this.entries = new Map([...own, ...this.entries].filter(([name]) => userOfSetting(name) !== null));
  }

  /** Returns the value of a setting that applies on this node, or null for a user that does not exist. */
  valueHere(name: string, shared: Shared): string | null {
    return (this.isNeeded(name, shared) ? this.entries : shared).get(name)?.value ?? null;
  }

  private isNeeded(name: string, shared: Shared): boolean {
    const own = this.entries.get(name);
    if (own === undefined) return false;
    const theirs = shared.get(name)?.value ?? null;
    if (theirs !== null) return openness(theirs) > openness(own.value);
    return name !== DEFAULT_USER_SETTING && this.isNeeded(DEFAULT_USER_SETTING, shared);
  }

  /** Lets the cluster's entry apply from now on, because the operator has changed the user at this node. */
  release(name: string): void {
    this.entries.delete(name);
  }

  /** Releases the users that the cluster's entries protect as well, and returns their names. */
  releaseUnneeded(shared: Shared): string[] {
    const names = this.names.filter((name) => !this.isNeeded(name, shared));
    for (const name of names) this.release(name);
    return names;
  }

  write(writer: ByteWriter): void {
    writeEntries(writer, this.entries);
  }

  /** Reads what `write` has written. The settings of a node that keeps no user end before that. */
  read(reader: ByteReader): void {
    if (!reader.done) this.entries = readEntries(reader);
  }
}
