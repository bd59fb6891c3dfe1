/**
 * Sends this node's messages to all nodes of its site, and gets the messages that this node has missed from any peer that
 * has them. `kept-messages.ts` explains origins and batches.
 *
 * MESSAGES carries a batch of the sender: u53 previous, u53 last, u8 1 if a message has a name, and its messages. Each
 * is a varint with its number less `previous`, the varint connection, the channel, the text, and its name.
 *
 * An origin that can't reach a member asks its other peers to *pass on* its batches. Each of them sends a batch to that
 * member before it acknowledges the batch, and so before any message that the same publisher may later send there.
 *
 * Invariant: a node takes each origin's batches in order, and skips one only if the peer that it asks has dropped it.
 */

import { ByteReader, ByteWriter, putU53 } from '../../base/bytes.ts';
import type { Output } from '../../base/codec.ts';
import type { MessageName } from '../../base/repeats.ts';
import type { Link } from '../../cluster/bus/link.ts';
import {
  ASK_MESSAGES,
  MESSAGES,
  MESSAGES_HELD,
  OLD_MESSAGES,
  PASS_ON,
  sendMessage,
} from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { PeerFact } from '../../cluster/events/peer-fact.ts';
import { openBatch, type Relayed } from './batch-reader.ts';
import type { KeptMessages, Stream } from './kept-messages.ts';
import { writeName } from './message-names.ts';

/** A node tells its peers what it has at this interval in ms, if that has changed. It asks after twice that time. */
const TELL_MS = 100;
/** A request for messages is given up when its response has paused for this many ms. */
const ASK_MS = 1000;
/** A batch of this many bytes leaves within its tick, so that a peer delivers it while this node publishes the rest. */
const FULL_BATCH_BYTES = 16 * 1024;
const [LAST_AT, NAMED_AT] = [7, 14];

export interface RelayDeps {
  readonly cluster: Pick<Cluster, 'messages' | 'peers' | 'ring'> | null;
  readonly self: string;
  /** All numbers of this process are above this one. */
  readonly firstNumber: number;
  readonly kept: KeptMessages;
  isRepeat(name: MessageName, origin: string, number: number): boolean;
  monotonic(): number;
  /** Schedules the server's end-of-tick work, which calls `seal`. */
  wake(): void;
  hasSubscribers(): boolean;
  hasRemoteSubscribers(): boolean;
  /** @param at when the message was published, if it comes late. Otherwise infinite. */
  deliver(message: Relayed, at: number): void;
  /** Called when this node skips messages that its subscribers may be owed. */
  onGap(): void;
  /** Called when a peer has this node's messages up to a number. */
  onCopied(number: number): void;
}

/** What a peer has, as far as it has told on its present link. */
interface Holdings {
  readonly link: Link;
  readonly numbers: Map<string, number>;
  /** The callbacks of `whenCaughtUp`, each with the number of the peer's own messages that it waits for. */
  readonly waiting: { number: number; then: () => void }[];
  /** The origins whose new batches this node passes on to the peer, because the origin or the peer has asked for that. */
  readonly passedOn: Set<string>;
  readonly wanted: Set<string>;
}

export class MessageRelay {
  readonly own: Stream;
  /** A second node has had this node's messages up to this number. */
  private copiedUpTo = 0;
  /** The last of this node's messages that was confirmed to its publisher although no other node may have it. */
  confirmedUpTo = 0;
  /** The open batch: its frame, when it was begun, its last number, and the numbers that this node has had before. */
  private readonly w = new ByteWriter();
  private open: { at: number; last: number; repeats: Set<number> | null } | null = null;
  /** The session of the open batch's last message, or null if that message has no name. */
  private lastSession: string | null = null;
  private readonly holdings = new Map<Peer, Holdings>();
  /** The requests under way, by origin. */
  private readonly asked = new Map<string, { link: Link; at: number }>();
  /** For each origin of which a peer had more at the last round, what this node had then. */
  private stalled = new Map<string, number>();
  private linked = { epoch: -1, peers: [] as Peer[] };
  /** What the peers were last told that this node has, by origin. */
  private told = new Map<string, number>();
  /** These two are null on a node without a cluster. */
  private readonly held: PeerFact<typeof MESSAGES_HELD.payload> | null = null;
  private readonly unreached: PeerFact<typeof PASS_ON.payload> | null = null;
  /** The members to which the peers pass this node's messages on. */
  private skipped: readonly string[] = [];
  private roundAt = 0;
  private readonly deps: RelayDeps;

  constructor(deps: RelayDeps) {
    this.deps = deps;
    this.own = deps.kept.streamOf(deps.self, deps.firstNumber);
    if (deps.cluster === null) return;
    const { messages } = deps.cluster;
    const peers = () => this.peers();
    this.held = new PeerFact(
      { messages, type: MESSAGES_HELD },
      { peers, own: () => this.numbers(), onHeard: (peer, held) => this.onHeld(peer, held), isMerged: true },
    );
    this.unreached = new PeerFact(
      { messages, type: PASS_ON },
      { peers, own: () => (this.skipped.length > 0 ? this.skipped : undefined), onHeard: () => this.reviewPassingOn() },
    );
    messages.onInPlace(MESSAGES, (peer, buf, start, end) => this.onMessages(peer, buf, start, end));
    messages.on(ASK_MESSAGES, (peer, { origin, beyond }) => this.onAsked(peer, origin, beyond));
    messages.on(OLD_MESSAGES, (peer, response) => this.onOldMessages(peer, response));
  }

  /** Returns the peers that have a link. */
  peers(): Peer[] {
    const all = this.deps.cluster?.peers;
    if (all !== undefined && all.epoch !== this.linked.epoch)
      this.linked = {
        epoch: all.epoch,
        peers: [...all.byId.values()].filter(({ link }) => link !== null),
      };
    return this.linked.peers;
  }

  // ------------------------------------------------------------------ this node's messages

  /** Adds a message to the open batch. */
  append(
    number: number,
    connection: number,
    channel: string,
    message: string,
    name: MessageName | null,
    isRepeat: boolean,
  ): void {
    const { w, own } = this;
    if (this.open === null) {
      this.open = { at: this.deps.monotonic(), last: number, repeats: null };
      this.lastSession = null;
      w.u53(own.latest);
      w.u53(0);
      w.u8(0);
      this.deps.wake();
    }
    this.open.last = number;
    if (isRepeat) (this.open.repeats ??= new Set()).add(number);
    if (name !== null) w.buf[NAMED_AT] = 1;
    w.varint(number - own.latest);
    w.varint(connection);
    w.str(channel);
    w.str(message);
    writeName(w, name, this.lastSession);
    this.lastSession = name === null ? null : name.session;
    if (w.pos < FULL_BATCH_BYTES) return;
    this.seal();
    if (this.deps.hasRemoteSubscribers()) this.deps.cluster?.peers.flush();
  }

  /** Notes a message that is not kept, because nobody could ask for it. */
  pass(number: number): void {
    this.seal();
    this.own.latest = this.own.lost = number;
  }

  /** Closes the open batch, if there is one, and sends it. */
  seal(): void {
    const { w, open, own, deps } = this;
    if (open === null) return;
    this.open = null;
    putU53(w.buf, LAST_AT, open.last);
    for (const { link } of this.peers()) link?.send(MESSAGES, w.buf, 0, w.pos);
    const { last, at, repeats } = open;
    deps.kept.add({ origin: deps.self, previous: own.latest, last, at, repeats }, w.buf, 0, w.pos);
    w.clear();
  }

  onCopied(number: number): void {
    if (number > this.copiedUpTo) this.deps.onCopied((this.copiedUpTo = number));
  }

  /** Asks the peers to pass this node's messages on to these members, and to no others. */
  askToPassOn(members: readonly string[]): void {
    if (members.join() === this.skipped.join()) return;
    this.skipped = members;
    void this.unreached!.tell(members);
    this.deps.wake();
  }

  // ------------------------------------------------------------------ the messages of other nodes

  private holdingsOf(peer: Peer): Holdings {
    if (this.holdings.get(peer)?.link !== peer.link) this.holdings.delete(peer);
    return this.holdings.getOrInsertComputed(peer, () => ({
      link: peer.link!,
      numbers: new Map(),
      waiting: [],
      passedOn: new Set(),
      wanted: new Set(),
    }));
  }

  private onMessages(peer: Peer, buf: Buffer, start: number, end: number): void {
    const r = new ByteReader(buf, start, end);
    const [previous, last] = [r.u53(), r.u53()];
    this.holdingsOf(peer).numbers.set(peer.id, last);
    const { latest } = this.deps.kept.streamOf(peer.id, previous);
    if (previous > latest) this.ask(peer.id);
    else this.take(peer.id, null, buf, start, end);
  }

  /** Delivers and keeps a batch, unless this node has it. @param ageMs null if the batch comes straight from its origin */
  private take(origin: string, ageMs: number | null, buf: Buffer, start: number, end: number): void {
    const { deps } = this;
    const { previous, last, isNamed, messages: batch } = openBatch(buf, start, end);
    if (last <= deps.kept.streams.get(origin)!.latest) return;
    const at = deps.monotonic() - (ageMs ?? 0);
    const isHeard = deps.hasSubscribers();
    const lateAt = ageMs === null ? Number.POSITIVE_INFINITY : at;
    let repeats: Set<number> | null = null;
    while ((isNamed || isHeard) && batch.next()) {
      const { name } = batch;
      if (name !== null && deps.isRepeat(name, origin, batch.number)) (repeats ??= new Set()).add(batch.number);
      else if (isHeard) deps.deliver(batch.message(origin), lateAt);
    }
    deps.kept.add({ origin, previous, last, at, repeats }, buf, start, end);
    for (const { link, passedOn, wanted } of this.holdings.values())
      if (passedOn.has(origin) || wanted.has(origin)) this.sendOld(link, origin, ageMs ?? 0, buf.subarray(start, end));
  }

  /** Begins and ends the passing on of batches, as their origins have asked. It begins with those that a peer may lack. */
  private reviewPassingOn(): void {
    const { heard } = this.unreached!;
    const { cluster, kept } = this.deps;
    for (const [origin, members] of heard) {
      const peer = cluster!.peers.get(origin);
      if (members.length === 0 || peer.link === null) this.unreached!.forget(peer);
    }
    for (const [peer, { link, numbers, passedOn }] of this.holdings) {
      const isDue = (origin: string) => peer.mayAnswer && !!heard.get(origin)?.includes(peer.id);
      for (const origin of passedOn) if (!isDue(origin)) passedOn.delete(origin);
      for (const origin of heard.keys()) {
        if (passedOn.has(origin) || !isDue(origin) || !numbers.has(origin) || !kept.streams.has(origin)) continue;
        passedOn.add(origin);
        this.sendBeyond(link, origin, numbers.get(origin)!);
      }
    }
  }

  /** Calls back when this node has taken all batches that the peer has sent so far, unless their link ends first. */
  whenCaughtUp(peer: Peer, then: () => void): void {
    const { numbers, waiting } = this.holdingsOf(peer);
    const number = numbers.get(peer.id) ?? 0;
    if (number <= (this.deps.kept.streams.get(peer.id)?.latest ?? 0)) then();
    else waiting.push({ number, then });
  }

  // ------------------------------------------------------------------ catching up

  onLinkUp(peer: Peer): void {
    this.seal();
    this.held!.onLinkUp(peer);
    this.unreached!.onLinkUp(peer);
    this.deps.wake();
  }

  /** Returns the number up to which this node has the messages of each origin. */
  private numbers(): Map<string, number> {
    return new Map(this.deps.kept.streams.entries().map(([origin, { latest }]) => [origin, latest]));
  }

  private onHeld(peer: Peer, held: Output<typeof MESSAGES_HELD.payload>): void {
    const { self, kept, cluster } = this.deps;
    const { numbers } = this.holdingsOf(peer);
    for (const [origin, number] of held) {
      if (origin === self) this.onOwnHeld(number);
      else if (origin === peer.id || cluster!.ring.isMember(origin)) kept.streamOf(origin, number);
      numbers.set(origin, number);
    }
    if (this.unreached!.heard.size > 0) this.reviewPassingOn();
  }

  /** Notes how far a peer has this node's messages, which may be those of an earlier process. */
  private onOwnHeld(number: number): void {
    const { own, deps } = this;
    this.seal();
    if (number < deps.firstNumber || number > own.latest) deps.kept.lose(deps.self, number, true);
    // After a restart with a clock that is behind, the numbers must still rise.
    own.latest = Math.max(own.latest, number);
    this.onCopied(number);
  }

  /**
   * Asks for the messages of an origin that a peer has and this node lacks. The peer with the fewest comes first,
   * because an origin that has restarted is ahead of all, and has none of its earlier messages.
   */
  private ask(origin: string): void {
    const { kept, monotonic } = this.deps;
    if (this.asked.has(origin)) return;
    const { latest } = kept.streams.get(origin)!;
    const numberAt = ([, { numbers }]: [Peer, Holdings]) => numbers.get(origin) ?? -1;
    const holders = [...this.holdings].filter((one) => one[0].link === one[1].link && one[0].state === 'alive');
    const [holder] = holders.filter((one) => numberAt(one) > latest).sort((a, b) => numberAt(a) - numberAt(b));
    if (holder === undefined || !this.sendAsk(holder[1].link, origin, latest)) return;
    this.asked.set(origin, { link: holder[1].link, at: monotonic() });
  }

  private sendAsk(link: Link, origin: string, beyond: number | null): boolean {
    this.deps.wake();
    return sendMessage(link, ASK_MESSAGES, { origin, beyond });
  }

  private onAsked(peer: Peer, origin: string, beyond: number | null): void {
    const { link, wanted } = this.holdingsOf(peer);
    wanted.delete(origin);
    if (beyond === null || !this.deps.kept.streams.has(origin)) return;
    wanted.add(origin);
    this.sendBeyond(link, origin, beyond);
    this.sendOld(link, origin, 0, null);
  }

  private sendBeyond(link: Link, origin: string, number: number): void {
    const { kept, monotonic } = this.deps;
    const now = monotonic();
    this.expire(now);
    for (const batch of kept.beyond(origin, number)) this.sendOld(link, origin, now - batch.at, kept.frameOf(batch));
  }

  private sendOld(link: Link, origin: string, ageMs: number, batch: Buffer | null): void {
    const { owed, latest } = this.deps.kept.streams.get(origin)!;
    const part = batch === null ? { latest } : { ageMs: Math.floor(ageMs), batch };
    sendMessage(link, OLD_MESSAGES, { origin, owed, part });
    this.deps.wake();
  }

  private onOldMessages(peer: Peer, { origin, owed, part }: Output<typeof OLD_MESSAGES.payload>): void {
    const { kept, monotonic, onGap } = this.deps;
    const [stream, asked] = [kept.streams.get(origin), this.asked.get(origin)];
    if (stream === undefined) return;
    if (asked !== undefined) asked.at = monotonic();
    if (owed > Math.max(stream.latest, stream.owed)) {
      kept.lose(origin, owed, true);
      onGap();
    }
    if ('batch' in part) {
      this.take(origin, part.ageMs, part.batch, 0, part.batch.length);
      return;
    }
    stream.latest = Math.max(stream.latest, part.latest);
    this.sendAsk(peer.link!, origin, null);
    this.asked.delete(origin);
    this.releaseWaiting();
    this.ask(origin);
  }

  private releaseWaiting(): void {
    for (const [peer, { waiting }] of this.holdings) {
      const latest = this.deps.kept.streams.get(peer.id)?.latest ?? 0;
      while (waiting.length > 0 && waiting[0].number <= latest) waiting.shift()!.then();
    }
  }

  /** Drops the messages that are too old. */
  expire(now: number): void {
    this.seal();
    const owedUpTo = Math.max(this.copiedUpTo, this.confirmedUpTo);
    this.deps.kept.expire(now, ({ origin, previous }) => origin !== this.deps.self || previous < owedUpTo);
  }

  /** Tells the peers what is new here, and asks for what does not arrive by itself. Called every few ms in a cluster. */
  sweep(now: number): void {
    if (now - this.roundAt < TELL_MS) return;
    this.roundAt = now;
    const { kept, cluster, self } = this.deps;
    for (const [peer, { link }] of this.holdings) if (peer.link !== link) this.holdings.delete(peer);
    const links = [...this.holdings.values()];
    for (const [origin, { link, at }] of this.asked)
      if (now - at > ASK_MS || !links.some((one) => one.link === link)) this.asked.delete(origin);
    const stalled = new Map<string, number>();
    for (const [origin, { latest }] of kept.streams) {
      if (origin === self) continue;
      if (!cluster!.ring.isMember(origin) && !cluster!.peers.byId.get(origin)?.link) kept.streams.delete(origin);
      else if (links.some(({ numbers }) => (numbers.get(origin) ?? 0) > latest)) stalled.set(origin, latest);
      if (stalled.has(origin) && this.stalled.get(origin) === latest) this.ask(origin);
    }
    this.stalled = stalled;
    this.releaseWaiting();
    this.reviewPassingOn();
    this.seal();
    const numbers = this.numbers();
    const changed = [...numbers].filter(([origin, number]) => this.told.get(origin) !== number);
    this.told = numbers;
    if (changed.length === 0) return;
    void this.held!.tell(changed);
    this.deps.wake();
  }
}
