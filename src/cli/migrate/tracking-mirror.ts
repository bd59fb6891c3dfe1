/**
 * Mirrors a source server that accepts no replicas.
 *
 * The source reports the names of changed keys (`CLIENT TRACKING ... BCAST`, since Redis 6), and each such key is read
 * in its current state. The source does not report the following changes, so they are polled:
 *
 * - Search indexes and libraries of functions.
 * - The consumer groups of streams, unless the source is Gramme.
 * - `XSETID`, `XCFGSET` and `SWAPDB`, which only show in `INFO commandstats`.
 *
 * After a flush, a swap or a broken connection, any key may have changed. `recopy` decides what happens then.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isTemporary, type ToolConnection } from '../client/connection.ts';
import { type Address, infoFields, printProgress } from '../client/node-options.ts';
import { readIndexes } from '../copy/index-reader.ts';
import { KeyReader, login } from '../copy/key-reader.ts';
import { copyLibraries, type Libraries, readLibraries } from '../copy/libraries.ts';
import { NoDatabaseError } from '../copy/pipeline.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import type { Followers } from './followers.ts';
import { GrammeNodes, whyPartial } from './gramme-nodes.ts';
import { MirroredKeys } from './mirrored-keys.ts';
import { beginRecopy, RecopyRefusal, type RecopyRule } from './recopy.ts';
import { isGramme, isOf, nameOf, runIdOf, type Source } from './sources.ts';

/** The pause between two rounds of reading changed keys, and the pause before reconnecting, in ms. */
const ROUND_MS = 100;
const AGAIN_MS = 1000;
/** The shortest pause between two polls, in ms. The pause is at least `POLL_REST` times as long as the last poll. */
const POLL_MS = 500;
const POLL_REST = 4;
/** The pause between two readings of the search indexes, in ms. It is long because `FT.INFO` may count documents. */
const INDEXES_MS = 10_000;
/** A node of a Gramme cluster that sends nothing for this many ms is given up for another node. */
const SILENT_MS = 10_000;
/** A key of at least `LARGE_BYTES` rests after each copy, for a time in proportion to its size, up to `MAX_REST_MS`. */
const LARGE_BYTES = 64 * 1024;
const REST_BYTES_PER_MS = 256;
const MAX_REST_MS = 10_000;

/** The connections to the source. `listener` receives the names of changed keys. */
interface Link {
  address: Address;
  server: ToolConnection;
  listener: ToolConnection;
  reader: KeyReader;
}

export class TrackingMirror {
  private readonly source: Source;
  private readonly targetWriter: TargetWriter;
  /** The reader of the target's keys. */
  private readonly copy: KeyReader;
  private readonly followers: Followers;
  private readonly recopies: RecopyRule;
  /** Null unless the source is Gramme. */
  private nodes: GrammeNodes | null = null;
  private runId: string | null = null;
  /** What has been copied. It is null until the first copy begins. */
  private keys: MirroredKeys | null = null;
  /** The keys that have changed since they were read. */
  private readonly changed = new Set<string>();
  /** For large keys, the time until which they are not copied again. */
  private readonly resting = new Map<string, number>();
  /** Why any key may have changed, or null. */
  private gap: string | null = null;
  private isSameSource = true;
  /** The databases in which the source has had keys. */
  private readonly databases = new Set<number>();
  /** The libraries that were last copied, or null if the source does not list them. */
  private libraries: Libraries | null = new Map();
  /** The source's `INFO commandstats` at the last poll. */
  private calls: Record<string, string> = {};
  private pollAt = 0;
  private indexesAt = 0;
  /** Why the source can't be confirmed although it is followed, or null. */
  private doubt: string | null = null;

  /** @param targetWriter must replace existing keys */
  constructor(source: Source, targetWriter: TargetWriter, copy: KeyReader, followers: Followers, recopies: RecopyRule) {
    this.source = source;
    this.targetWriter = targetWriter;
    this.copy = copy;
    this.followers = followers;
    this.recopies = recopies;
  }

  /**
   * Resolves when the target has all that the source had at ^C, and rejects if the import ends in any other way.
   * @param libraries those libraries of the target that may be replaced or removed
   */
  async run(libraries: Libraries): Promise<void> {
    this.libraries = libraries;
    const { source, followers } = this;
    if (await isGramme(source)) this.nodes = new GrammeNodes(source.address);
    for (;;) {
      const failure = await this.connectAndFollow();
      if (failure === null) return;
      followers.signal.throwIfAborted();
      const isLasting = failure instanceof NoDatabaseError || failure.message.startsWith('NOPERM');
      if (this.keys === null || this.targetWriter.pipeline.isGone || isLasting) throw failure;
      this.gap ??= `the connection to ${nameOf(source)} was interrupted`;
      followers.onTrouble(source, `${nameOf(source)} is gone (${failure.message})`);
      await sleep(AGAIN_MS);
    }
  }

  /** Resolves with null when the source is complete, and with the error if the source fails. */
  private async connectAndFollow(): Promise<Error | null> {
    const { nodes } = this;
    const open: ToolConnection[] = [];
    const watch = setInterval(() => {
      if (nodes?.isCluster) for (const connection of open) connection.dropIfSilent(SILENT_MS);
    }, AGAIN_MS);
    try {
      const { address, isSameCluster } = (await nodes?.choose()) ?? { address: this.source.address };
      for (let i = 0; i < 2; i++) open.push(await login(address));
      const [server, listener] = open;
      const runId = await runIdOf(server);
      this.isSameSource &&= isSameCluster ?? (this.keys === null || (runId !== null && runId === this.runId));
      this.runId = runId;
      const link = { address, server, listener, reader: new KeyReader(server) };
      await this.listen(link);
      this.followers.onReached(this.source);
      if (this.keys !== null && this.nodes?.isCluster) printProgress(`going on at ${address.host}:${address.port}`);
      while (!(await this.roundUnlessBusy(link))) await sleep(ROUND_MS, null, { signal: this.followers.signal });
      return null;
    } catch (error) {
      if (error instanceof RecopyRefusal) throw error;
      return error as Error;
    } finally {
      clearInterval(watch);
      for (const connection of open) connection.drop();
    }
  }

  private async listen({ server, listener }: Link): Promise<void> {
    const why =
      this.nodes === null ? 'has been flushed' : 'may not have reported some changes, as after a failover or a flush';
    listener.onMessage = ([, , names]) => {
      if (names === null) this.gap ??= `${nameOf(this.source)} ${why}`;
      else for (const name of names as string[]) this.changed.add(name);
    };
    const id = await listener.call('CLIENT', 'ID');
    await listener.call('SUBSCRIBE', '__redis__:invalidate');
    await server.call('CLIENT', 'TRACKING', 'ON', 'REDIRECT', String(id), 'BCAST');
  }

  private roundUnlessBusy(link: Link): Promise<boolean> {
    return this.round(link).catch((error: Error) => {
      // A source that is busy for a while still reports all changes.
      if (!isTemporary(error)) throw error;
      this.pollAt = 0;
      this.followers.onTrouble(this.source, `${nameOf(this.source)} is busy (${error.message})`);
      return false;
    });
  }

  /** Copies what has changed so far. Resolves with true if the source is complete. */
  private async round(link: Link): Promise<boolean> {
    const { followers, source } = this;
    const askedAt = performance.now();
    const isFinal = followers.isFinal(askedAt);
    const isPolled = isFinal || askedAt >= this.pollAt;
    if (isPolled) this.doubt = await this.whyUnsure(link, isFinal);
    const haveGroupsChanged = isPolled && (await this.pollCalls(link, isFinal));
    // The source reports all earlier changes on the listener's connection before it answers the `PING` there.
    await link.server.call('PING');
    await link.listener.call('PING');
    if (this.keys === null || this.gap !== null) {
      await this.copyAll(link);
      return false;
    }
    await this.copyChangedKeys(link, isFinal);
    if (!isPolled) return false;
    const polledAt = performance.now();
    if (haveGroupsChanged) await this.keys.copyAllGroups(link.server);
    await this.copyDefinitions(link, isFinal || askedAt >= this.indexesAt);
    if (isFinal && this.doubt === null) await link.reader.reportSiblings(this.targetWriter.omissions);
    await this.targetWriter.pipeline.idle();
    this.pollAt = performance.now() + Math.max(POLL_MS, POLL_REST * (performance.now() - polledAt));
    if (this.gap !== null) return false;
    if (this.doubt !== null) followers.onTrouble(source, this.doubt);
    else followers.onCaughtUp(source, askedAt);
    return isFinal && this.doubt === null;
  }

  /** Returns why the source may lack acknowledged writes, or null. */
  private async whyUnsure({ server, address }: Link, isFinal: boolean): Promise<string | null> {
    if (this.nodes !== null) return this.nodes.check(server, address, isFinal);
    const info = infoFields(String(await server.call('INFO')));
    // The user may lack the right to `DYNAMO`.
    if (info['gramme_version'] !== undefined) return whyPartial(server, address);
    return info['master_link_status'] === 'down'
      ? `${nameOf(this.source)} is a replica that does not reach its primary`
      : null;
  }

  /** Finds the commands that the source has run without reporting them. Returns true if groups may have changed. */
  private async pollCalls({ server }: Link, isFinal: boolean): Promise<boolean> {
    const before = this.calls;
    const calls = (this.calls = infoFields(String(await server.call('INFO', 'commandstats'))));
    const hasRun = (names: RegExp) =>
      Object.keys(calls).some((name) => names.test(name) && calls[name] !== before[name]);
    if (this.keys !== null && hasRun(/_swapdb$/)) this.gap ??= `${nameOf(this.source)} has swapped two databases`;
    if (this.nodes !== null) return false;
    // The counts may be missing, or may have been reset. So the last poll relies on them only for what is rare.
    if (hasRun(/_(xsetid|xcfgset)$/)) for (const name of this.keys?.streamNames ?? []) this.changed.add(name);
    return isFinal || calls['cmdstat_info'] === undefined || hasRun(/_x(readgroup|ack|nack|claim|autoclaim|group)/);
  }

  private async copyDefinitions({ server }: Link, withIndexes: boolean): Promise<void> {
    const { targetWriter, libraries } = this;
    if (libraries !== null) {
      const read = await readLibraries(server, targetWriter.omissions.noteUnlistedLibraries);
      if (read !== null) await copyLibraries(targetWriter, libraries, read);
      this.libraries = read;
    }
    if (!withIndexes) return;
    const indexes = await readIndexes(server);
    if (server.failure !== null) throw server.failure;
    await targetWriter.writeItem(indexes);
    this.indexesAt = performance.now() + INDEXES_MS;
  }

  /** Copies all keys, and removes those that the source does not have. */
  private async copyAll(link: Link): Promise<void> {
    const { targetWriter, copy, source, followers, isSameSource } = this;
    const { reader } = link;
    const isWayBack = this.nodes !== null && !targetWriter.isGramme;
    if (this.keys !== null) {
      followers.fallBehind(source);
      beginRecopy(this.recopies, { why: this.gap!, isSameSource, isWayBack });
    }
    // Only Gramme is sure to give the same `DUMP` of a key as long as the key does not change.
    const isGuarded = targetWriter.isGramme && !this.recopies.replace;
    const keys = (this.keys = new MirroredKeys(targetWriter, isGuarded ? copy : null));
    [this.gap, this.isSameSource, this.pollAt] = [null, true, 0];
    this.changed.clear();
    try {
      await this.copyDefinitions(link, true);
      for (const db of await reader.databases()) {
        this.databases.add(db);
        for await (const key of reader.keysOf(db)) {
          followers.signal.throwIfAborted();
          await keys.copy(key);
        }
      }
      await reader.reportSiblings(targetWriter.omissions);
      // A node that has been cut off meanwhile must not make the target lose keys.
      await this.nodes?.check(link.server, link.address, false);
      for (const db of await copy.databases())
        for await (const names of copy.names(db)) {
          followers.signal.throwIfAborted();
          const own = names.filter((name) => isOf(source, name));
          for (const key of await reader.findMissing(db, own)) await keys.remove(db, key);
          await keys.inspect(db, own);
        }
    } catch (error) {
      this.gap ??= `the copy of ${nameOf(source)} was interrupted`;
      throw error;
    }
    followers.onCopied(source);
  }

  private async copyChangedKeys({ reader }: Link, isFinal: boolean): Promise<void> {
    const { changed, resting } = this;
    const now = performance.now();
    for (const [name, until] of resting) if (isFinal || until <= now) resting.delete(name);
    const due = [...changed].filter((name) => !resting.has(name));
    if (due.length === 0) return;
    for (const name of due) changed.delete(name);
    // A master of a Redis Cluster may also report keys that belong to other masters.
    const names = due.filter((name) => isOf(this.source, name));
    try {
      for (const db of await reader.databases()) this.databases.add(db);
      // The source does not say in which database a key has changed, so the key is read in all of them.
      for (const db of this.databases) {
        await this.keys!.inspect(db, names);
        for await (const read of reader.values(db, names)) {
          this.followers.signal.throwIfAborted();
          await this.keys!.copy(read);
          const bytes = read.value?.length ?? 0;
          // The copy must not expire while the key rests.
          const halfTtlMs = read.deadline === 0 ? Infinity : (read.deadline - Date.now()) / 2;
          if (bytes >= LARGE_BYTES)
            resting.set(read.key, performance.now() + Math.min(MAX_REST_MS, halfTtlMs, bytes / REST_BYTES_PER_MS));
        }
        await this.keys!.inspect(db, names);
      }
    } catch (error) {
      for (const name of names) changed.add(name);
      throw error;
    }
  }
}
