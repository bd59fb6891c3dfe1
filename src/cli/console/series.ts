/** Keeps time series of each node's last few minutes, for the console's charts. */
import type { NodeStatus } from '../cluster/status-model.ts';

/** How far back the charts go, in ms. */
const KEPT_MS = 15 * 60_000;

/** A node's latencies are computed over a window of this many ms. */
const LATENCY_MS = 60_000;

/** The measures of the charts, in the order in which a sample holds them. */
export const MEASURES = ['commands', 'p50', 'p99', 'memory', 'keys', 'traffic', 'hints', 'background', 'disk'] as const;

export interface Sample {
  /** When the sample was taken, in ms since 1970. */
  at: number;
  /** The number of keys in the whole cluster, without counting copies. It is null if no member answers. */
  keys: number | null;
  /**
   * The value of each measure, by node id. The latencies are null for an idle node, and `disk` is null for a node
   * without a disk. A node that did not answer is absent.
   */
  nodes: Record<string, (number | null)[]>;
}

/** The counters whose growth per second is drawn. */
interface Counters {
  commands: number;
  traffic: number;
  background: number;
  at: number;
  /**
   * Identifies the node's run and its address. Rates start again when either changes, because the console's own work is
   * counted by address.
   */
  run: string;
}

export class Series {
  private samples: Sample[] = [];
  private readonly last = new Map<string, Counters>();
  /** When each node last served a client, by node id. */
  private readonly busyAt = new Map<string, number>();

  /**
   * Adds a sample, and drops those that are too old.
   * @param info each node's `INFO`, without the console's own commands
   * @param partitions the number of the ring's partitions
   */
  add(
    now: number,
    nodes: readonly NodeStatus[],
    info: ReadonlyMap<string, Record<string, string>>,
    partitions: number,
  ): void {
    const sample: Sample = { at: now, keys: keysOf(nodes, partitions), nodes: {} };
    for (const node of nodes) {
      const about = info.get(node.id);
      if (!node.up || about === undefined) this.last.delete(node.id);
      else sample.nodes[node.id] = this.measure(now, node, about);
    }
    this.samples.push(sample);
    const first = this.samples.findIndex((s) => s.at >= now - KEPT_MS);
    if (first > 0) this.samples = this.samples.slice(first);
  }

  private measure(now: number, node: NodeStatus, info: Record<string, string>): (number | null)[] {
    const num = (name: string) => Number(info[name] ?? 0);
    const counters: Counters = {
      commands: num('total_commands_processed'),
      traffic: num('bus_bytes_in') + num('bus_bytes_out'),
      background: num('states_sent'),
      at: now,
      run: `${info['run_id']} ${info['asked_at']}`,
    };
    const before = this.last.get(node.id);
    this.last.set(node.id, counters);
    const aSecond = (name: 'commands' | 'traffic' | 'background') => {
      if (before === undefined || before.run !== counters.run) return 0;
      return Math.max(0, ((counters[name] - before[name]) * 1000) / (now - before.at));
    };
    const commands = aSecond('commands');
    if (commands > 0) this.busyAt.set(node.id, now);
    const isBusy = now - (this.busyAt.get(node.id) ?? 0) < LATENCY_MS;
    const hints = Object.values(node.hints).reduce((a, b) => a + b, 0);
    return [
      commands,
      isBusy ? num('sla_p50_ms') : null,
      isBusy ? num('sla_p99_ms') : null,
      num('used_memory'),
      node.keys,
      aSecond('traffic'),
      hints,
      aSecond('background'),
      node.room?.freeBytes ?? null,
    ].map((x) => (x === null ? null : Math.round(x * 1000) / 1000));
  }

  /** The number of keys in the cluster, as of the latest sample. */
  get keys(): number | null {
    return this.samples.at(-1)?.keys ?? null;
  }

  /** Returns the commands a second that other clients than the console have sent to a node lately. */
  commandRateOf(id: string): number {
    return this.samples.at(-1)?.nodes[id]?.[MEASURES.indexOf('commands')] ?? 0;
  }

  /** Returns the samples that were taken after the given time, in ms since 1970. */
  since(after: number): Sample[] {
    return this.samples.filter((s) => s.at > after);
  }
}

/** Estimates the number of distinct keys from the nodes that answer, which hold a known share of all copies. */
function keysOf(nodes: readonly NodeStatus[], partitions: number): number | null {
  const up = nodes.filter((x) => x.up && x.member);
  const held = up.reduce((sum, x) => sum + x.replicas, 0);
  return held === 0 ? null : Math.round((up.reduce((sum, x) => sum + x.keys, 0) * partitions) / held);
}
