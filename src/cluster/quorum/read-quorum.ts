/**
 * The quorum read of one key, as a pure state machine (Dynamo paper, sections 4.5 and 5; modelled on Riak's get_core).
 * It takes responses and returns actions: which node to query, when the read can be answered, and which replicas need
 * read repair. `cluster/replication/read-coordinator` does the sending, waiting and merging.
 *
 * The preference list names every member. Its first N nodes are the home replicas, and the others are fallbacks. The
 * read prefers healthy home replicas and turns to fallbacks if these are too few (sloppy quorum). In a cluster with
 * fewer than N members, N and R shrink.
 *
 * Nodes are identified by their ids. The coordinator's own copy counts like that of any other node.
 */
import { assert } from '../../base/assert.ts';

/** The nodes that may take part in a read. */
export interface Replicas {
  /** The preference list: every member once, most preferred first. */
  readonly list: readonly string[];
  /** The number of home replicas at the front of `list`: N, or fewer in a small cluster. */
  readonly homes: number;
}

/** Returns true if this node considers the given node healthy (`cluster/bus/failure-detector`). */
export type Health = (node: string) => boolean;

export interface ReadOptions {
  readonly replicas: Replicas;
  readonly r: number;
  /** The number of replicas below which the read fails: the configured minimum, or R if the client has set R. */
  readonly min: number;
  /** The coordinator's id. `selfHolds` is true if it has a copy of the key, without which a fallback does not count. */
  readonly self: string;
  readonly selfHolds: boolean;
  readonly isHealthy: Health;
}

/** How a peer's copy differed from the coordinator's copy, into which it has just been merged. */
export interface Difference {
  /** True if the peer had writes that the coordinator lacked. The peers that responded earlier are then behind. */
  readonly hasNewerState: boolean;
  /** True if the peer lacks part of the merged state. */
  readonly isBehind: boolean;
}

export type ReadAction =
  /** Sends the node the key and the hash of the coordinator's context. */
  | { do: 'ask'; node: string }
  /** Completes the read. `homes` is the number of home replicas that responded, and `degraded` means fewer than R. */
  | { do: 'answer'; replicas: number; homes: number; degraded: boolean }
  | { do: 'fail'; replicas: number }
  /** Sends the node what it lacks of the merged state (read repair). */
  | { do: 'repair'; node: string };

interface Source {
  readonly isHome: boolean;
  state: 'asked' | 'settled' | 'failed';
  /** True if the node is late or was unhealthy from the start, so that another node is queried as well. */
  isDoubted: boolean;
  hasCopy: boolean;
  isBehind: boolean;
}

/**
 * The state of one quorum read. The coordinator's own copy is one of the R, and the other nodes compare their contexts
 * with it. A peer that differs sends what the coordinator lacks, which is merged before the response counts. Responses
 * that arrive after the read has been answered are still used for read repair.
 */
export class ReadQuorum {
  private readonly options: ReadOptions;
  private readonly sources = new Map<string, Source>();
  private readonly r: number;
  private readonly min: number;
  private outcome: 'open' | 'answered' | 'failed' = 'open';

  constructor(options: ReadOptions) {
    assert(options.r >= 1, 'a read needs at least one replica');
    this.options = options;
    this.r = Math.max(1, Math.min(Math.max(options.r, options.min), options.replicas.homes));
    this.min = Math.max(1, Math.min(options.min, this.r));
  }

  start(): ReadAction[] {
    const { self, selfHolds } = this.options;
    const home = this.isHome(self);
    this.sources.set(self, { isHome: home, state: 'settled', isDoubted: false, hasCopy: selfHolds, isBehind: false });
    return this.proceed();
  }

  /**
   * Records a node's response, and returns the next actions.
   * @param holds False if the node has no copy of the key.
   */
  onReply(node: string, holds: boolean, difference?: Difference): ReadAction[] {
    const s = this.sources.get(node);
    if (s === undefined || s.state === 'settled') return [];
    s.hasCopy = holds;
    s.state = 'settled';
    if (difference?.hasNewerState)
      for (const other of this.sources.values()) if (other.state === 'settled') other.isBehind = true;
    s.isBehind = difference?.isBehind ?? false;
    return this.proceed();
  }

  onFailure(node: string): ReadAction[] {
    const s = this.sources.get(node);
    if (s === undefined || s.state !== 'asked') return [];
    s.state = 'failed';
    return this.proceed();
  }

  /** Hedges the read because the node is slower than its 99th percentile: another node is queried as well. */
  hedge(node: string): ReadAction[] {
    const s = this.sources.get(node);
    if (s !== undefined) s.isDoubted = true;
    return this.proceed();
  }

  isHome(node: string): boolean {
    const { list, homes } = this.options.replicas;
    const at = list.indexOf(node);
    return at >= 0 && at < homes;
  }

  /**
   * Queries as many more nodes as the quorum may need: healthy home replicas first, then suspected ones and fallbacks.
   */
  private askMore(actions: ReadAction[]): void {
    const { list, homes } = this.options.replicas;
    const ask = (node: string, doubted: boolean) => {
      this.sources.set(node, {
        isHome: this.isHome(node),
        state: 'asked',
        isDoubted: doubted,
        hasCopy: false,
        isBehind: false,
      });
      actions.push({ do: 'ask', node });
    };
    const fresh = (node: string) => !this.sources.has(node);
    while (this.expectedReplies() < this.r || this.expectedReplicas() < this.min) {
      const healthy = list.slice(0, homes).find((x) => fresh(x) && this.options.isHealthy(x));
      if (healthy !== undefined) {
        ask(healthy, false);
        continue;
      }
      // Suspected home replicas are queried too, but the read does not rely on them and also queries a fallback.
      for (const node of list.slice(0, homes)) if (fresh(node)) ask(node, true);
      const fallback = list.slice(homes).find((x) => fresh(x) && this.options.isHealthy(x));
      if (fallback === undefined) return;
      ask(fallback, false);
    }
  }

  /** Returns the number of nodes that have responded or probably will. */
  private expectedReplies(): number {
    return this.countSources((s) => s.state === 'settled' || (isWaiting(s) && !s.isDoubted));
  }

  private expectedReplicas(): number {
    return this.countSources(
      (s) => this.isReplica(s) || (isWaiting(s) && !s.isDoubted && (s.isHome || this.min === 1)),
    );
  }

  /** Returns true if the node has responded and counts as a replica. With a minimum above 1, fallbacks never count. */
  private isReplica(s: Source): boolean {
    return s.state === 'settled' && (s.isHome || (s.hasCopy && this.min === 1));
  }

  private countSources(what: (s: Source) => boolean): number {
    let count = 0;
    for (const s of this.sources.values()) if (what(s)) count++;
    return count;
  }

  private proceed(): ReadAction[] {
    const actions: ReadAction[] = [];
    if (this.outcome === 'open') {
      const settled = this.countSources((s) => s.state === 'settled');
      const replicas = this.countSources((s) => this.isReplica(s));
      const homes = this.countSources((s) => s.state === 'settled' && s.isHome);
      if (settled >= this.r && replicas >= this.min) {
        this.outcome = 'answered';
        actions.push({ do: 'answer', replicas, homes, degraded: false });
      } else {
        this.askMore(actions);
        if (this.countSources(isWaiting) === 0) {
          const ok = replicas >= this.min;
          this.outcome = ok ? 'answered' : 'failed';
          actions.push(ok ? { do: 'answer', replicas, homes, degraded: true } : { do: 'fail', replicas });
        }
      }
    }
    if (this.outcome === 'answered') this.repair(actions);
    return actions;
  }

  /**
   * Adds a read repair for each home replica that is behind. Fallbacks hold only hinted writes, and are not repaired.
   */
  private repair(actions: ReadAction[]): void {
    for (const [node, s] of this.sources) {
      if (s.state !== 'settled' || !s.isBehind || !s.isHome || node === this.options.self) continue;
      s.isBehind = false;
      actions.push({ do: 'repair', node });
    }
  }
}

function isWaiting(s: Source): boolean {
  return s.state === 'asked';
}
