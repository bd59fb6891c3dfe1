/**
 * Clients that send one command at a time, as most programs do, with measurements for each period. A client that is
 * waiting when a period ends counts with its wait so far.
 */
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { percentile } from './paced.ts';

const KEYS = 100_000;
const VALUE = 'x'.repeat(100);

export interface Stretch {
  perSecond: number;
  p99: number;
  /** The longest wait, in ms. */
  worst: number;
  errors: number;
}

export class Crowd {
  private readonly clients: Pipeline[] = [];
  private readonly asked: number[] = [];
  private times: number[] = [];
  private errors = 0;
  private began = performance.now();
  private ended = false;

  static async start(ports: readonly number[], clients: number): Promise<Crowd> {
    const crowd = new Crowd();
    for (let i = 0; i < clients; i++) crowd.clients.push(await Pipeline.connect(ports[i % ports.length]));
    crowd.clients.forEach((_, i) => void crowd.next(i));
    return crowd;
  }

  private next(i: number): void {
    if (this.ended) return;
    const key = `key:${Math.floor(Math.random() * KEYS)}`;
    const at = performance.now();
    this.asked[i] = at;
    const draw = Math.random();
    const command = draw < 0.4 ? ['SET', key, VALUE] : draw < 0.5 ? ['INCR', `count:${i}`] : ['GET', key];
    this.clients[i].send(command, (reply) => {
      if (reply === null) {
        this.errors++;
        return;
      }
      this.times.push(performance.now() - at);
      if (reply[0] === '-') this.errors++;
      this.next(i);
    });
  }

  /** Measurements since the last call. */
  stretch(): Stretch {
    const now = performance.now();
    const times = Float64Array.from(this.times).sort();
    const waiting = Math.max(...this.asked.map((at) => now - at));
    const { errors, began } = this;
    const perSecond = times.length / ((now - began) / 1000);
    this.times = [];
    this.errors = 0;
    this.began = now;
    return { perSecond, p99: percentile(times, 0.99), worst: Math.max(waiting, times.at(-1) ?? 0), errors };
  }

  end(): void {
    this.ended = true;
    for (const client of this.clients) client.close();
  }
}
