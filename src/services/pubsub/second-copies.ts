/**
 * Holds a publisher's reply until a second node has its messages, so that they outlive this node. The wait is limited, and
 * after it has run out, no reply waits until a peer has taken a message again.
 */
import { OutputGate } from '../../connection/output-gate.ts';

/** A session waits for this many ms. If this node is cut off, its client leaves meanwhile, and publishes elsewhere. */
export const SESSION_COPY_MS = 3000;

interface Wait {
  readonly gate: OutputGate;
  readonly at: number;
  readonly connections: Set<number>;
  /** The number of the last message that the gate waits for. */
  number: number;
  /** The connection that has published that message. */
  lastConnection: number | null;
}

export class SecondCopies {
  /** One wait for each tick, oldest first. */
  private readonly waits: Wait[] = [];
  private ofTick: Wait | null = null;
  /** True while no reply waits. */
  isAlone = false;
  private readonly limitMs: number;
  private readonly hold: (connection: number, gate: OutputGate) => void;
  private readonly now: () => number;

  /** @param now returns the time in ms on the listening clock, which does not count this node's own stalls */
  constructor(limitMs: number, hold: SecondCopies['hold'], now: () => number) {
    this.limitMs = limitMs;
    this.hold = hold;
    this.now = now;
  }

  /** Holds a connection's output until a peer has this node's messages up to a number. */
  expect(connection: number, number: number): void {
    if (this.isAlone) return;
    const wait = (this.ofTick ??= this.begin(number));
    wait.number = number;
    if (connection === wait.lastConnection) return;
    wait.lastConnection = connection;
    const { gate, connections } = wait;
    if (connections.size < connections.add(connection).size) this.hold(connection, gate);
  }

  private begin(number: number): Wait {
    const wait: Wait = { gate: new OutputGate(), at: this.now(), connections: new Set(), number, lastConnection: null };
    this.waits.push(wait);
    return wait;
  }

  onTickOver(): void {
    this.ofTick = null;
  }

  onCopied(number: number): void {
    this.isAlone = false;
    while (this.waits.length > 0 && this.waits[0].number <= number) this.openFirst();
  }

  sweep(): void {
    if (this.waits.length === 0 || this.now() - this.waits[0].at < this.limitMs) return;
    this.isAlone = true;
    while (this.waits.length > 0) this.openFirst();
  }

  private openFirst(): void {
    const wait = this.waits.shift()!;
    if (wait === this.ofTick) this.ofTick = null;
    wait.gate.open();
  }
}
