/**
 * The cluster-wide settings: certain directives, and the ACL users (docs/SETTINGS.md). Each node stores them on disk,
 * and they override the node's own configuration files. They are a `ReplicatedMap` that stays within one site.
 * `settings-exchange.ts` adds the messages that only settings need.
 *
 * A setting is changed by a command, or by a line in a node's files that has changed since the node's last start. To
 * detect such a line, the node also stores a hash of each line.
 *
 * Invariants:
 * - A change has a higher timestamp than the entry that it replaces, even if the clock is behind.
 * - A node that joins a cluster gives up its own values: they get timestamp 0, which replaces nothing.
 * - Joining never removes this node's password (`kept-users.ts`).
 * - Removing the default user's line from a file never removes the cluster's password.
 */
import { hash } from 'node:crypto';
import { assert } from '../../base/assert.ts';
import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import { TELL_SETTINGS } from '../../cluster/bus/rpc-types.ts';
import { CLUSTER_DIRECTIVES } from '../../config/cluster-directives.ts';
import type { Config } from '../../config/config.ts';
import type { Users } from '../../connection/users.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import type { Store } from '../../store/store.ts';
import type { History } from '../stats/history.ts';
import { KeptUsers } from './kept-users.ts';
import { ReplicatedMap } from './replicated-map.ts';
import {
  changeOf,
  DEFAULT_USER_SETTING,
  forgottenUpTo,
  lastWriterWins,
  readEntries,
  type SettingEntry,
  settingOfUser,
  userOfSetting,
  writeEntries,
} from './setting-entries.ts';
import {
  latestTimestampOf,
  mergeUser,
  readHistories,
  type UserEntry,
  withHistory,
  writeHistories,
} from './user-merge.ts';

/** The metadata key under which the node stores the settings. */
const META_KEY = 'settings';
/** How `SettingEntry.by` begins for a value that a node has taken from its files. */
const BY_FILES = 'the configuration of ';
const OVERRULED = "the cluster's settings override the values in this node's configuration: see DYNAMO SETTINGS";
const PASSWORD_KEPT =
  'this node has no password line any more, but the cluster keeps its password. To remove it, write: requirepass ""';
const USERS_KEPT =
  'the cluster needs no password where this node does, so this node keeps these users for itself. The other nodes serve the same keys without a password: give the cluster one';

export interface SettingsDeps {
  config: Config;
  users: Users;
  store: Pick<Store, 'engine' | 'identity'>;
  clock: Clock;
  log: Log;
  /** Records each change that is made at this node. */
  history: Pick<History, 'note'>;
}

/** The hash of each setting's line in this node's files, by the name of the setting. */
type Lines = Map<string, string>;

/** The number of base64 characters that are kept of a line's hash. */
const HASH_LENGTH = 22;
/** The timestamp of a value that nobody has changed in this cluster. Such a value replaces nothing. */
const INITIAL_TIMESTAMP = 0;

const hashOf = (text: string) => hash('sha256', Buffer.from(text, 'latin1'), 'base64').slice(0, HASH_LENGTH);

/**
 * Returns the setting's name and the hash for a user's line. It hashes the line as written, because the rules that the
 * line expands to change with the command table.
 */
const lineOfUser = (words: readonly string[]) => [settingOfUser(words[0]), hashOf(words.join(' '))] as const;

function linesOf(config: Config): Lines {
  return new Map([
    ...CLUSTER_DIRECTIVES.map((name) => [name, hashOf(config.get(name))] as const),
    ...(config.isGiven('requirepass') ? [lineOfUser(['default', 'requirepass', config.get('requirepass')])] : []),
    ...config.users.map(({ values }) => lineOfUser(values)),
  ]);
}

/** Only the entries of users have histories. */
type Entries = Map<string, UserEntry>;

const isDirective = (name: string) => userOfSetting(name) === null;

/** Describes a change for the log. A user's rules are left out, because they hold the hashes of passwords. */
function describeChange(name: string, value: string | null): string {
  if (isDirective(name)) return `set to "${value}"`;
  return value === null ? 'deleted' : 'set';
}

function mergeSetting(theirs: UserEntry, own: UserEntry | undefined, name: string): UserEntry | null {
  return isDirective(name) ? lastWriterWins(theirs, own) : mergeUser(theirs, own);
}

/** Writes settings to a message. They must come last, because the users' histories are an optional suffix. */
export function writeSettings(writer: ByteWriter, entries: ReadonlyMap<string, UserEntry>): void {
  writeEntries(writer, entries);
  writeHistories(writer, entries);
}

export const readSettings = (reader: ByteReader): Entries => readHistories(reader, readEntries(reader));

export class Settings {
  readonly map: ReplicatedMap<UserEntry>;
  /** The line hashes of the configuration as it was last read or rewritten, without those of the `aclfile`. */
  private configured: Lines;
  /** The id of the cluster that these settings belong to. */
  private clusterId = '';
  private isJoining = false;
  private readonly kept = new KeptUsers();
  private readonly deps: SettingsDeps;

  private constructor(deps: SettingsDeps) {
    this.deps = deps;
    this.configured = linesOf(deps.config);
    this.map = new ReplicatedMap<UserEntry>({
      metaKey: META_KEY,
      rpc: TELL_SETTINGS,
      sends: 'changes',
      waitsFor: 'linked',
      writeToDisk: (writer, entries) => this.encode(writer, entries),
      writeToBus: writeSettings,
      readFromBus: readSettings,
      merge: mergeSetting,
      apply: (name, entry) => {
        if (this.apply(name)) {
          this.logChange(name, entry);
          if (this.isJoining) this.closeClientsOf(name);
        }
        this.releaseKeptUsers();
      },
      demote: ({ value, by }) => ({ value, by, timestamp: INITIAL_TIMESTAMP }),
      tombstoneHorizon: () => {
        const graceMs = deps.config.num('tombstone-grace') * 1000;
        return graceMs > 0 ? deps.clock.now() - graceMs : 0;
      },
      refresh: () => this.followCluster(),
    });
  }

  /** Loads and applies the stored settings. Call it before the node serves a client or removes any data. */
  static async open(deps: SettingsDeps): Promise<Settings> {
    const settings = new Settings(deps);
    await settings.load();
    return settings;
  }

  get all(): ReadonlyMap<string, UserEntry> {
    return this.map.entries;
  }

  /** True if this node has joined a different cluster and has not received that cluster's settings yet. */
  get isNew(): boolean {
    this.followCluster();
    return this.isJoining;
  }

  /** Returns true if a directive does not merely have its default, because a file or a command has set it. */
  isGiven(directive: string): boolean {
    const { config } = this.deps;
    const entry = this.all.get(directive);
    // An entry from a file may also stand for a line that has been deleted.
    const isCommanded = entry !== undefined && !entry.by.startsWith(BY_FILES);
    return isCommanded || config.isGiven(directive) || !config.isDefault(directive);
  }

  private get nodeLabel(): string {
    return `node ${this.deps.store.identity.nodeId.slice(0, 8)}`;
  }

  private get lines(): Lines {
    return new Map([...this.configured, ...this.deps.users.inFile.map(lineOfUser)]);
  }

  /** Returns the values that are in effect on this node, by the name of the setting. */
  valuesInUse(): Map<string, string> {
    const { config, users } = this.deps;
    return new Map([
      ...CLUSTER_DIRECTIVES.map((name) => [name, config.get(name)] as const),
      ...users.all().map((user) => [settingOfUser(user.name), user.describe()] as const),
    ]);
  }

  /** Returns the value of one setting on this node, or null for a user that does not exist. */
  private valueInUse(name: string): string | null {
    const { config, users } = this.deps;
    const user = userOfSetting(name);
    if (user !== null) return users.get(user)?.describe() ?? null;
    return CLUSTER_DIRECTIVES.includes(name) ? config.get(name) : null;
  }

  // ------------------------------------------------------------------ the node's disk

  private async load(): Promise<void> {
    const { store, log } = this.deps;
    const stored = await this.map.open(store.engine);
    this.clusterId = store.identity.clusterId;
    this.mergeFiles(stored === null ? null : this.decode(stored));
    this.applyAndWarn();
    if (stored?.equals(this.map.encode())) return;
    // A failed save is only logged, so that a node with a full disk can still start.
    await this.map
      .save()
      .catch((error) => log.error({ error: String(error) }, 'the settings could not be saved. Check the disk'));
  }

  /**
   * Brings the values from this node's files into the stored settings.
   * @param previousLines the line hashes of the last start; null at the first start
   */
  private mergeFiles(previousLines: Lines | null): void {
    const by = BY_FILES + this.nodeLabel;
    // The stored settings are not applied yet, so the values in use are those of the files.
    const fileValues = this.valuesInUse();
    const { lines } = this;
    const storedDefaultUser = this.all.get(DEFAULT_USER_SETTING);
    for (const name of new Set([...fileValues.keys(), ...(previousLines?.keys() ?? [])])) {
      const value = fileValues.get(name) ?? null;
      const entry = this.all.get(name);
      const isNewDirective = entry === undefined && isDirective(name);
      if (previousLines === null || isNewDirective) {
        if (value !== null) this.map.put(name, { value, timestamp: INITIAL_TIMESTAMP, by });
        continue;
      }
      const isLineUnchanged = lines.get(name) === previousLines.get(name);
      const isAlreadySet = entry?.value === value && entry.timestamp > INITIAL_TIMESTAMP;
      // One start without the usual configuration file must not remove the password from all nodes.
      const hasLostPassword = name === DEFAULT_USER_SETTING && !lines.has(name);
      if (!isLineUnchanged && !hasLostPassword) this.kept.release(name);
      if (isLineUnchanged || isAlreadySet) continue;
      if (hasLostPassword) this.deps.log.warn({}, PASSWORD_KEPT);
      else this.put(name, this.changeOf(name, value, by));
    }
    if (previousLines === null || lines.has(DEFAULT_USER_SETTING)) return;
    assert(
      this.all.get(DEFAULT_USER_SETTING) === storedDefaultUser,
      'a missing line leaves the default user unchanged',
    );
  }

  /** Restores the stored settings, and returns the line hashes that were stored with them. */
  private decode(bytes: Buffer): Lines {
    const reader = new ByteReader(bytes, 0, bytes.length);
    const clusterId = reader.str();
    // A restored backup has a new cluster id. It does not count as joining, so it keeps the original's settings.
    if (!this.deps.store.identity.origins.includes(clusterId)) this.clusterId = clusterId;
    this.isJoining = reader.u8() === 1;
    const entries = readEntries(reader);
    const lines: Lines = new Map(Array.from({ length: reader.varint() }, () => [reader.str(), reader.str()]));
    this.map.reset(readHistories(reader, entries));
    this.kept.read(reader);
    return lines;
  }

  private encode(writer: ByteWriter, entries: ReadonlyMap<string, UserEntry>): void {
    const { lines } = this;
    writer.str(this.clusterId);
    writer.u8(Number(this.isJoining));
    writeEntries(writer, entries);
    writer.varint(lines.size);
    for (const text of [...lines].flat()) writer.str(text);
    const keepsUsers = this.kept.names.length > 0;
    writeHistories(writer, entries, !keepsUsers);
    if (keepsUsers) this.kept.write(writer);
  }

  /**
   * Stores the line hashes after `CONFIG REWRITE`, so that the rewritten lines do not count as changes at the next
   * start.
   */
  noteRewrite(): Promise<void> {
    this.configured = linesOf(this.deps.config.readAgain!());
    return this.map.save();
  }

  // ------------------------------------------------------------------ changes

  /** Demotes all entries if the node has moved to a different cluster, so that they cannot override that cluster's. */
  private followCluster(): void {
    const { clusterId } = this.deps.store.identity;
    if (clusterId === this.clusterId) return;
    this.clusterId = clusterId;
    this.isJoining = true;
    this.map.demote();
    this.kept.remember(this.all);
    assert(
      [...this.all.values()].every(({ timestamp }) => timestamp === INITIAL_TIMESTAMP),
      'a node that joins a cluster has no setting that could replace one of that cluster',
    );
  }

  /**
   * Records the settings that a command has set at this node. A setting whose value is unchanged is recorded too,
   * because other nodes may have a different value.
   * @param words the rules of `ACL SETUSER` that the command has applied; null if it has defined whole users
   * @returns the entries to send to other nodes
   */
  record(names: readonly string[], by: string, words: readonly string[] | null = null): Entries {
    const changes: Entries = new Map();
    for (const name of names) {
      const change = this.changeOf(name, this.valueInUse(name), `${by}, at ${this.nodeLabel}`);
      const entry = isDirective(name) ? change : withHistory(change, this.previousUser(name, change, by), words);
      this.put(name, entry);
      this.kept.release(name);
      changes.set(name, entry);
    }
    this.releaseKeptUsers();
    return changes;
  }

  /** Returns the entry that a change to a user builds on. For an unknown user that is a tombstone. */
  private previousUser(name: string, change: SettingEntry, by: string): UserEntry {
    const known = this.all.get(name);
    if (known !== undefined) return known;
    // Another node may still have a tombstone of this user that this node has dropped, and that must not win.
    return { value: null, timestamp: Math.min(forgottenUpTo(this.all), change.timestamp - 1), by };
  }

  private changeOf(name: string, value: string | null, by: string): SettingEntry {
    const old = this.all.get(name);
    return changeOf(old, value, by, Math.max(this.deps.clock.now(), latestTimestampOf(old) + 1));
  }

  private put(name: string, entry: UserEntry): void {
    const old = this.all.get(name);
    assert(entry.timestamp > latestTimestampOf(old), 'a change of a setting is later than the entry that it replaces');
    this.map.put(name, entry);
    if (entry.value === (old?.value ?? null)) return;
    const description = this.logChange(name, entry);
    this.deps.history.note(isDirective(name) ? 'settings' : 'users', description);
  }

  /** Logs a change, and returns its description for the list of events. */
  private logChange(name: string, { value, by }: SettingEntry): string {
    const how = describeChange(name, value);
    this.deps.log.info({ setting: name, how, by }, 'a setting of the cluster has changed');
    return `${name} was ${how} by ${by}`;
  }

  /**
   * Replaces the settings of a joining node with those of a member. The node keeps only the changes that were made on
   * it since it joined, and the directives for which the member has no entry.
   */
  adopt(theirs: Entries): void {
    const changedHere = [...this.all].flatMap(([name, entry]) => {
      const merged = mergeSetting(entry, theirs.get(name), name);
      return merged === null ? [] : [[name, merged] as const];
    });
    const ownDirectives = [...this.all].filter(([name]) => isDirective(name));
    // Of several entries with the same name, the last in this list stays.
    this.map.reset([...ownDirectives, ...theirs, ...changedHere]);
    this.isJoining = false;
    for (const name of this.applyAndWarn()) this.closeClientsOf(name);
  }

  /** Closes the clients of a user that the cluster has overruled. Only this node has accepted their credentials. */
  private closeClientsOf(setting: string): void {
    const user = userOfSetting(setting);
    if (user !== null) this.deps.users.closeClientsOf(user);
  }

  /** Applies the cluster's entries of the users that this node no longer needs to keep. */
  private releaseKeptUsers(): void {
    if (!this.isJoining) for (const name of this.kept.releaseUnneeded(this.all)) this.apply(name);
  }

  /** Applies all settings. Logs and returns the names of those that have overruled this node's own values. */
  private applyAndWarn(): string[] {
    const names = new Set([...this.all.keys(), ...this.valuesInUse().keys(), ...this.kept.names]);
    const overruled = [...names].filter((name) => this.apply(name));
    if (overruled.length > 0) this.deps.log.warn({ settings: overruled }, OVERRULED);
    this.releaseKeptUsers();
    const kept = this.isJoining ? [] : this.kept.names;
    if (kept.length > 0) this.deps.log.warn({ settings: kept }, USERS_KEPT);
    return overruled;
  }

  /** Applies one setting, and returns true if it differed from the value in effect. */
  private apply(name: string): boolean {
    const user = userOfSetting(name);
    const value = this.kept.valueHere(name, this.all);
    return user === null ? this.applyDirective(name, value) : this.applyUser(user, value);
  }

  private applyDirective(name: string, value: string | null): boolean {
    const { config } = this.deps;
    if (value === null || !CLUSTER_DIRECTIVES.includes(name) || value === config.get(name)) return false;
    const error = config.set([[name, value]]);
    if (error !== null) this.logRefusal(name, error);
    return true;
  }

  /** Defines the user, or deletes it if `rules` is null. Returns true if the user was different. */
  private applyUser(user: string, rules: string | null): boolean {
    const { users } = this.deps;
    if (rules === (users.get(user)?.describe() ?? null)) return false;
    const error = users.define(user, rules);
    if (error !== null) this.logRefusal(settingOfUser(user), error);
    return true;
  }

  private logRefusal(name: string, error: string): void {
    this.deps.log.error(
      { setting: name, error },
      "a setting of the cluster can't be applied on this node. Set a value that all nodes accept",
    );
  }
}
