/** What a server can learn about the process and the machine that it runs on (for INFO, MEMORY and limits). */
export interface Host {
  readonly pid: number;
  readonly os: string;
  readonly arch: string;
  readonly runtime: string;
  /** Returns the resident set size in bytes. */
  residentBytes(): number;
  /** Returns the bytes of the JavaScript heap that are in use. */
  heapUsedBytes(): number;
  /** Returns the bytes of all buffers, which lie outside of the heap. */
  bufferBytes(): number;
  heapLimitBytes(): number;
  totalMemoryBytes(): number;
  /** Returns the share of the machine's CPU time that was recently idle, or 1 if that is unknown. */
  idleShare(): number;
  /** Returns the CPU time that the process or its main thread has used, in seconds. */
  cpu(of: 'process' | 'main thread'): { user: number; system: number };
  /** Returns for how many ms the main thread has run, or has waited for a core or for an I/O thread. */
  busyMs(): number;
  /** Returns the machine's IP addresses, except loopback and link-local ones. */
  addresses(): string[];
  readonly executable: string;
  /** The shell command that starts this server again, without secrets. Absent in an embedded server. */
  readonly startCommand?: string;
}

/** The garbage collector of a process that the server has to itself. */
export interface Heap {
  /**
   * Returns the bytes that the collector manages, live or dead. `heldBytes` has the heap with its free room, and the
   * buffers outside of the heap. `objectBytes` has only the objects on the heap.
   */
  sizes(): { heldBytes: number; objectBytes: number };
  /** Returns the part of `heldBytes` that belongs to the young generation. */
  youngBytes(): number;
  /** Returns how long the main thread has worked, as opposed to waited, in ms. */
  workedMs(): number;
  /** Starts a collection that runs beside the commands, and returns the free memory to the system. */
  startShrinking(): void;
  /** Collects all garbage, and blocks the thread meanwhile. */
  collectNow(): void;
}
