/**
 * Measures how far the import lags behind the source. It repeatedly asks the source for its replication offset, and
 * waits until the stream has been copied up to that offset. The replication connection alone cannot distinguish an idle
 * source from an unreachable one.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { ToolConnection } from '../client/connection.ts';
import { infoFields } from '../client/node-options.ts';
import type { Followers } from './followers.ts';
import { login } from './key-reader.ts';
import type { RedisReplica } from './redis-replica.ts';
import { nameOf, type Source } from './sources.ts';
import type { TargetWriter } from './target-writer.ts';

/**
 * The pause between two requests to the source, the pause between two checks of the copied offset, and the timeout for
 * a reply, all in ms.
 */
const ASK_MS = 250;
const LOOK_MS = 10;
const ANSWER_MS = 5000;
/** The usual interval of a source's pings to its replicas, in ms. */
const PING_MS = 10_000;
/**
 * Matches the errors that a user gets who may only replicate. Such an error still shows that the server is reachable.
 */
export const NOT_TOLD = /^(NOPERM|ERR unknown command)/;

export class SourceLag {
  private readonly source: Source;
  private readonly followers: Followers;
  private readonly replica: RedisReplica;
  private readonly targetWriter: TargetWriter;
  private readonly heard: (askedAt: number) => void;
  private server: ToolConnection | null = null;
  private isStopped = false;

  /**
   * @param heard called when everything that the source had at the time `askedAt` (`performance.now`) has been copied
   */
  constructor(
    source: Source,
    replica: RedisReplica,
    targetWriter: TargetWriter,
    followers: Followers,
    heard: (askedAt: number) => void,
  ) {
    this.source = source;
    this.followers = followers;
    this.replica = replica;
    this.targetWriter = targetWriter;
    this.heard = heard;
    void this.run();
  }

  stop(): void {
    this.isStopped = true;
    this.server?.drop();
  }

  private get isOn(): boolean {
    return !this.isStopped && this.replica.isOpen;
  }

  private async run(): Promise<void> {
    for (; this.isOn; await sleep(ASK_MS, null, { ref: false })) {
      try {
        this.server ??= await login(this.source.address);
        if (this.isOn) await this.beat(this.server);
      } catch {
        // `Followers` notices and reports a source that does not answer.
        this.server?.drop();
        this.server = null;
      }
    }
    this.server?.drop();
  }

  private async beat(server: ToolConnection): Promise<void> {
    const { replica, followers, source } = this;
    const askedAt = performance.now();
    const text = await server.ask(ANSWER_MS, 'INFO', 'replication').catch((error: Error) => {
      if (!NOT_TOLD.test(error.message)) throw error;
      return '';
    });
    const { master_replid: id, master_repl_offset: offset, master_link_status: link } = infoFields(String(text));
    // A different replication id means that another server now has the source's address.
    if (id !== undefined && id !== replica.position.id) return;
    if (link === 'down')
      return followers.onTrouble(source, `${nameOf(source)} is a replica that does not reach its primary`);
    if (offset === undefined) await this.whenQuiet(askedAt);
    else while (this.isOn && replica.position.offset < Number(offset)) await sleep(LOOK_MS);
    await this.targetWriter.pipeline.answered;
    if (this.isOn && !this.targetWriter.pipeline.isGone) this.heard(askedAt);
  }

  /**
   * Waits until all that has arrived is copied, for a user who may not see the offset. Only new bytes prove that the
   * link still works. So after ^C this also waits for the next ping, which the source sends every ten seconds.
   */
  private async whenQuiet(askedAt: number): Promise<void> {
    const { replica } = this;
    for (; this.isOn && this.followers.isFinal(askedAt) && replica.heardAt < askedAt; await sleep(LOOK_MS))
      if (performance.now() - askedAt < PING_MS) ToolConnection.workedAt = performance.now();
    for (let quiet = 0; this.isOn && quiet < 2; await sleep(LOOK_MS)) quiet = replica.isDrained ? quiet + 1 : 0;
  }
}
