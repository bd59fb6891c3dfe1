/**
 * Records everything that happens in a run, as lines with their time. It can print the lines, and it can keep a digest
 * of them: two runs with the same digest were the same run. A trace that does neither costs almost nothing.
 */
import { createHash, type Hash } from 'node:crypto';
import type { Clock } from '../../ports/clock.ts';

/** Characters gathered before they go into the hash. */
const CHUNK_CHARS = 64 * 1024;

export class Trace {
  private readonly hash: Hash | null;
  private readonly clock: Clock;
  private readonly print: ((line: string) => void) | null;
  private text = '';

  constructor(clock: Clock, print: ((line: string) => void) | null, hasDigest: boolean) {
    this.clock = clock;
    this.print = print;
    this.hash = hasDigest ? createHash('sha256') : null;
  }

  /** Says whether the lines go anywhere. If not, a caller need not make a line that is costly. */
  get isOn(): boolean {
    return this.print !== null || this.hash !== null;
  }

  note(line: string): void {
    if (!this.isOn) return;
    const whole = `${this.clock.monotonic().toFixed(3)} ${line}`;
    this.print?.(whole);
    if (this.hash === null) return;
    this.text += `${whole}\n`;
    if (this.text.length > CHUNK_CHARS) this.flush(this.hash);
  }

  /** Notes a message of the network by its length and checksum. */
  noteDelivery(from: string, to: string, bytes: Buffer): void {
    this.note(`${from} > ${to} ${bytes.length} ${sumOf(bytes).toString(16)}`);
  }

  private flush(hash: Hash): void {
    hash.update(this.text, 'utf8');
    this.text = '';
  }

  /** Returns sixteen hex digits over everything noted so far, or null if the trace keeps no digest. */
  digest(): string | null {
    if (this.hash === null) return null;
    this.flush(this.hash);
    return this.hash.copy().digest('hex').slice(0, 16);
  }
}

function sumOf(bytes: Buffer): number {
  let h = 0x811c9dc5;
  for (let i = 0; i < bytes.length; i++) h = Math.imul(h ^ bytes[i], 0x01000193);
  return h >>> 0;
}
