/**
 * Records every write of a load, with its value and the time of its acknowledgement. After a crash it knows which
 * writes must be there, which may be, and which values must never appear.
 */
import assert from 'node:assert/strict';
import { Pipeline, sendAll } from '../harness/pipeline.ts';
import { parseReply, textOf } from '../harness/reply.ts';
import { eventually, sleep } from '../harness/waiting.ts';

const SIBLINGS_PER_KEY = 20;
const DEPTH = 40;
const CONNECTIONS = 4;
/** `begin` waits for this many new keys. */
const FIRST_KEYS = 200;

/** The value of a key that is written once: it can be recognised, and its length varies. */
export function contentOf(key: string): string {
  const n = Number(/\d+$/.exec(key)?.[0] ?? 0);
  return `<${key}>${'.'.repeat((n * 7) % 150)}`;
}

interface Range {
  /** The smallest and the largest count that may be found. */
  least: number;
  most: number;
}

export class Ledger {
  /** Keys that are written once, with the times of their acknowledgements (Infinity for none). */
  readonly keys = new Map<string, number>();
  /** Times of acknowledgements since the last check, for each counter. */
  private readonly counters = new Map<string, { known: Range; acks: number[]; sent: number }>();
  /** Keys that are overwritten with 1, 2, 3 ...: the time of the acknowledgement of each number. */
  private readonly rising = new Map<string, { known: Range; acks: number[]; sent: number }>();
  /** Values of siblings, with the times of their acknowledgements. */
  private readonly siblings = new Map<string, Map<string, number>>();
  private serial = 0;

  get acknowledged(): number {
    return [...this.keys.values()].filter((at) => at < Infinity).length;
  }

  /**
   * Starts writing on several connections, and resolves when some writes have been acknowledged. The result ends the
   * load.
   * @param restMs see `load`
   */
  async begin(port: number, restMs = 0): Promise<() => Promise<unknown>> {
    const wanted = this.acknowledged + FIRST_KEYS;
    let isRunning = true;
    const loads = Promise.all(
      Array.from({ length: CONNECTIONS }, (_, i) => this.load(port, String(i), () => isRunning, restMs)),
    );
    await Promise.race([
      loads,
      eventually(() => assert.ok(this.acknowledged >= wanted, 'too few writes were acknowledged')),
    ]);
    return () => {
      isRunning = false;
      return loads;
    };
  }

  /**
   * Writes on one connection until it breaks or `running` returns false, with a pause of `restMs` after every few
   * writes. An error reply stops the test.
   */
  private async load(port: number, name: string, running: () => boolean, restMs = 0): Promise<void> {
    const client = await Pipeline.connect(port);
    const tally = (map: typeof this.counters, key: string) => {
      let t = map.get(key);
      if (t === undefined) map.set(key, (t = { known: { least: 0, most: 0 }, acks: [], sent: 0 }));
      return t;
    };
    const counter = tally(this.counters, `counter:${name}`);
    const rising = tally(this.rising, `rising:${name}`);
    while (running() && !client.closed) {
      await client.room(DEPTH);
      const n = this.serial++;
      if (restMs > 0 && n % DEPTH === 0) await sleep(restMs);
      if (n % 10 === 3) {
        counter.sent++;
        client.send(['INCR', `counter:${name}`], (reply) => {
          if (reply === null) return;
          assert.equal(reply[0], ':', reply);
          counter.acks.push(performance.now());
        });
      } else if (n % 10 === 6) {
        const value = rising.known.most + ++rising.sent;
        client.send(['SET', `rising:${name}`, String(value)], (reply) => {
          if (reply === null) return;
          assert.equal(reply, '+OK\r\n');
          rising.acks[value - rising.known.most - 1] = performance.now();
        });
      } else if (n % 10 === 9) {
        const key = `siblings:${Math.floor(n / 10 / SIBLINGS_PER_KEY)}`;
        const value = `sibling ${n}`;
        let known = this.siblings.get(key);
        if (known === undefined) this.siblings.set(key, (known = new Map()));
        known.set(value, Infinity);
        client.send(['DSET', key, value], (reply) => {
          if (reply === null) return;
          assert.equal(reply[0], '$', reply);
          known.set(value, performance.now());
        });
      } else {
        const key = `key:${name}:${n}`;
        this.keys.set(key, Infinity);
        client.send(['SET', key, contentOf(key)], (reply) => {
          if (reply === null) return;
          assert.equal(reply, '+OK\r\n');
          this.keys.set(key, performance.now());
        });
      }
    }
    await client.drained();
    client.close();
  }

  /**
   * Compares a restarted server with the ledger: all writes that were acknowledged must be there. Writes
   * that are found count as acknowledged from then on, as they have been read.
   */
  async check(port: number, died: number): Promise<void> {
    const client = await Pipeline.connect(port);
    const missing: string[] = [];
    const lost = (what: string, acknowledged: number) => {
      if (acknowledged === Infinity) return;
      missing.push(`${what}, acknowledged ${(died - acknowledged).toFixed(1)} ms before`);
    };
    await sendAll(
      port,
      [...this.keys],
      ([key]) => ['GET', key],
      ([key, acknowledged], value) => {
        if (value === null) {
          lost(key, acknowledged);
          this.keys.delete(key);
          return;
        }
        assert.equal(value, contentOf(key), `a wrong value of ${key}`);
        this.keys.set(key, Math.min(acknowledged, died));
      },
    );
    for (const [key, t] of this.counters) {
      const found = Number((await client.call('GET', key)).split('\r\n')[1] ?? 0) || 0;
      this.settle(key, t, found, t.acks, lost);
    }
    for (const [key, t] of this.rising) {
      const found = Number((await client.call('GET', key)).split('\r\n')[1] ?? 0) || 0;
      this.settle(key, t, found, t.acks, lost);
    }
    await sendAll(
      port,
      [...this.siblings],
      ([key]) => ['DGET', key],
      ([key, known], reply) => {
        const parsed = parseReply(reply!);
        assert.ok('items' in parsed && parsed.items?.length === 2, reply!);
        const list = parsed.items[1];
        const found = new Set('items' in list ? (list.items ?? []).map(textOf) : []);
        for (const value of found) assert.ok(known.has(value), `${key} shows ${value}, which was never written`);
        for (const [value, acknowledged] of known) {
          if (found.has(value)) known.set(value, Math.min(acknowledged, died));
          else {
            lost(`${key} ${value}`, acknowledged);
            known.delete(value);
          }
        }
      },
    );
    client.close();
    assert.equal(
      missing.length,
      0,
      `${missing.length} acknowledged writes are gone:\n${missing.slice(0, 10).join('\n')}`,
    );
  }

  private settle(
    key: string,
    t: { known: Range; acks: number[]; sent: number },
    found: number,
    acks: number[],
    lost: (what: string, acknowledged: number) => void,
  ): void {
    assert.ok(found <= t.known.most + t.sent, `${key} is ${found}, more than was ever sent`);
    if (found < t.known.least) lost(`${key} ${found} of ${t.known.least}`, -Infinity);
    for (let i = Math.max(0, found - t.known.least); i < acks.length; i++) {
      if (acks[i] !== undefined) lost(`${key} ${t.known.least + i + 1} (is ${found})`, acks[i]);
    }
    t.known = { least: found, most: found };
    t.acks = [];
    t.sent = 0;
  }
}
