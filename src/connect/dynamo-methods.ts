/** The methods of `connect` for Dynamo's own commands: `dget`, `dset`, `ddel` and `update`. */
import type { Redis } from 'ioredis';
import type { Coded } from './errors.ts';

type Key = string | Buffer;
type Word = string | number | Buffer;
type Merge = (siblings: unknown[]) => Word | null | Promise<Word | null>;

/** A client or a pipeline. */
interface Commander {
  readonly options: { keyPrefix?: string };
  call(name: string, args: Word[]): unknown;
  callBuffer(name: string, args: Word[]): unknown;
}

/** `update` reads and merges at most this often while the key has too many siblings. */
const MAX_MERGES = 10;
/** Before it does so again, it waits for up to this many ms for each failed attempt. */
const BACKOFF_MS = 10;

/** ioredis adds `keyPrefix` only to the keys of commands that it knows. */
function method(name: string, way: 'call' | 'callBuffer') {
  return function (this: Commander, key: Key, ...args: Word[]): unknown {
    const { keyPrefix } = this.options;
    return this[way](name, [keyPrefix ? Buffer.concat([Buffer.from(keyPrefix), bytesOf(key)]) : key, ...args]);
  };
}

const bytesOf = (key: Key) => (Buffer.isBuffer(key) ? key : Buffer.from(String(key)));

export const COMMANDS = {
  dget: method('dget', 'call'),
  dgetBuffer: method('dget', 'callBuffer'),
  dset: method('dset', 'call'),
  ddel: method('ddel', 'call'),
};

type Client = Redis & Record<keyof typeof COMMANDS, (key: Key, ...args: Word[]) => Promise<unknown>>;

/** Returns the options with their values, by their names in upper case. */
function readOptions(words: readonly Word[]): Map<string, Word[]> {
  const options = new Map<string, Word[]>();
  for (let at = 0; at < words.length;) {
    const name = String(words[at]).toUpperCase();
    options.set(name, words.slice(at, (at += name === 'KEEPTTL' ? 1 : 2)));
  }
  return options;
}

async function update(client: Client, read: 'dget' | 'dgetBuffer', key: Key, merge: Merge, words: Word[]) {
  const options = readOptions(words);
  const only = (...names: string[]) => names.flatMap((name) => options.get(name) ?? []);
  const forWrite = [...options].flatMap(([name, option]) => (name === 'R' || name === 'KEEPTTL' ? [] : option));
  if (only('EX', 'PX').length === 0) forWrite.push('KEEPTTL');
  for (let merges = 1; ; merges++) {
    const [context, siblings] = (await client[read](key, ...only('R', 'TIMEOUT'))) as [Word, unknown[]];
    const value = await merge(siblings);
    if (value !== null && typeof value !== 'string' && typeof value !== 'number' && !Buffer.isBuffer(value))
      throw new TypeError('merge must return a string, a number, a Buffer, or null to delete the key');
    try {
      if (value === null) await client.ddel(key, 'CONTEXT', context, ...only('W', 'TIMEOUT'));
      else await client.dset(key, value, 'CONTEXT', context, ...forWrite);
      return value;
    } catch (error) {
      if ((error as Coded).code !== 'TOOMANYSIBLINGS' || merges === MAX_MERGES) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, Math.random() * merges * BACKOFF_MS));
  }
}

export const UPDATES = {
  update(this: Client, key: Key, merge: Merge, ...options: Word[]) {
    return update(this, 'dget', key, merge, options);
  },
  updateBuffer(this: Client, key: Key, merge: Merge, ...options: Word[]) {
    return update(this, 'dgetBuffer', key, merge, options);
  },
};
