/** The public types of `start` and `startCluster`. The build copies them into `index.d.ts`, so they import nothing. */

/** `true` and `false` are `yes` and `no`; a list is for directives that take several words. */
export type DirectiveValue = string | number | boolean | readonly (string | number)[];

/**
 * The directives of `gramme.conf`, under their names. A few are declared here; all others are accepted as well, and
 * `conf/gramme.conf` explains them.
 */
export interface Directives {
  /** TCP port. Without it, or with 0, any free one. */
  port?: number;
  /** `sqlite` keeps the data in files, and is the default if `dir` is given. Otherwise the default is `memory`. */
  engine?: 'memory' | 'sqlite';
  /** Directory in which the server keeps its data. */
  dir?: string;
  /** Password that clients must give. */
  requirepass?: string;
  databases?: number;
  /** Without this and `logfile` nothing is logged. */
  loglevel?: 'debug' | 'verbose' | 'notice' | 'warning';
  /** File for the log; standard output by default. */
  logfile?: string;
  [directive: string]: DirectiveValue | undefined;
}

/** A server in this process. */
export interface RunningServer {
  readonly host: string;
  readonly port: number;
  /** For clients: `redis://127.0.0.1:40123`, with the password if there is one. */
  readonly url: string;
  /** Ends the server and its clients' connections, and leaves nothing behind; data that was only in memory is gone. */
  stop(): Promise<void>;
}

/** One node of a cluster in this process. */
export interface RunningNode {
  readonly host: string;
  /** It stays the same when the node is restarted. */
  readonly port: number;
  readonly url: string;
  readonly state: 'up' | 'paused' | 'down';
  /** The name of its site; '' without sites. */
  readonly site: string;
}

/** How many nodes `startCluster` starts: 16 at most, in all sites together. */
export interface ClusterShape {
  /** Nodes in each site; 3 by default. */
  nodes?: number;
  /** Linked sites, each a cluster of its own: their names, or how many. Then they are called `a`, `b` and so on. */
  sites?: number | readonly string[];
}

/** A cluster in this process. Nodes are named by their index in `nodes`, where one site follows the other. */
export interface RunningCluster {
  readonly nodes: readonly RunningNode[];
  /**
   * Creates a network partition between the given sides, as in `cut([0], [1, 2])`. Clients still reach all nodes. A
   * node that is on no side reaches all others. Network partitions accumulate until `heal`.
   */
  cut(...sides: readonly (readonly number[])[]): void;
  /** Creates a network partition between this site and all others, until `heal`. */
  cutSite(name: string): void;
  /** Ends all network partitions. */
  heal(): void;
  /** From now on a round trip between sites takes this long: up to 1,000 ms, and 0 for no delay. */
  slowSites(rttMs: number): void;
  /** Pauses a node, as SIGSTOP does: it accepts connections and answers nothing. */
  pause(node: number): void;
  /** Continues a paused node. */
  resume(node: number): void;
  /** Ends a node at once, as SIGKILL does. What it had written to its disk, here in memory, is kept for `restart`. */
  kill(node: number): void;
  /** Starts a node with the data it had, and kills it first if it runs. Resolves when it serves again. */
  restart(node: number): Promise<void>;
  /**
   * Resolves when every running node knows which others it reaches, and nodes that reach each other hold the same data.
   * Two sites must hold the same data if no network partition runs between or through them. Rejects if that takes
   * longer than `timeoutMs` (30,000).
   */
  settled(timeoutMs?: number): Promise<void>;
  /** Ends all nodes, and leaves nothing behind. */
  stop(): Promise<void>;
}
