/**
 * Signals from an operator, a service manager or a container. The handlers are set at once when the process starts:
 * process 1 of a container does not get signals that it has no handler for.
 */
export type Signal = 'SIGTERM' | 'SIGINT' | 'SIGHUP';

const SIGNALS: readonly Signal[] = ['SIGTERM', 'SIGINT', 'SIGHUP'];

export class Signals {
  /** Signals that came before `follow` was called. */
  private readonly early: Signal[] = [];
  private act: (signal: Signal) => void = (signal) => this.early.push(signal);

  constructor() {
    for (const signal of SIGNALS) process.on(signal, () => this.act(signal));
  }

  follow(act: (signal: Signal) => void): void {
    this.act = act;
    for (const signal of this.early.splice(0)) act(signal);
  }
}
