/**
 * A scope is the lifetime of a server, a client or a directory. It is usually a test: the `t` that `node:test` passes
 * to a test is a scope. Everything that the harness starts is stopped when its scope ends, also after a failure.
 */
import { after } from 'node:test';

export interface Scope {
  after(cleanUp: () => unknown): void;
}

/** A scope that ends when `end` is called. It cleans up in reverse order, so clients close before their servers. */
export class ManualScope implements Scope {
  private readonly cleanUps: (() => unknown)[] = [];

  after(cleanUp: () => unknown): void {
    this.cleanUps.push(cleanUp);
  }

  /** Runs all clean-ups, even if one fails, and then throws the first error. */
  async end(): Promise<void> {
    const errors: unknown[] = [];
    while (this.cleanUps.length > 0) {
      try {
        await this.cleanUps.pop()!();
      } catch (error) {
        errors.push(error);
      }
    }
    if (errors.length > 0) throw errors[0];
  }
}

/** For benchmarks and other programs that stop their servers themselves. Any that are left are killed at exit. */
export const UNTIL_EXIT: Scope = { after() {} };

/** Returns a scope that ends after the last test of the file. Call it at the top of the file, or within `describe`. */
export function fileScope(): Scope {
  const scope = new ManualScope();
  after(() => scope.end());
  return scope;
}

/**
 * Shares something between the tests of a file. The first test that calls the result starts it, so a run without such a
 * test pays nothing. Call `shared` at the top of the file, or within `describe`.
 */
export function shared<T>(start: (scope: Scope) => Promise<T>): () => Promise<T> {
  const scope = fileScope();
  let started: Promise<T> | undefined;
  return () => (started ??= start(scope));
}

const stacks = new WeakMap<Scope, ManualScope>();

/** Like `scope.after`, but in reverse order. `node:test` runs its hooks in the order in which they were added. */
export function atEnd(scope: Scope, cleanUp: () => unknown): void {
  if (scope === UNTIL_EXIT) return;
  if (!stacks.has(scope)) {
    const stack = new ManualScope();
    stacks.set(scope, stack);
    scope.after(() => stack.end());
  }
  stacks.get(scope)!.after(cleanUp);
}
