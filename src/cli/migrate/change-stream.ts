/** Repeats the changes of a server that is followed. After a broken link they may go on in the middle of a command. */
import RedisParser from 'redis-parser';
import type { ToolConnection } from '../client/connection.ts';
import type { RedisReplica } from './redis-replica.ts';
import { Pulse } from './source-lag.ts';
import { type Followers, isOf, type Source } from './sources.ts';
import type { Taker } from './target-writer.ts';

/** Commands that are only about replication. */
const THEIRS = new Set(['ping', 'replconf']);

export class Changes {
  private readonly taker: Taker;
  readonly followers: Followers;
  private readonly source: Source;
  /** Opens another connection to the server that imports. */
  private readonly open: () => Promise<ToolConnection>;
  /** Resolves when all keys have their real deadlines (`ttl-shift`). */
  private current = Promise.resolve();
  private hasRealDeadlines = false;
  /** The commands since a MULTI, which wait for their EXEC. */
  private transaction: string[][] | null = null;
  private commands: string[][] = [];
  private parser!: RedisParser;

  constructor(taker: Taker, followers: Followers, source: Source, open: () => Promise<ToolConnection>) {
    this.open = open;
    this.taker = taker;
    this.followers = followers;
    this.source = source;
  }

  /** Called after each snapshot: changes start at a whole command, in database 0. */
  async begin(): Promise<void> {
    this.transaction = null;
    this.commands = [];
    this.parser = new RedisParser({
      returnBuffers: true,
      returnReply: (args: Buffer[]) => this.commands.push(args.map((a) => a.latin1Slice())),
      returnError: () => {},
    });
    await this.taker.change(['SELECT', '0']);
  }

  /** Resolves when the other server has closed the connection. */
  async take(replica: RedisReplica): Promise<void> {
    const { taker, source, followers } = this;
    const pulse = new Pulse(source.address, replica, taker, (askedAt) => {
      if (this.hasRealDeadlines) followers.hear(source, askedAt);
    });
    try {
      await this.repeat(replica);
    } finally {
      pulse.stop();
    }
  }

  private async repeat(replica: RedisReplica): Promise<void> {
    const { taker } = this;
    let timesEmpty = 0;
    for await (const bytes of replica.changes()) {
      this.parser.execute(bytes);
      for (const args of this.commands.splice(0)) await this.command(args);
      if (!taker.postponed.isOn || !replica.isDrained || this.transaction !== null) continue;
      await taker.idle();
      // the first time, a large backlog may only just have begun to arrive
      if (++timesEmpty === 1 && !replica.isDrained) continue;
      taker.postponed.end();
      // changes go on meanwhile, or they would lie in the past again
      this.current = this.moveBack().then(() => {
        this.hasRealDeadlines = true;
      });
    }
  }

  private async command(args: string[]): Promise<void> {
    const { taker, source, transaction } = this;
    const name = args[0].toLowerCase();
    if (THEIRS.has(name)) return;
    if (name === 'multi') this.transaction = [];
    else if (transaction === null)
      await (this.isPartialFlush(args) ? taker.flush((key) => isOf(source, key)) : taker.change(args));
    else if (name !== 'exec') transaction.push(args);
    else {
      this.transaction = null;
      if (!transaction.some((one) => this.isPartialFlush(one))) await taker.transaction(transaction);
      else for (const one of transaction) await this.command(one);
    }
  }

  /** One master of a Redis Cluster flushes only its own keys. */
  private isPartialFlush(args: readonly string[]): boolean {
    return this.source.slots !== null && /^flush(all|db)$/i.test(args[0]);
  }

  /** What comes next lies in the past: a snapshot, or what a broken link has held up. */
  async fallBehind(): Promise<void> {
    await this.current;
    this.hasRealDeadlines = false;
    this.taker.postponed.begin();
  }

  /** Nothing more comes. */
  async end(): Promise<void> {
    await this.current;
    if (!this.taker.postponed.isOn || this.taker.isGone) return;
    this.taker.postponed.end();
    await this.taker.idle();
    await this.moveBack();
  }

  private async moveBack(): Promise<void> {
    const { taker, source } = this;
    try {
      const server = await this.open();
      await taker.postponed.moveBack(server, (key) => isOf(source, key)).finally(() => server.close());
    } catch (error) {
      taker.complain('some deadlines are too late; import again with --replace', (error as Error).message);
    }
  }
}
