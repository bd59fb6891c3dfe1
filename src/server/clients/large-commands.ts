/**
 * Limits the large commands that a node receives at one time. A node reads all sockets in turns, so many clients that
 * each send one large command would fill its memory before any command is complete. The excess stays in the sockets.
 */
import { transferMs } from '../../cluster/bus/fragments.ts';
import type { Client } from '../../connection/client.ts';

/** A command is large if it has more than this many bytes. */
const LARGE_BYTES = 256 * 1024;
/** The share of `maxmemory-clients` for large commands that are arriving, or that wait to run. */
const LARGE_SHARE = 1 / 4;
/**
 * A command stops counting after this many ms, so that slow senders can't keep the others out. The bytes that have
 * arrived add the time that a large message between nodes would get for them.
 */
const COUNTED_MS = 1000;

export class LargeCommands {
  /** For each client with an admitted command: its count of commands before that one, and the command's age. */
  private readonly admitted = new Map<Client, { commands: number; ms: number }>();

  /** Returns true if a large command of the client has begun to arrive, and has not been admitted yet. */
  isNew(client: Client): boolean {
    return client.input.parser.bytesWanted() > LARGE_BYTES && this.admitted.get(client)?.commands !== client.commands;
  }

  /** Admits the client's large command and returns true, if there is room for it. */
  admit(client: Client, maxClientBytes: number): boolean {
    const others = this.age(0);
    if (others > 0 && others + client.input.parser.bytesWanted() > maxClientBytes * LARGE_SHARE) return false;
    this.admitted.set(client, { commands: client.commands, ms: 0 });
    return true;
  }

  /**
   * Forgets the commands that have run, and returns the bytes of those that still count.
   * @param readMs how long the node has read its sockets since the last call. Its own pauses are no fault of a sender
   */
  age(readMs: number): number {
    let bytes = 0;
    for (const [client, command] of this.admitted) {
      const { isClosed, input, suspension } = client;
      const waiting = suspension.argv?.buf.length ?? 0;
      const countedMs = COUNTED_MS + transferMs(waiting + (input.buffer === null ? 0 : input.end - input.start));
      if (isClosed || (client.commands !== command.commands && !suspension.isWaiting)) this.admitted.delete(client);
      else if ((command.ms += readMs) < countedMs) bytes += input.parser.bytesWanted() + waiting;
    }
    return bytes;
  }
}
