/**
 * Carries `CLIENT TRACKING` over to a new upstream connection. Invalidations may be lost with an upstream connection,
 * so the program is told that all of its cache is invalid: at the loss, and again when the tracking has resumed.
 *
 * The id in a `REDIRECT` holds only for one upstream connection. It therefore stands for the circuit that was told it,
 * the *receiver*, and a tracking circuit follows its receiver to the same node.
 */
import type { Host } from '../health/host.ts';
import { bytesOf, encode, type Words } from '../wire/values.ts';
import type { Output } from './output.ts';
import { step } from './restore.ts';
import { bytesOfLine, INVALIDATIONS, type Settings } from './settings.ts';
import type { Step, UpstreamConnection } from './upstream-connection.ts';

/** The server's own words for a flush, in RESP3 and for a subscriber in RESP2. */
const ALL_INVALID = bytesOf('>2\r\n$10\r\ninvalidate\r\n_\r\n');
const ALL_INVALID_MESSAGE = bytesOf(`*3\r\n$7\r\nmessage\r\n$20\r\n${INVALIDATIONS}\r\n*-1\r\n`);
const NO_RECEIVER =
  'ABORTED tracking has ended, because its REDIRECT names no connection of this process; turn it on again';

/** What the tracking needs of its circuit. */
export interface Tracked {
  readonly upstream: UpstreamConnection | null;
  readonly isClosed: boolean;
  readonly settings: Settings;
  readonly output: Output;
  /** Makes the circuit go on soon. */
  wake(): void;
  onInvalidate(): void;
  onGap(error: Error): void;
}

function redirectAt(words: Words): number {
  for (let at = 3; at < words.length; at++) {
    const option = words[at].toLowerCase();
    if (option === 'redirect') return at + 1;
    if (option === 'prefix') at++;
  }
  return -1;
}

export class Tracking {
  /** True if the present upstream connection has yet to get the tracking. */
  isDue = false;
  /** The memory of `lines`, in bytes. */
  bytes = 0;
  /** The `CLIENT CACHING` that has its reply, while the command that it applies to has not. */
  caching: Words | null = null;
  /** The ids that `HELLO` and `CLIENT ID` have last told the program. */
  private readonly toldIds = new Map<string, number>();
  /** The distinct commands that have turned the tracking on, by their text. Each may add prefixes. */
  private lines = new Map<string, Words>();
  private receiver: Tracking | null = null;
  /** The circuits whose receiver this one is. */
  private readonly senders = new Set<Tracking>();
  private readonly circuit: Tracked;
  private readonly told: Set<Tracking>;

  /** @param told all circuits to this cluster that have been told an id */
  constructor(circuit: Tracked, told: Set<Tracking>) {
    this.circuit = circuit;
    this.told = told;
  }

  get isOn(): boolean {
    return this.lines.size > 0;
  }

  /** True if another circuit has its invalidations sent to this one. */
  get isReceiver(): boolean {
    return this.senders.size > 0;
  }

  get hasToldId(): boolean {
    return this.toldIds.size > 0;
  }

  /** The host of the receiver's upstream connection, or undefined. */
  get receiverHost(): Host | undefined {
    return this.receiver?.circuit.upstream?.host;
  }

  noteId(command: string, id: number, upstream: UpstreamConnection | null): void {
    if (upstream !== null) upstream.id = id;
    this.toldIds.set(command, id);
    this.told.add(this);
  }

  /** Notes a `CLIENT TRACKING` that a node has accepted. Null turns the tracking off. */
  note(words: Words | null): void {
    const isOn = words?.[2].toLowerCase() === 'on';
    if (!isOn) this.bytes = 0;
    else if (!this.lines.has(words.join(' '))) this.bytes += 2 * bytesOfLine(words);
    if (isOn) this.lines.set(words.join(' '), words);
    else this.lines.clear();
    this.receiver?.senders.delete(this);
    this.receiver = isOn ? this.receiverIn(words) : null;
    this.receiver?.senders.add(this);
  }

  private receiverIn(words: Words): Tracking | null {
    const at = redirectAt(words);
    if (at < 0) return null;
    const id = Number(words[at]);
    const all = [...this.told].filter(({ toldIds }) => [...toldIds.values()].includes(id));
    return all.length === 1 ? all[0] : null;
  }

  /** Returns a `CLIENT TRACKING` with the id that its receiver has now. */
  translate(words: Words, receiver = this.receiverIn(words)): Buffer {
    const [upstream, at] = [receiver?.circuit.upstream, redirectAt(words)];
    const isHere = at >= 0 && upstream && upstream.host === this.circuit.upstream?.host && upstream.id !== null;
    return encode(isHere ? words.with(at, String(upstream.id)) : words);
  }

  onLoss(): void {
    for (const tracking of [this, ...this.senders]) {
      if (!tracking.isOn) continue;
      tracking.isDue = true;
      tracking.invalidateCache();
    }
    // The circuit may receive the invalidations of a connection that this process does not know.
    if (this.senders.size === 0 && this.circuit.settings.protocol === 2) this.invalidate();
  }

  /** Lets the circuits go on that have waited for this one to open or close. */
  wakeSenders(): void {
    for (const { circuit } of this.senders) circuit.wake();
  }

  onClose(): void {
    this.told.delete(this);
    this.receiver?.senders.delete(this);
    this.wakeSenders();
  }

  /** Takes over the tracking of a circuit that has closed. Its receiver is unknown. */
  adopt(old: Tracking): void {
    this.lines = old.lines;
    this.isDue = this.isOn;
  }

  private invalidateCache(): void {
    (this.receiver ?? this).invalidate();
    this.circuit.onInvalidate();
  }

  private invalidate(): void {
    const { settings, output } = this.circuit;
    if (settings.protocol === 3) output.inject(ALL_INVALID);
    else if (settings.subscriptions.subscribe.has(INVALIDATIONS)) output.inject(ALL_INVALID_MESSAGE);
    this.circuit.wake();
  }

  /** True if the upstream connection can get the tracking, as soon as no request awaits its reply. */
  get mayResume(): boolean {
    const { upstream, settings } = this.circuit;
    const other = this.receiver?.circuit;
    const isReceiverReady =
      !other || other.isClosed || (other.upstream?.phase === 'open' && other.upstream.host === upstream?.host);
    return upstream?.phase === 'open' && settings.transaction === null && isReceiverReady;
  }

  resume(upstream: UpstreamConnection): void {
    const { receiver, circuit } = this;
    this.isDue = false;
    const lines = [...this.lines.values()];
    if (lines.length === 0) return;
    if (redirectAt(lines.at(-1)!) >= 0 && (receiver === null || receiver.circuit.isClosed)) {
      this.note(null);
      circuit.onGap(new Error(NO_RECEIVER));
      return;
    }
    const steps: Step[] = [step(['CLIENT', 'TRACKING', 'OFF'])];
    for (const words of lines) steps.push({ bytes: this.translate(words, receiver) });
    if (this.caching !== null) steps.push(step(this.caching));
    upstream.phase = 'restoring';
    upstream.ask(steps, () => {
      upstream.phase = 'open';
      upstream.isCaching = this.caching !== null;
      this.invalidateCache();
    });
  }
}
