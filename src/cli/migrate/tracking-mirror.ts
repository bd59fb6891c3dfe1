/**
 * Mirrors a source server that accepts no replicas.
 *
 * The source reports the names of changed keys (`CLIENT TRACKING ... BCAST`, since Redis 6), and each such key is read
 * in its current state. After a flush or a broken connection all keys are compared, so a copy that has fallen behind
 * repairs itself. The source reports no changes of search indexes, so those are polled.
 */
import type { ToolConnection } from '../client/connection.ts';
import { printProgress, sleep } from '../client/node-options.ts';
import { readIndexes } from './index-reader.ts';
import { isMissing, KeyReader, login } from './key-reader.ts';
import { NoDatabaseError } from './pipeline.ts';
import { type Followers, isOf, type Source } from './sources.ts';
import type { TargetWriter } from './target-writer.ts';

/** The pause between two rounds of reading changed keys, in ms. */
const ROUND_MS = 100;
/** A source that sends nothing for ANSWER_MS counts as unreachable. AGAIN_MS is the pause before reconnecting. */
const ANSWER_MS = 10_000;
const AGAIN_MS = 1000;
/** The pause between two readings of the search indexes, in ms. It is long because `FT.INFO` may count documents. */
const INDEXES_MS = 10_000;

export class TrackingMirror {
  private readonly source: Source;
  private readonly targetWriter: TargetWriter;
  /** The reader of the target's keys. */
  private readonly copy: KeyReader;
  /** The keys that have changed since they were read. */
  private readonly changed = new Set<string>();
  /** True if any key may have changed, so that all keys must be compared. */
  private isUnsure = true;
  private isAdded = false;
  /** The databases in which the source has had keys. */
  private readonly databases = new Set<number>();
  private readonly followers: Followers;

  /** @param targetWriter must replace existing keys */
  constructor(source: Source, targetWriter: TargetWriter, copy: ToolConnection, followers: Followers) {
    this.source = source;
    this.followers = followers;
    this.targetWriter = targetWriter;
    this.copy = new KeyReader(copy);
  }

  /** Runs until ^C. Fails if the source cannot be followed at all, or if the connection to the target is lost. */
  async run(): Promise<void> {
    const { address } = this.source;
    for (let wasThere = false; !this.followers.isStopped; ) {
      try {
        const [source, listener] = [await login(address), await login(address)];
        try {
          await this.listen(source, listener);
          wasThere = true;
          await this.follow(source, listener);
        } finally {
          source.close();
          listener.close();
        }
      } catch (error) {
        if (!wasThere || this.targetWriter.pipeline.isGone || error instanceof NoDatabaseError) throw error;
        this.followers.onSourceLost(this.source);
        if (!this.isUnsure) printProgress(`${(error as Error).message}: trying again until it answers`);
        this.isUnsure = true;
        await sleep(AGAIN_MS);
      }
    }
  }

  private async listen(source: ToolConnection, listener: ToolConnection): Promise<void> {
    listener.onMessage = ([, , names]) => {
      if (names === null) this.isUnsure = true;
      else for (const name of names as string[]) this.changed.add(name);
    };
    const id = await listener.call('CLIENT', 'ID');
    await listener.call('SUBSCRIBE', '__redis__:invalidate');
    await source.call('CLIENT', 'TRACKING', 'ON', 'REDIRECT', String(id), 'BCAST');
  }

  private async follow(source: ToolConnection, listener: ToolConnection): Promise<void> {
    const { targetWriter, changed, followers } = this;
    const there = new KeyReader(source);
    let indexesReadAt = performance.now();
    for (; !followers.isStopped; await sleep(ROUND_MS)) {
      const askedAt = performance.now();
      // The source reports all earlier changes on the listener's connection before it answers the `PING` there.
      await Promise.all([source.ask(ANSWER_MS, 'PING'), listener.ask(ANSWER_MS, 'PING')]);
      if (this.isUnsure) {
        await this.compare(there);
        continue;
      }
      if (changed.size > 0) await this.copyChangedKeys(there);
      if (askedAt - indexesReadAt > INDEXES_MS) {
        await targetWriter.writeItem(await readIndexes(source));
        indexesReadAt = performance.now();
      }
      await targetWriter.pipeline.idle();
      if (!this.isAdded) followers.add(() => {});
      this.isAdded = true;
      if (!this.isUnsure) followers.onCaughtUp(this.source, askedAt);
    }
    await this.copyChangedKeys(there);
    await targetWriter.writeItem(await readIndexes(source));
  }

  /** Copies all keys, and removes those that the source does not have. */
  private async compare(there: KeyReader): Promise<void> {
    const { targetWriter, copy, source } = this;
    this.isUnsure = false;
    await targetWriter.writeAll(there.readAll());
    for (const db of await copy.databases())
      for await (const names of copy.names(db)) {
        const own = names.filter((name) => isOf(source, name));
        await targetWriter.remove(db, await there.findMissing(db, own));
      }
  }

  private async copyChangedKeys(there: KeyReader): Promise<void> {
    // A master of a Redis Cluster may also report keys that belong to other masters.
    const names = [...this.changed].filter((name) => isOf(this.source, name));
    this.changed.clear();
    for (const db of await there.databases()) this.databases.add(db);
    // The source does not say in which database a key has changed, so the key is read in all of them.
    for (const db of this.databases) {
      const gone: string[] = [];
      for await (const key of there.values(db, names))
        if (isMissing(key)) gone.push(key.key);
        else await this.targetWriter.key(key);
      await this.targetWriter.remove(db, gone);
    }
  }
}
