/**
 * Replays the replication stream of the source server on the target. After a broken connection, the stream may resume
 * in the middle of a command.
 */
import RedisParser from 'redis-parser';
import type { ToolConnection } from '../client/connection.ts';
import type { RedisReplica } from './redis-replica.ts';
import { SourceLag } from './source-lag.ts';
import { type Followers, isOf, type Source } from './sources.ts';
import type { TargetWriter } from './target-writer.ts';

/** The commands that only maintain the replication link, and are not replayed. */
const THEIRS = new Set(['ping', 'replconf']);

export class ChangeStream {
  private readonly targetWriter: TargetWriter;
  readonly followers: Followers;
  private readonly source: Source;
  /** Opens another connection to the target server. */
  private readonly open: () => Promise<ToolConnection>;
  /** Resolves when all keys have their real deadlines (`ttl-shift`). */
  private current = Promise.resolve();
  private hasRealDeadlines = false;
  /** The commands since a MULTI, which wait for their EXEC. */
  private transaction: string[][] | null = null;
  private commands: string[][] = [];
  private parser!: RedisParser;

  constructor(targetWriter: TargetWriter, followers: Followers, source: Source, open: () => Promise<ToolConnection>) {
    this.open = open;
    this.targetWriter = targetWriter;
    this.followers = followers;
    this.source = source;
  }

  /** Resets the parser after a snapshot. The changes then start with a whole command, in database 0. */
  async begin(): Promise<void> {
    this.transaction = null;
    this.commands = [];
    this.parser = new RedisParser({
      returnBuffers: true,
      returnReply: (args: Buffer[]) => this.commands.push(args.map((a) => a.latin1Slice())),
      returnError: () => {},
    });
    await this.targetWriter.change(['SELECT', '0']);
  }

  /** Replays the changes, and resolves when the source has closed the connection. */
  async readFrom(replica: RedisReplica): Promise<void> {
    const { targetWriter, source, followers } = this;
    const sourceLag = new SourceLag(source.address, replica, targetWriter, (askedAt) => {
      if (this.hasRealDeadlines) followers.onCaughtUp(source, askedAt);
    });
    try {
      await this.repeat(replica);
    } finally {
      sourceLag.stop();
    }
  }

  private async repeat(replica: RedisReplica): Promise<void> {
    const { targetWriter } = this;
    let timesEmpty = 0;
    for await (const bytes of replica.changes()) {
      this.parser.execute(bytes);
      for (const args of this.commands.splice(0)) await this.command(args);
      if (!targetWriter.ttlShift.isOn || !replica.isDrained || this.transaction !== null) continue;
      await targetWriter.pipeline.idle();
      // When the stream is drained for the first time, a large backlog may only just have begun to arrive.
      if (++timesEmpty === 1 && !replica.isDrained) continue;
      targetWriter.ttlShift.end();
      // Changes are replayed while the deadlines are moved back, or the replay would fall behind again.
      this.current = this.moveBack().then(() => {
        this.hasRealDeadlines = true;
      });
    }
  }

  private async command(args: string[]): Promise<void> {
    const { targetWriter, source, transaction } = this;
    const name = args[0].toLowerCase();
    if (THEIRS.has(name)) return;
    if (name === 'multi') this.transaction = [];
    else if (transaction === null)
      await (this.isPartialFlush(args) ? targetWriter.flush((key) => isOf(source, key)) : targetWriter.change(args));
    else if (name !== 'exec') transaction.push(args);
    else {
      this.transaction = null;
      if (!transaction.some((one) => this.isPartialFlush(one))) await targetWriter.transaction(transaction);
      else for (const one of transaction) await this.command(one);
    }
  }

  /** Returns true for a flush of one master of a Redis Cluster, which removes only that master's keys. */
  private isPartialFlush(args: readonly string[]): boolean {
    return this.source.slots !== null && /^flush(all|db)$/i.test(args[0]);
  }

  /** Starts shifting TTLs before old data is replayed, such as a snapshot or the changes that a broken link held up. */
  async fallBehind(): Promise<void> {
    await this.current;
    this.hasRealDeadlines = false;
    this.targetWriter.ttlShift.begin();
  }

  /** Gives the keys their real deadlines after the last change has been replayed. */
  async end(): Promise<void> {
    await this.current;
    if (!this.targetWriter.ttlShift.isOn || this.targetWriter.pipeline.isGone) return;
    this.targetWriter.ttlShift.end();
    await this.targetWriter.pipeline.idle();
    await this.moveBack();
  }

  private async moveBack(): Promise<void> {
    const { targetWriter, source } = this;
    try {
      const server = await this.open();
      await targetWriter.ttlShift.moveBack(server, (key) => isOf(source, key)).finally(() => server.close());
    } catch (error) {
      targetWriter.reportFailure('some TTLs are too long; import again with --replace', (error as Error).message);
    }
  }
}
