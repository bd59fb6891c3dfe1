/**
 * Replays the replication stream of the source server on the target. After a broken connection, the stream may resume
 * in the middle of a command.
 */
import RedisParser from 'redis-parser';
import type { CommandTable } from '../../commands/core/table.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import type { ToolConnection } from '../client/connection.ts';
import { printProgress } from '../client/node-options.ts';
import { login } from '../copy/key-reader.ts';
import { isFunction, type TargetWriter } from '../copy/target-writer.ts';
import type { SnapshotKey } from '../redis-files/rdb-reader.ts';
import { BatchOrder } from './batch-order.ts';
import { EarlyExpiries } from './early-expiries.ts';
import type { Followers } from './followers.ts';
import type { MovedWrites } from './moved-writes.ts';
import { OwnKeyError, type OwnKeys } from './own-keys.ts';
import type { RedisReplica } from './redis-replica.ts';
import { NOT_TOLD, watchLag } from './source-lag.ts';
import { isOf, type Source } from './sources.ts';
import { UnreplicatedGroups } from './unreplicated-groups.ts';

/** The commands that only maintain the replication link, and are not replayed. */
const THEIRS = new Set(['ping', 'replconf']);

/** Returns the length of a command in the replication stream. */
function lengthOf(args: readonly string[]): number {
  const header = (count: number) => String(count).length + 3;
  return args.reduce((sum, { length }) => sum + header(length) + length + 2, header(args.length));
}

export class ChangeStream {
  private readonly targetWriter: TargetWriter;
  readonly followers: Followers;
  private readonly source: Source;
  /** Another connection to the target server. */
  private readonly target: ToolConnection;
  /** A connection for reading keys of the source. It is opened when it is needed. */
  private reader: ToolConnection | null = null;
  /** The keys that the target had before, or null if there are none. */
  ownKeys: OwnKeys | null = null;
  hasOwnLibraries = false;
  /** Null if the tool may overwrite what others write at the target. */
  movedWrites: MovedWrites | null = null;
  private readonly order: BatchOrder;
  private readonly expiries: EarlyExpiries;
  private readonly groups = new UnreplicatedGroups();
  /** Resolves when all keys have their real deadlines (`ttl-shift`). */
  private current = Promise.resolve();
  private hasRealDeadlines = false;
  /** True once the target has had any real deadline. */
  private mayExpire = false;
  /** The commands since a MULTI, which wait for their EXEC. */
  private transaction: string[][] | null = null;
  private commands: string[][] = [];
  private parser!: RedisParser;
  /** The replication offset behind the last whole command, and the database of the next one. */
  private offset = 0;
  private db = 0;

  constructor(
    targetWriter: TargetWriter,
    followers: Followers,
    source: Source,
    target: ToolConnection,
    table: CommandTable,
    keyGroups: KeyGroups,
  ) {
    this.targetWriter = targetWriter;
    this.followers = followers;
    this.source = source;
    this.target = target;
    this.order = new BatchOrder(targetWriter, table, keyGroups, (args) => this.admits(args));
    this.expiries = new EarlyExpiries(targetWriter, table, ({ key }) => this.admits(['RESTORE', key]));
  }

  private async admits(args: string[]): Promise<boolean> {
    return this.movedWrites?.admits(args) ?? true;
  }

  /** Records a key of a snapshot. */
  noteKey(key: SnapshotKey): void {
    this.expiries.noteKey(key);
    this.groups.noteKey(key);
    this.ownKeys?.noteKey(key);
  }

  /** Resets the parser after a snapshot. The changes then start with a whole command, in database 0. */
  async begin(replica: RedisReplica): Promise<void> {
    this.transaction = null;
    this.commands = [];
    this.offset = replica.position.offset;
    this.db = 0;
    this.expiries.begin(replica.isValkey);
    this.parser = new RedisParser({
      returnBuffers: true,
      returnReply: (args: Buffer[]) => this.commands.push(args.map((a) => a.latin1Slice())),
      returnError: () => {},
    });
    await this.movedWrites?.begin();
    await this.targetWriter.change(['SELECT', '0']);
  }

  /** Replays the changes until the source is confirmed for the time of ^C. Rejects if the link breaks before. */
  async readFrom(replica: RedisReplica): Promise<void> {
    const { targetWriter, source, followers, expiries } = this;
    let isComplete = false;
    const stopWatching = watchLag(source, replica, targetWriter, followers, (askedAt) => {
      if (followers.isFinal(askedAt)) {
        isComplete = true;
        replica.close();
      } else if (this.hasRealDeadlines && expiries.isSettledSince(askedAt)) followers.onCaughtUp(source, askedAt);
      if (expiries.isSettledSince(askedAt)) this.movedWrites?.confirm(askedAt);
    });
    await this.repeat(replica).finally(stopWatching);
    if (!isComplete) throw new Error('it closed the connection');
    await this.copyTheRest();
  }

  private async repeat(replica: RedisReplica): Promise<void> {
    const { targetWriter, expiries, movedWrites } = this;
    let timesEmpty = 0;
    for await (const bytes of replica.changes()) {
      this.followers.signal.throwIfAborted();
      this.parser.execute(bytes);
      // The replica's offset passes these bytes only afterwards, so a confirmation covers the writes to key groups too.
      await this.replayBatch().finally(() => this.order.endBatch());
      if (this.transaction !== null) continue;
      await expiries.settleDoubts(() => this.connect(), this.offset);
      await expiries.readAgain(() => this.connect());
      await expiries.repairAt(this.offset);
      movedWrites?.checkSent();
      if (!targetWriter.ttlShift.isOn || !replica.isDrained) continue;
      await targetWriter.pipeline.idle();
      // When the stream is drained for the first time, a large backlog may only just have begun to arrive.
      if (++timesEmpty === 1 && !replica.isDrained) continue;
      targetWriter.ttlShift.end();
      this.mayExpire = true;
      // Changes are replayed while the deadlines are moved back, or the replay would fall behind again.
      this.current = this.moveBack().then(() => {
        this.hasRealDeadlines = true;
      });
    }
  }

  private async replayBatch(): Promise<void> {
    for (const args of this.commands.splice(0)) {
      this.offset += lengthOf(args);
      await this.command(this.note(args));
      if (this.transaction !== null || !this.expiries.isRepairDueAt(this.offset)) continue;
      await this.order.barrier(() => this.expiries.repairAt(this.offset));
    }
  }

  /** Records a command, and returns the one to replay in its place. */
  private note(args: string[]): string[] {
    if (this.hasOwnLibraries && !this.targetWriter.replaces && isFunction(args, 'FLUSH'))
      throw new OwnKeyError('a FUNCTION FLUSH of the source would remove libraries that the target had before');
    if (/^select$/i.test(args[0])) this.db = Number(args[1]);
    this.groups.noteCommand(args);
    return this.expiries.noteCommand(this.db, args, this.offset, this.mayExpire);
  }

  private async connect(): Promise<ToolConnection> {
    if (this.reader === null || this.reader.failure !== null) this.reader = await login(this.source.address);
    return this.reader;
  }

  /** Copies what the stream has not brought, after its last command. */
  private async copyTheRest(): Promise<void> {
    const { targetWriter, expiries, groups } = this;
    await expiries.readAgain(() => this.connect());
    await expiries.finish();
    await this.movedWrites?.finish();
    await this.current;
    await targetWriter.pipeline.idle();
    if (groups.isEmpty) return;
    await groups.copy(await this.connect(), this.target, targetWriter).catch((error: Error) => {
      if (NOT_TOLD.test(error.message) && groups.trimmed.size === 0)
        printProgress(`streams may have too low counts of deliveries: ${error.message}`);
      else targetWriter.reportFailure('the groups and trims of streams', error.message);
    });
  }

  private async command(args: string[]): Promise<void> {
    const { targetWriter, transaction, order } = this;
    const name = args[0].toLowerCase();
    if (THEIRS.has(name)) return;
    if (transaction === null || name === 'exec') await this.ownKeys?.makeWayFor(transaction ?? [args], targetWriter);
    if (name === 'multi') this.transaction = [];
    else if (transaction === null)
      await (this.isPartialFlush(args) ? order.barrier(() => this.flushPart(args)) : order.change(args));
    else if (name !== 'exec') transaction.push(args);
    else {
      this.transaction = null;
      if (!transaction.some((one) => this.isPartialFlush(one))) await order.transaction(transaction);
      else for (const one of transaction) await this.command(one);
    }
  }

  /** Returns true for a flush of one master of a Redis Cluster, which removes only that master's keys. */
  private isPartialFlush(args: readonly string[]): boolean {
    return this.source.slots !== null && /^flush(all|db)$/i.test(args[0]);
  }

  private async flushPart(args: string[]): Promise<void> {
    const { targetWriter, source } = this;
    if (await this.admits(args)) await targetWriter.flush(/^flushall$/i.test(args[0]), (key) => isOf(source, key));
  }

  /** Starts shifting TTLs before old data is replayed, such as a snapshot or the changes that a broken link held up. */
  async fallBehind(): Promise<void> {
    await this.current;
    this.hasRealDeadlines = false;
    this.targetWriter.ttlShift.begin();
  }

  /** Gives the keys their real deadlines after the last change has been replayed. */
  async end(): Promise<void> {
    this.reader?.drop();
    await this.current;
    if (!this.targetWriter.ttlShift.isOn) return;
    this.targetWriter.ttlShift.end();
    await this.targetWriter.pipeline.answered;
    await this.moveBack();
  }

  private async moveBack(): Promise<void> {
    const { targetWriter, source } = this;
    try {
      await targetWriter.ttlShift.moveBack(this.target, (key) => isOf(source, key), targetWriter.pipeline);
    } catch (error) {
      targetWriter.reportFailure('some TTLs are too long; import again with --replace', (error as Error).message);
    }
  }
}
