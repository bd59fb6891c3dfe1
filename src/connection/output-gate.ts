/**
 * An *output gate* holds back the output of connections until something has happened at other nodes or on the disk.
 * The commands of these connections keep running, and their output stays in order (`server/execution/reply-queues`).
 *
 * A gate starts closed and opens once. Whoever makes a gate must open it within a time limit.
 */
export class OutputGate {
  readonly awaits: 'replicas' | 'journal';
  private waiters: (() => void)[] | null = [];

  constructor(awaits: OutputGate['awaits'] = 'replicas') {
    this.awaits = awaits;
  }

  get isOpen(): boolean {
    return this.waiters === null;
  }

  /** Calls `then` when the gate opens, or at once if it is open. */
  whenOpen(then: () => void): void {
    if (this.waiters === null) then();
    else this.waiters.push(then);
  }

  open(): void {
    const { waiters } = this;
    this.waiters = null;
    for (const then of waiters ?? []) then();
  }
}
