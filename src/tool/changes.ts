/** Repeats the changes of a server that is followed. After a broken link they may go on in the middle of a command. */
import RedisParser from 'redis-parser';
import type { ToolConnection } from './connection.ts';
import type { RedisReplica } from './redis-replica.ts';
import { type Followers, isOf, type Source } from './sources.ts';
import type { Taker } from './taker.ts';

/** Commands that are only about replication. */
const THEIRS = new Set(['ping', 'replconf']);

export class Changes {
  private readonly taker: Taker;
  readonly followers: Followers;
  private readonly source: Source;
  /** Opens another connection to the server that imports. */
  private readonly open: () => Promise<ToolConnection>;
  /** Resolves when all keys have their real deadlines (`postponed`). */
  private current = Promise.resolve();
  private isTold = false;
  private isInTransaction = false;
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
    this.parser = new RedisParser({
      returnBuffers: true,
      returnReply: (args: Buffer[]) => this.commands.push(args.map((a) => a.latin1Slice())),
      returnError: () => {},
    });
    await this.taker.change(['SELECT', '0']);
  }

  /** Resolves when the other server has closed the connection. */
  async take(replica: RedisReplica): Promise<void> {
    const { taker, source } = this;
    let timesEmpty = 0;
    for await (const bytes of replica.changes()) {
      this.parser.execute(bytes);
      for (const args of this.commands.splice(0)) {
        const name = args[0].toLowerCase();
        if (THEIRS.has(name)) continue;
        if (name === 'multi' || name === 'exec') this.isInTransaction = name === 'multi';
        if (source.slots !== null && /^flush(all|db)$/.test(name)) await taker.flush((key) => isOf(source, key));
        else await taker.change(args);
      }
      if (!taker.postponed.isOn || !replica.isUpToDate || this.isInTransaction) continue;
      await taker.idle();
      // the first time, a large backlog may only just have begun to arrive
      if (++timesEmpty === 1 && !replica.isUpToDate) continue;
      taker.postponed.end();
      // changes go on meanwhile, or they would lie in the past again
      this.current = this.moveBack().then(() => {
        if (!this.isTold) this.followers.catchUp();
        this.isTold = true;
      });
    }
  }

  /** What comes next lies in the past: a snapshot, or what a broken link has held up. */
  async fallBehind(): Promise<void> {
    await this.current;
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
