/** Runs asynchronous work one piece after another, in the order of the calls. It is a mutex for promises. */

const ignore = () => {};

export class Turns {
  /** Resolves when all work so far has ended, whether or not it has failed. */
  last: Promise<void> = Promise.resolve();

  /** Starts `work` when all earlier work has ended. A failure reaches only this caller. */
  run<T>(work: () => Promise<T>): Promise<T> {
    const done = this.last.then(work);
    this.last = done.then(ignore, ignore);
    return done;
  }
}
