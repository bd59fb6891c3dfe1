/**
 * Queues the replies of a client behind a *reply placeholder*, which represents a reply that arrives later
 * (`output.ts`). A client's replies leave in order, up to the first placeholder that is not filled yet. Short replies
 * are joined, so that they share one write to the socket.
 *
 * Output that leaves the queue is final, but an `OutputGate` may still hold it. It then waits in a second list, so that
 * the gate does not delay the messages that the client's later commands publish in turn.
 */

import { copyBytes, workBuffer } from '../../base/bytes.ts';
import { forClients } from '../../base/error-codes.ts';
import { errorBytes, LONE_MESSAGE } from '../../base/errors.ts';
import { tunable } from '../../base/tunable.ts';
import { type Client, ReplyPlaceholder } from '../../connection/client.ts';
import { OutputGate } from '../../connection/output-gate.ts';
import { isInternal } from './internal-client.ts';

/** Queued replies are joined into writes of this many bytes. A longer one is not copied, as clients may share it. */
const SCRATCH_BYTES = tunable('output-scratch-bytes', 64 * 1024, 8);
/**
 * If fewer bytes than this are ready for a client and more replies are pending, the write is briefly delayed so that
 * the replies can be sent together.
 */
const COALESCE_BYTES = tunable('output-coalesce-bytes', 16 * 1024, 4);

/** What the queues need from `Output`. */
interface Sender {
  /** Writes to the client's connection. Returns true if the buffer may be reused. */
  write(client: Client, buf: Buffer, start: number, end: number, isConstant?: boolean): boolean;
  /** Ends the connection of a closing client. */
  end(client: Client): void;
  /** Makes sure that `drain` is called at the end of the tick. */
  wake(): void;
}

const bytesOf = (item: Buffer | ReplyPlaceholder) => (item instanceof ReplyPlaceholder ? item.bytes! : item);

const IN_DOUBT = forClients(errorBytes(LONE_MESSAGE).latin1Slice());
function finalBytesOf(item: Buffer | ReplyPlaceholder): Buffer {
  if (!(item instanceof ReplyPlaceholder)) return item;
  return item.isInDoubt && item.bytes!.length > 0
    ? Buffer.from(IN_DOUBT.repeat(item.enclosed || 1), 'latin1')
    : item.bytes!;
}

export class ReplyQueues {
  /** The bytes of complete replies that wait behind a placeholder. */
  queuedBytes = 0;
  /** The sum of all clients' `withheldBytes`. */
  withheldBytes = 0;
  /** The clients whose reply queues may have something to send at the end of this tick. */
  private readyClients: Client[] = [];
  private readonly delayedClients = new Set<Client>();
  private scratch: Buffer | null = null;
  private readonly sender: Sender;

  constructor(sender: Sender) {
    this.sender = sender;
  }

  enqueue(client: Client, item: Buffer | ReplyPlaceholder): void {
    if (client.output.queue === null) client.output.queue = [item];
    else client.output.queue.push(item);
    if (!(item instanceof ReplyPlaceholder)) this.countQueued(client, item.length);
    this.markReady(client);
  }

  /** Handles a placeholder that has just been given its reply, which has this many bytes. */
  onFilled(placeholder: ReplyPlaceholder, bytes: number): void {
    if (!placeholder.isMuted) this.countQueued(placeholder.client, bytes);
    if (placeholder.client.output.queue !== null) this.markReady(placeholder.client);
    // A suppressed reply is in no queue, but its client's next command may wait for it until a tick ends.
    else if (placeholder.isMuted) this.sender.wake();
  }

  /** Counts bytes of replies that wait for the client's earlier replies, or for other parts of their own reply. */
  countQueued(client: Client, bytes: number): void {
    if (client.isClosed || isInternal(client)) return;
    client.output.queuedBytes += bytes;
    this.queuedBytes += bytes;
  }

  countWithheld(client: Client, bytes: number): void {
    client.output.withheldBytes += bytes;
    this.withheldBytes += bytes;
  }

  /** Holds all output that the client has not been sent yet, and all later output, until the gate opens. */
  hold(client: Client, gate: OutputGate): void {
    if (client.isClosed || isInternal(client)) return;
    (client.output.gated ??= []).push(gate);
    client.output.lastGate = gate;
    gate.whenOpen(() => this.markReady(client));
  }

  /** Stops counting the queued replies of a client that has been closed. */
  onClientGone(client: Client): void {
    this.queuedBytes -= client.output.queuedBytes;
    client.output.queuedBytes = 0;
    this.countWithheld(client, -client.output.withheldBytes);
    client.output.gated = client.output.afterReply = null;
  }

  /** Schedules a check of the client's reply queue for the end of the tick, because its first entries may be ready. */
  private markReady(client: Client): void {
    if (client.output.hasRepliesReady) return;
    client.output.hasRepliesReady = true;
    this.readyClients.push(client);
    this.sender.wake();
  }

  /** Sends each ready client its queued replies, up to the first unfilled placeholder, in one write. */
  drain(): void {
    const list = this.readyClients;
    if (list.length === 0) return;
    this.readyClients = [];
    for (const client of list) {
      client.output.hasRepliesReady = false;
      this.drainOne(client, false);
    }
  }

  private drainOne(client: Client, late: boolean): void {
    const { output } = client;
    if (!output.isWaiting) return;
    this.drainQueue(client, late);
    if (output.gated !== null) this.drainGated(client, output.gated);
    if (output.endsWithQueue && !output.isWaiting && !client.isClosed) this.sender.end(client);
  }

  private drainQueue(client: Client, late: boolean): void {
    const { queue } = client.output;
    if (queue === null) return;
    let n = 0;
    let length = 0;
    let own = 0;
    let hasGate = false;
    for (; n < queue.length; n++) {
      const item = queue[n];
      const bytes = item instanceof ReplyPlaceholder ? item.bytes : item;
      if (bytes === null) break;
      length += bytes.length;
      if (!(item instanceof ReplyPlaceholder && item.isShared)) own += bytes.length;
      if (!(item instanceof ReplyPlaceholder)) continue;
      if (item.inTurn !== null) this.takeTurn(item);
      if (item.gate !== null) hasGate = true;
    }
    if (n === 0) return;
    // More replies are pending, so wait for them to save writes. `drainDelayed` limits the wait to a few ms.
    if (n < queue.length && !COALESCE_BYTES.isReachedBy(length) && !late) {
      this.delayedClients.add(client);
      return;
    }
    this.delayedClients.delete(client);
    this.countQueued(client, -own);
    if (!client.isClosed) {
      if (hasGate || client.output.gated !== null) this.moveBehindGates(client, queue, n);
      else if (length > 0) this.writeQueued(client, queue, n, length);
    }
    if (n < queue.length) queue.splice(0, n);
    else client.output.queue = null;
  }

  private moveBehindGates(client: Client, queue: (Buffer | ReplyPlaceholder)[], count: number): void {
    client.output.gated ??= [];
    for (let i = 0; i < count; i++) {
      const item = queue[i];
      if (item instanceof ReplyPlaceholder && item.gate !== null) this.hold(client, item.gate);
      const bytes = bytesOf(item);
      if (bytes.length > 0) client.output.gated.push(item);
      this.countWithheld(client, bytes.length);
    }
  }

  /** Sends the client's output up to the first closed gate. */
  private drainGated(client: Client, gated: (Buffer | ReplyPlaceholder | OutputGate)[]): void {
    const ready: (Buffer | ReplyPlaceholder)[] = [];
    let length = 0;
    let n = 0;
    for (; n < gated.length; n++) {
      const item = gated[n];
      if (!(item instanceof OutputGate)) {
        ready.push(item);
        length += bytesOf(item).length;
      } else if (!item.isOpen) break;
    }
    if (n === gated.length) client.output.gated = null;
    else if (n > 0) gated.splice(0, n);
    this.countWithheld(client, -length);
    if (length > 0) this.writeQueued(client, ready, ready.length, length);
  }

  /** Writes the first `count` entries of a queue, which have `length` bytes. Short neighbours share one write. */
  private writeQueued(client: Client, queue: (Buffer | ReplyPlaceholder)[], count: number, length: number): void {
    if (count > 1 && isInternal(client)) {
      // An internal client takes each write for a whole reply.
      this.sender.write(client, Buffer.concat(queue.slice(0, count).map(bytesOf)), 0, length);
      return;
    }
    let at = 0;
    for (let i = 0; i < count; i++) {
      const bytes = finalBytesOf(queue[i]);
      const isAlone = bytes.length === length || SCRATCH_BYTES.isExceededBy(bytes.length);
      if (at > 0 && (isAlone || SCRATCH_BYTES.isExceededBy(at + bytes.length))) at = this.writeScratch(client, at);
      if (isAlone) this.sender.write(client, bytes, 0, bytes.length, true);
      else at = copyBytes((this.scratch ??= workBuffer(SCRATCH_BYTES.value)), at, bytes, 0, bytes.length);
    }
    if (at > 0) this.writeScratch(client, at);
  }

  private writeScratch(client: Client, length: number): 0 {
    if (!this.sender.write(client, this.scratch!, 0, length)) this.scratch = null;
    return 0;
  }

  private takeTurn(placeholder: ReplyPlaceholder): void {
    const all = placeholder.inTurn!;
    placeholder.inTurn = null;
    placeholder.client.output.turns--;
    for (const run of all) run();
  }

  /** Sends the replies that were delayed in order to be sent together with later replies. It is called every few ms. */
  drainDelayed(): void {
    if (this.delayedClients.size === 0) return;
    const list = [...this.delayedClients];
    this.delayedClients.clear();
    for (const client of list) this.drainOne(client, true);
  }
}
