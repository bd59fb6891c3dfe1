// The functions that families are written with. A sequence is a list of steps on one or several named connections, and
// is played after FLUSHALL. Each step gives the text that is compared between servers.

import { type Argument, CLOSED, encodeCommand, type RawConnection } from '../raw-connection.ts';
import { array, parseReply, textOf, writeReply } from '../reply.ts';
import { DEADLINE_MS, sleep } from '../waiting.ts';
import { words } from '../words.ts';
import { type Normaliser, normalised } from './normalise.ts';
import { printable } from './pretty.ts';

/** Replies that earlier steps have kept for later ones, by name; latin1 text. */
export type Saved = Map<string, string>;

export interface Step {
  label: string;
  connection: string;
  /** @param connectionOf returns another connection of the sequence, for a step that needs several */
  run(connection: RawConnection, saved: Saved, connectionOf: (name: string) => Promise<RawConnection>): Promise<string>;
  /** Set if the step is a fixed command with one reply, which can be sent in a pipeline. */
  plain?: { args: readonly Argument[]; normalise?: Normaliser };
}

/** A command line, an argument array, or a step made by one of the functions below. */
export type StepLike = string | readonly Argument[] | Step;

export interface Sequence {
  name: string;
  steps: Step[];
  /** Only played in this protocol. */
  only?: 2 | 3;
}

export interface Family {
  name: string;
  sequences: Sequence[];
}

export const MAIN = 'main';
/** The pause between two attempts of `polled`, in ms. */
const POLL_MS = 5;

function argumentsOf(command: string | readonly Argument[]): readonly Argument[] {
  return typeof command === 'string' ? words(command) : command;
}

/** One command and its one reply, rewritten by `normalise` if given. */
export function step(command: string | readonly Argument[], normalise?: Normaliser): Step {
  const args = argumentsOf(command);
  return {
    label: printable(args),
    connection: MAIN,
    run: async (connection) => normalised(await connection.send(args), normalise, connection.ageMs),
    plain: { args, normalise },
  };
}

function isStep(like: StepLike): like is Step {
  return typeof like !== 'string' && 'run' in like;
}

export function asStep(like: StepLike): Step {
  return isStep(like) ? like : step(like);
}

export function sequence(name: string, steps: StepLike[], options: { only?: 2 | 3 } = {}): Sequence {
  return { name, steps: steps.map(asStep), ...options };
}

/** A step on another connection, which is opened when it is first used. */
export function on(connection: string, like: StepLike): Step {
  const inner = asStep(like);
  return { ...inner, connection, label: `[${connection}] ${inner.label}` };
}

/** Keeps the reply's text, or what `extract` finds in it, under a name for later steps. */
export function keep(
  name: string,
  command: string | readonly Argument[],
  normalise?: Normaliser,
  extract: (text: string) => string = (text) => text,
): Step {
  const args = argumentsOf(command);
  return {
    label: printable(args),
    connection: MAIN,
    run: async (connection, saved) => {
      const reply = await connection.send(args);
      saved.set(name, reply.startsWith('<') ? '' : extract(textOf(parseReply(reply))));
      return normalised(reply, normalise);
    },
  };
}

/** A command line in which `{name}` stands for a kept reply. */
export function using(line: string, normalise?: Normaliser): Step {
  return {
    label: line,
    connection: MAIN,
    run: async (connection, saved) => {
      const args = words(line).map((word) => {
        const filled = word.toString('latin1').replace(/\{(\w+)\}/g, (_, name: string) => saved.get(name) ?? '');
        return Buffer.from(filled, 'latin1');
      });
      return normalised(await connection.send(args), normalise);
    },
  };
}

/** A command whose arguments are computed when it is sent, e.g. from the clock. */
export function computed(label: string, make: (saved: Saved) => readonly Argument[], normalise?: Normaliser): Step {
  return {
    label,
    connection: MAIN,
    run: async (connection, saved) => normalised(await connection.send(make(saved)), normalise),
  };
}

/** Sends a command that has no reply. If one came after all, the next steps would show it. */
export function silent(command: string | readonly Argument[]): Step {
  const args = argumentsOf(command);
  return {
    label: `${printable(args)} (no reply awaited)`,
    connection: MAIN,
    run: async (connection) => {
      connection.write(encodeCommand(args));
      return '';
    },
  };
}

/** Waits for `count` more replies without sending anything. A subscriber in RESP3 gets none, so it does not wait. */
export function receive(count: number, normalise?: Normaliser): Step {
  return {
    label: `(read ${count})`,
    connection: MAIN,
    run: async (connection) => {
      let all = '';
      for (let i = 0; i < count; i++)
        all += normalised(await (connection.hearsPushes ? connection.nextWithin(0) : connection.next()), normalise);
      return all;
    },
  };
}

/** Shows that nothing arrives for a short time. Use `receive` for a reply that must arrive. */
export function quiet(ms = 50): Step {
  return { label: `(silence for ${ms} ms)`, connection: MAIN, run: (connection) => connection.nextWithin(ms) };
}

function bytesOf(text: string | Buffer): Buffer {
  return typeof text === 'string' ? Buffer.from(text, 'latin1') : text;
}

/** Raw bytes, then `replies` replies. */
export function raw(text: string | Buffer, replies: number): Step {
  const bytes = bytesOf(text);
  return {
    label: `raw ${printable([bytes])}`,
    connection: MAIN,
    run: async (connection) => {
      connection.write(bytes);
      let all = '';
      for (let i = 0; i < replies; i++) all += await connection.next();
      return all;
    },
  };
}

/**
 * Sends raw bytes, then reads until the server closes the connection.
 * @param timeoutMs a shorter wait, for bytes that some servers never answer
 */
export function rawUntilClosed(text: string | Buffer, timeoutMs?: number): Step {
  const bytes = bytesOf(text);
  return {
    label: `raw ${printable([bytes])} until closed`,
    connection: MAIN,
    run: async (connection) => {
      connection.write(bytes);
      let all = '';
      for (let i = 0; i < 100; i++) {
        const reply = await connection.next(timeoutMs);
        all += reply;
        if (reply === CLOSED || reply.startsWith('<')) break;
      }
      return all;
    },
  };
}

/** Sends raw bytes one at a time, each in its own segment, then reads `replies` replies. */
export function dripped(text: string | Buffer, replies: number): Step {
  const bytes = bytesOf(text);
  return {
    label: `byte by byte ${printable([bytes])}`,
    connection: MAIN,
    run: async (connection) => {
      for (const byte of bytes) await connection.flush(Buffer.from([byte]));
      let all = '';
      for (let i = 0; i < replies; i++) all += await connection.next();
      return all;
    },
  };
}

/** Sends many commands at once. Gives all replies in order, as one text. */
export function pipelined(label: string, commands: readonly (string | readonly Argument[])[]): Step {
  const bytes = Buffer.concat(commands.map((command) => encodeCommand(argumentsOf(command))));
  return {
    label,
    connection: MAIN,
    run: async (connection) => {
      connection.write(bytes);
      let all = '';
      for (let i = 0; i < commands.length; i++) all += await connection.next();
      return all;
    },
  };
}

/**
 * Commands that must run before a short deadline. They are sent at once: on a busy machine a round trip can outlast it.
 */
export function inTime(...lines: string[]): Step {
  return pipelined(lines.join('; '), lines);
}

/** Sends commands at once, and reads up to the first `OK`. It suits commands whose replies are pushes in RESP3. */
export function untilOk(...lines: string[]): Step {
  return {
    label: lines.join('; '),
    connection: MAIN,
    run: async (connection) => {
      connection.write(Buffer.concat(lines.map((line) => encodeCommand(words(line)))));
      for (let all = ''; ;) {
        const reply = await connection.next();
        all += reply;
        if (reply === '+OK\r\n' || /^[-<]/.test(reply)) return all;
      }
    },
  };
}

/** Follows the cursor of a SCAN to its end. Gives the elements sorted, each once. `{cursor}` stands for the cursor. */
export function scanned(command: string | readonly Argument[], normalise?: Normaliser): Step {
  const template = argumentsOf(command);
  return {
    label: `${printable(template)} (to the end)`,
    connection: MAIN,
    run: async (connection) => {
      const seen = new Set<string>();
      let cursor = '0';
      for (let rounds = 0; rounds < 10_000; rounds++) {
        const args = template.map((word) => (word.toString() === '{cursor}' ? cursor : word));
        const bytes = await connection.send(args);
        if (bytes[0] !== '*') return bytes;
        const reply = parseReply(bytes);
        if (!('items' in reply) || !reply.items || reply.items.length !== 2) return bytes;
        const [next, page] = reply.items;
        if ('items' in page) for (const item of page.items ?? []) seen.add(writeReply(normalise?.(item) ?? item));
        cursor = textOf(next);
        if (cursor === '0') return writeReply(array([...seen].sort().map((item) => parseReply(item))));
      }
      return '<scan never ended>';
    },
  };
}

/** A command that keeps Redis busy for seconds on a loaded machine. */
export function slow(command: string): Step {
  return {
    label: command,
    connection: MAIN,
    run: (connection) => {
      connection.write(encodeCommand(command.split(' ')));
      return connection.next(DEADLINE_MS);
    },
  };
}

/** Lets time pass, for keys to expire. The sequence must give the same replies if the pause takes much longer. */
export function pause(ms: number): Step {
  return { label: `(pause ${ms} ms)`, connection: MAIN, run: () => sleep(ms).then(() => '') };
}

/** Repeats a command until its reply is as wanted. The step's text is empty, unless that never happens. */
export function polled(command: string, what: string, isReached: (reply: string) => boolean): Step {
  return {
    label: `(until ${what})`,
    connection: MAIN,
    run: async (connection) => {
      const deadline = Date.now() + connection.timeoutMs;
      for (;;) {
        const reply = await connection.send(words(command));
        if (isReached(reply)) return '';
        if (reply.startsWith('<') || Date.now() > deadline) return `<waited in vain: ${reply}>`;
        await sleep(POLL_MS);
      }
    },
  };
}

/** Waits until so many clients are blocked. */
export function blocked(count: number): Step {
  const isReached = (info: string) => Number(/blocked_clients:(\d+)/.exec(info)?.[1]) >= count;
  return polled('INFO clients', `${count} blocked`, isReached);
}

/** Waits until the server has closed the connection. */
export function hungUp(): Step {
  return {
    label: '(until closed)',
    connection: MAIN,
    run: (connection) => connection.next().then((reply) => (reply === CLOSED ? '' : reply)),
  };
}

/** Sends commands at once, and tells whether their replies have taken at least so long. */
export function heldFor(ms: number, ...lines: string[]): Step {
  const inner = inTime(...lines);
  return {
    ...inner,
    run: async (connection, saved, connectionOf) => {
      const began = Date.now();
      const replies = await inner.run(connection, saved, connectionOf);
      // Clocks count whole milliseconds.
      return `${replies}${Date.now() - began >= ms - 1 ? '(held)' : '(not held)'}`;
    },
  };
}

function pushesOf(connection: RawConnection, normalise?: Normaliser): string {
  return connection.pushes.map((push) => normalised(push, normalise)).join('');
}

/** The pushes of RESP3 since the connection was opened. It sends a PING, whose reply comes after them. */
export function pushed(normalise?: Normaliser): Step {
  return {
    label: '(pushes so far)',
    connection: MAIN,
    run: async (connection) => {
      await connection.send(['PING']);
      return pushesOf(connection, normalise);
    },
  };
}

/** Like `pushed`, for a connection that would not answer a PING. It waits until there are `count` pushes. */
export function pushedUnasked(count: number): Step {
  return {
    label: `(${count} pushes)`,
    connection: MAIN,
    run: async (connection) => {
      await connection.until(() => connection.pushes.length >= count);
      return pushesOf(connection);
    },
  };
}
