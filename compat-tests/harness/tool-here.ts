/**
 * Runs the tool within the test's process, one command at a time. Its own process (`tool.ts`) takes longer to
 * start than most commands take, and is for tests of signals, of the environment, and of commands that go on until ^C.
 */
import assert from 'node:assert/strict';
import { Writable } from 'node:stream';
import { mock } from 'node:test';
import { main } from '../../src/cli/main.ts';

export interface Outcome {
  code: number;
  /** The standard output. */
  out: string;
  /** The standard error. */
  err: string;
  /** Both, as a terminal shows them. */
  said: string;
}

const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

export async function runHere(...args: string[]): Promise<Outcome> {
  const texts = { out: '', err: '', said: '' };
  const into = (name: 'out' | 'err') => {
    const stream = new Writable({
      write(chunk, _, done) {
        texts[name] += chunk;
        texts.said += chunk;
        done();
      },
    });
    return () => stream;
  };
  // The test's reporter already holds the real streams, so its output is not captured.
  const getters = [mock.getter(process, 'stdout', into('out')), mock.getter(process, 'stderr', into('err'))];
  const listeners = SIGNALS.flatMap((signal) => process.listeners(signal));
  try {
    const code = await main(args);
    return { code, ...texts };
  } finally {
    for (const getter of getters) getter.mock.restore();
    for (const signal of SIGNALS)
      for (const listener of process.listeners(signal))
        if (!listeners.includes(listener)) process.off(signal, listener);
  }
}

/** Runs a command that must succeed. */
export async function succeeds(...args: string[]): Promise<void> {
  const { code, said } = await runHere(...args);
  if (code !== 0) throw new Error(`gramme ${args.join(' ')} has ended with ${code}:\n${said}`);
}

/** Runs a command that must fail, and must print this reason. */
export async function fails(why: RegExp, ...args: string[]): Promise<void> {
  const { code, said } = await runHere(...args);
  assert.match(said, why);
  assert.notEqual(code, 0);
}
