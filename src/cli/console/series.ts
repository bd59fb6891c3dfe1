/** The last minutes of each node in numbers, for the charts. */
import type { NodeStatus } from '../cluster/status-model.ts';

/** How far back the charts go, in ms. */
const KEPT_MS = 15 * 60_000;

/** Commands by which a node is looked at; they are not drawn. The one that is asked for the ring gets one more. */
const OWN_COMMANDS = 3;
/** A node's latencies are those of so many ms. */
const LATENCY_MS = 60_000;

/** What is drawn, in the order in which a sample has it. */
export const MEASURES = ['commands', 'p50', 'p99', 'memory', 'keys', 'traffic', 'hints', 'background'] as const;

export interface Sample {
  /** Ms since 1970. */
  at: number;
  /** Keys of the whole cluster, copies not counted. */
  keys: number;
  /**
   * By node, one number for each measure; null for a latency that nobody has felt. A node that did not answer is not
   * there.
   */
  nodes: Record<string, (number | null)[]>;
}

/** Counters whose growth a second is drawn. */
interface Counters {
  commands: number;
  traffic: number;
  background: number;
  at: number;
  /** A restarted node counts anew. */
  run: string;
}

export class Series {
  private samples: Sample[] = [];
  private readonly last = new Map<string, Counters>();
  /** When a client has asked a node last. */
  private readonly busyAt = new Map<string, number>();

  /**
   * @param entry id of the node that was asked for the ring
   * @param n copies of each key
   */
  add(
    now: number,
    nodes: readonly NodeStatus[],
    info: ReadonlyMap<string, Record<string, string>>,
    entry: string,
    n: number,
  ): void {
    const sample: Sample = { at: now, keys: keysOf(nodes, n), nodes: {} };
    for (const node of nodes) {
      const about = info.get(node.id);
      if (!node.up || about === undefined) this.last.delete(node.id);
      else sample.nodes[node.id] = this.measure(now, node, about, OWN_COMMANDS + (node.id === entry ? 1 : 0));
    }
    this.samples.push(sample);
    const first = this.samples.findIndex((s) => s.at >= now - KEPT_MS);
    if (first > 0) this.samples = this.samples.slice(first);
  }

  private measure(now: number, node: NodeStatus, info: Record<string, string>, own: number): (number | null)[] {
    const num = (name: string) => Number(info[name] ?? 0);
    const counters: Counters = {
      commands: num('total_commands_processed') - own,
      traffic: num('bus_bytes_in') + num('bus_bytes_out'),
      background: num('states_sent'),
      at: now,
      run: info['run_id'] ?? '',
    };
    const before = this.last.get(node.id);
    this.last.set(node.id, { ...counters, commands: counters.commands + own });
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
    ].map((x) => (x === null ? null : Math.round(x * 1000) / 1000));
  }

  /** Keys of the cluster now. */
  get keys(): number {
    return this.samples.at(-1)?.keys ?? 0;
  }

  /** What has come since `after`, in ms since 1970. */
  since(after: number): Sample[] {
    return this.samples.filter((s) => s.at > after);
  }
}

/** Each key is counted once: nodes that answer hold a known share of all copies. */
export function keysOf(nodes: readonly NodeStatus[], n: number): number {
  const up = nodes.filter((x) => x.up && x.member);
  const share = up.reduce((sum, x) => sum + x.share, 0);
  const copies = Math.min(n, nodes.filter((x) => x.member).length);
  return share === 0 ? 0 : Math.round(up.reduce((sum, x) => sum + x.keys, 0) / (copies * share));
}
