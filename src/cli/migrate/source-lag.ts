/**
 * Measures how far the import lags behind the source. It repeatedly asks the source for its replication offset, and
 * waits until the stream has been copied up to that offset. The replication connection alone cannot distinguish an idle
 * source from an unreachable one.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { ToolConnection } from '../client/connection.ts';
import { infoFields } from '../client/node-options.ts';
import { login } from '../copy/key-reader.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import type { Followers } from './followers.ts';
import type { RedisReplica } from './redis-replica.ts';
import { nameOf, type Source } from './sources.ts';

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

/**
 * Watches the lag until the returned function is called.
 * @param heard called when everything that the source had at the time `askedAt` (`performance.now`) has been copied
 */
export function watchLag(
  source: Source,
  replica: RedisReplica,
  { pipeline }: TargetWriter,
  followers: Followers,
  heard: (askedAt: number) => void,
): () => void {
  let server: ToolConnection | null = null;
  let isStopped = false;
  const isOn = () => !isStopped && replica.isOpen;

  async function run(): Promise<void> {
    for (; isOn(); await sleep(ASK_MS, null, { ref: false })) {
      try {
        server ??= await login(source.address);
        if (isOn()) await beat(server);
      } catch {
        // `Followers` notices and reports a source that does not answer.
        server?.drop();
        server = null;
      }
    }
    server?.drop();
  }

  async function beat(server: ToolConnection): Promise<void> {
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
    if (offset === undefined) await whenQuiet(askedAt);
    const end = Number(offset ?? replica.readOffset);
    while (isOn() && replica.position.offset < end) await sleep(LOOK_MS);
    await pipeline.answered;
    if (isOn() && !pipeline.isGone) heard(askedAt);
  }

  /**
   * Waits until all that has arrived is read, for a user who may not see the offset. Only new bytes prove that the
   * link still works. So after ^C this also waits for the next ping, which the source sends every ten seconds.
   */
  async function whenQuiet(askedAt: number): Promise<void> {
    for (; isOn() && followers.isFinal(askedAt) && replica.heardAt < askedAt; await sleep(LOOK_MS))
      if (performance.now() - askedAt < PING_MS) ToolConnection.workedAt = performance.now();
    for (let quiet = 0; isOn() && quiet < 2; await sleep(LOOK_MS)) quiet = replica.isDrained ? quiet + 1 : 0;
  }

  void run();
  return () => {
    isStopped = true;
    server?.drop();
  };
}
