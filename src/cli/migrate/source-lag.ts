/**
 * Measures how far the import lags behind the source. It repeatedly asks the source for its replication offset, and
 * waits until the stream has been copied up to that offset. The replication connection alone cannot distinguish an idle
 * source from an unreachable one.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { ToolConnection } from '../client/connection.ts';
import { type Address, infoFields } from '../client/node-options.ts';
import { login } from './key-reader.ts';
import type { RedisReplica } from './redis-replica.ts';
import type { TargetWriter } from './target-writer.ts';

/**
 * The pause between two requests to the source, the pause between two checks of the copied offset, and the timeout for
 * a reply, all in ms.
 */
const ASK_MS = 250;
const LOOK_MS = 10;
const ANSWER_MS = 5000;
/**
 * Matches the errors that a user gets who may only replicate. Such an error still shows that the server is reachable.
 */
const NOT_TOLD = /^(NOPERM|ERR unknown command)/;

export class SourceLag {
  private readonly replica: RedisReplica;
  private readonly targetWriter: TargetWriter;
  private readonly heard: (askedAt: number) => void;
  private server: ToolConnection | null = null;
  private isStopped = false;

  /**
   * @param heard called when everything that the source had at the time `askedAt` (`performance.now`) has been copied
   */
  constructor(address: Address, replica: RedisReplica, targetWriter: TargetWriter, heard: (askedAt: number) => void) {
    this.replica = replica;
    this.targetWriter = targetWriter;
    this.heard = heard;
    void this.run(address);
  }

  stop(): void {
    this.isStopped = true;
    this.server?.drop();
  }

  private get isOn(): boolean {
    return !this.isStopped && this.replica.isOpen;
  }

  private async run(address: Address): Promise<void> {
    for (; this.isOn; await sleep(ASK_MS, null, { ref: false })) {
      try {
        this.server ??= await login(address);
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
    const { replica } = this;
    const askedAt = performance.now();
    const text = await server.ask(ANSWER_MS, 'INFO', 'replication').catch((error: Error) => {
      if (!NOT_TOLD.test(error.message)) throw error;
      return '';
    });
    const { master_replid: id, master_repl_offset: offset } = infoFields(String(text));
    // A different replication id means that another server now has the source's address.
    if (id !== undefined && id !== replica.position.id) return;
    const isHere = () => (offset === undefined ? replica.isDrained : replica.position.offset >= Number(offset));
    while (this.isOn && !isHere()) await sleep(LOOK_MS);
    await this.targetWriter.pipeline.answered;
    if (this.isOn) this.heard(askedAt);
  }
}
