/**
 * A load with a fixed rate. Commands are sent when they are due, even if earlier ones have no reply yet, and their time
 * counts from that moment. So a stall counts for all commands that it delays.
 */
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';

const TICK_MS = 1;
const CONNECTIONS = 50;
const KEYS = 1_000_000;
const VALUE = 'x'.repeat(100);

export interface Paced {
  perSecond: number;
  p50: number;
  p99: number;
  p999: number;
  max: number;
  errors: number;
}

export function percentile(sorted: Float64Array, share: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0;
}

function setOrGet(i: number): string[] {
  const key = `key:${String(Math.floor(Math.random() * KEYS)).padStart(12, '0')}`;
  return i % 2 === 0 ? ['SET', key, VALUE] : ['GET', key];
}

/**
 * Sends commands to all servers in turn.
 * @param rate commands per second, for all servers together
 */
export async function paced(
  ports: readonly number[],
  rate: number,
  seconds: number,
  commandOf = setOrGet,
): Promise<Paced> {
  const clients = await Promise.all(
    Array.from({ length: CONNECTIONS }, (_, i) => Pipeline.connect(ports[i % ports.length])),
  );
  const total = Math.floor(rate * seconds);
  const times = new Float64Array(total);
  let sent = 0;
  let answered = 0;
  let errors = 0;
  const began = performance.now();
  await new Promise<void>((resolve) => {
    const timer = setInterval(() => {
      const due = Math.min(total, Math.floor(((performance.now() - began) * rate) / 1000));
      while (sent < due) {
        const i = sent++;
        // a late timer of this process is not the server's fault
        const dueAt = performance.now();
        clients[i % CONNECTIONS].send(commandOf(i), (reply) => {
          times[answered++] = performance.now() - dueAt;
          if (reply === null || reply[0] === '-') errors++;
        });
      }
      if (sent === total) {
        clearInterval(timer);
        resolve();
      }
    }, TICK_MS);
  });
  await Promise.all(clients.map((c) => c.drained()));
  const tookMs = performance.now() - began;
  for (const c of clients) c.close();
  const sorted = times.subarray(0, answered).sort();
  return {
    perSecond: answered / (tookMs / 1000),
    p50: percentile(sorted, 0.5),
    p99: percentile(sorted, 0.99),
    p999: percentile(sorted, 0.999),
    max: percentile(sorted, 1),
    errors,
  };
}
