/**
 * Collects the Pub/Sub messages that the current command publishes. The messages are sent when the command's writes are
 * committed, and by the node that its client is connected to.
 *
 * If the command has also written, it is announced to the nodes with subscribers, and its messages are enclosed in a
 * begin and an end marker. These nodes can then deliver messages in the order of the writes
 * (`services/pubsub/message-order`).
 */

import { breaks } from '../../base/planted-bugs.ts';
import type { MessageName } from '../../base/repeats.ts';
import type { Published } from '../../cluster/consensus/protocol.ts';
import type { Client, ReplyPlaceholder } from '../../connection/client.ts';
import { CHANNEL, type Kind } from '../../connection/subscriptions.ts';
import type { Server } from '../../services/context.ts';
import { BEGIN, type Boundary, END } from '../../services/pubsub/inbox.ts';
import type { Source } from '../../services/pubsub/outbox.ts';
import { NO_CONNECTION } from '../../services/pubsub/subscribers.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import { type InternalClient, isInternal } from './internal-client.ts';
import type { Output } from './output.ts';

const NO_MESSAGES: readonly Published[] = [];

interface PublishingCommand {
  readonly client: Client;
  readonly server: Server;
  readonly output: Output;
  readonly effects: (() => void)[] | null;
  effect(run: () => void): void;
}

export class Publisher {
  hasPublished = false;
  /**
   * The messages of the last command that has published, if that command was forwarded, may be repeated (`Request`) or
   * belongs to a session. They are stored with its reply, in a group's log or in a backup reply, so that they outlive this node.
   */
  published: Published[] = [];
  /**
   * The messages that a transaction has published to its own connection, or null unless the running transaction changes
   * its subscriptions. These messages follow the subscriptions at the time of each `PUBLISH`, and the reply of `EXEC`.
   */
  ownMessages: Buffer[] | null = null;
  /** The IDs of this cluster's nodes that have subscribers for the current command's messages. */
  private readonly listeners = new Set<string>();
  /** The marker that ends the announcement of the last command that has published, or null if there was none. */
  private endMarker: Published | null = null;
  /** The sources of the last publishing command's messages, while they wait to learn its reply. */
  private readonly sources: Source[] = [];
  private readonly command: PublishingCommand;

  constructor(command: PublishingCommand) {
    this.command = command;
  }

  /**
   * Queues a message, which is sent when the current command's writes are committed.
   * @param isPart True if the message comes from a script or transaction, which may also write.
   * @param name The name under which the message was first published, if it is published again.
   */
  publish(kind: Kind, channel: string, message: string, isPart: boolean, name?: MessageName): void {
    const { command, listeners } = this;
    if (kind === CHANNEL) command.server.channels.secondCopies?.mustBePossible();
    if (!this.hasPublished) this.begin();
    const { client } = command;
    const isRepeatable = isInternal(client) && (client.request !== null || client.originPeer !== null);
    if (isRepeatable || client.stamp?.isCovered) this.published.push({ kind, channel, message });
    if (isPart) command.server.channels.audience.addNodes(kind, channel, listeners);
    const { ownMessages } = this;
    if (ownMessages !== null)
      for (const copy of command.server.channels.subscribers.copiesFor(command.client, kind, channel, message))
        ownMessages.push(copy);
    command.effect(this.sending(kind, channel, message, name));
  }

  private begin(): void {
    this.hasPublished = true;
    this.setReply(null);
    if (this.listeners.size > 0) this.listeners.clear();
    if (this.published.length > 0) this.published = [];
    this.endMarker = null;
  }

  /** Lets the reply of the command that has just published become an error, if a second node must have its messages. */
  encloseReply(start: number, isPlain: boolean): void {
    const { client, output } = this.command;
    if (this.sources.length > 0 && output.w.pos > start) this.setReply(output.enclose(client, start, isPlain));
  }

  /** Names the placeholder that has the reply of the command that has just published. */
  setReply(reply: ReplyPlaceholder | null): void {
    // popping is several times faster than setting the length
    while (this.sources.length > 0) this.sources.pop()!.reply = reply;
  }

  /**
   * Announces a finished command that has both written and published to the nodes with subscribers. Returns a function
   * that retracts the announcement if the writes are rolled back, or null if nothing was announced.
   */
  announce(changes: UndoRecord | null): (() => void) | null {
    const { client, effects, server } = this.command;
    if (!this.hasPublished || changes === null || effects === null || this.listeners.size === 0) return null;
    const origin = isInternal(client) ? client.originPeer : null;
    const passesMarkers = origin === null ? connectionOf(client) !== NO_CONNECTION : origin.link !== null;
    if (!passesMarkers) return null;
    const name = server.channels.announcer!.announce(
      changes,
      origin?.id ?? server.store.identity.nodeId,
      this.listeners,
    );
    const nodes = [...this.listeners].join(' ');
    effects.unshift(this.sending(BEGIN, name, nodes));
    effects.push(this.sending(END, name, nodes));
    this.endMarker = { kind: END, channel: name, message: nodes };
    return () => server.channels.outbox.notify(END, name, nodes);
  }

  /**
   * Returns what the forwarding node must publish if this node fails before it has replied to the current command.
   * There is no begin marker, because the announcement that it would wait for may be lost with this node.
   */
  backupMessages({ originPeer }: InternalClient): readonly Published[] {
    if (!this.hasPublished || originPeer === null) return NO_MESSAGES;
    return this.endMarker === null ? this.published : [...this.published, this.endMarker];
  }

  private sending(kind: Kind | Boundary, channel: string, message: string, name?: MessageName): () => void {
    const { client, server } = this.command;
    if (!isInternal(client) || client.originPeer === null || breaks.publishesWhereRun) {
      const source: Source = {
        connection: connectionOf(client),
        stamp: client.stamp,
        name,
        skipsOwn: this.ownMessages !== null,
        reply: isInternal(client) ? client.replyPlaceholder : null,
      };
      if (kind === CHANNEL && !isInternal(client) && server.channels.secondCopies?.isRequired)
        this.sources.push(source);
      return () => server.channels.outbox.publish(kind, channel, message, source);
    }
    const replier = client.firstRun ?? client;
    // The reply must reach the forwarding node after the message, so it can't be piggybacked on the replicated write.
    client.mayPiggyback = false;
    return () => (replier.messages ??= []).push({ kind, channel, message });
  }
}

/** Returns the ID of the local connection on whose behalf the client runs its command, or `NO_CONNECTION`. */
function connectionOf(client: Client): number {
  return isInternal(client) ? (client.replyPlaceholder?.client.id ?? NO_CONNECTION) : client.id;
}
