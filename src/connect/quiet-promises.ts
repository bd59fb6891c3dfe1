/**
 * Keeps a command that the program has not awaited from ending the process when a lost connection fails it.
 *
 * `GrammeRedis.sendCommand` covers the promise of a command. For a transaction and in an automatic pipeline, ioredis
 * gives the program another promise, which this file covers. All other errors stay unhandled rejections, as with plain
 * ioredis.
 */
import { Redis } from 'ioredis';
import { isOfFailure, withCode } from './errors.ts';

type Method = (this: unknown, ...args: unknown[]) => unknown;

/** Gives their `code` to the errors within the reply of a transaction, which fail no command of ioredis. */
function withCodes(results: unknown): unknown {
  if (Array.isArray(results)) for (const result of results) if (result?.[0] instanceof Error) withCode(result[0]);
  return results;
}

function quiet(method: Method, onResult?: (result: unknown) => unknown): Method {
  return function (...args) {
    const result = method.apply(this, args);
    if (!(result instanceof Promise) || typeof args.at(-1) === 'function') return result;
    const promise: Promise<unknown> = result.then(onResult, (error) => {
      if (isOfFailure(error?.code)) promise.catch(() => {});
      throw error;
    });
    return promise;
  };
}

/** Gives `target` a quiet version of each of these methods, which it may have inherited. */
export function quieten<T extends object>(target: T, names: readonly string[]): T {
  const methods = target as Record<string, Method>;
  for (const name of names)
    if (typeof methods[name] === 'function')
      methods[name] = quiet(methods[name], name === 'exec' ? withCodes : undefined);
  return target;
}

/** Returns a prototype on top of `base` in which the method of every command is quiet. */
export function withQuietCommands(base: object): object {
  const names = [...Redis.prototype.getBuiltinCommands(), 'call'].flatMap((name) => [name, `${name}Buffer`]);
  return quieten(Object.create(base), names);
}
