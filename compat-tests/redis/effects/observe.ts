// Observes the side effects of one command, and describes them in one line that is recorded and compared like a reply.
// The line has these items, each of which ends in `;`:
//
// - `error CODE`: the command has failed.
// - `event NAME KEY`: a keyspace event. `event (NAME|FIELDS)` is the same event on a channel for fields.
// - `invalidates KEY`: other clients must drop the key from their caches.
// - `breaks WATCH`: another client that watches all keys cannot run its transaction.
// - `drops KEY`: the command's own client gets an invalidation with the reply.
// - `tracks KEY`: the command's own client gets an invalidation at the key's next change.
// - `leaves KEY`: the key exists afterwards.

import { type Argument, encodeCommand, type RawConnection } from '../../harness/raw-connection.ts';
import { isAggregate, parseReply, type Reply, textOf } from '../../harness/reply.ts';
import { blocked, MAIN, on, type Sequence, type Step, sequence } from '../../harness/sequences/sequence.ts';
import { sleep } from '../../harness/waiting.ts';
import { words } from '../../harness/words.ts';

/** A command line, or its arguments. */
export type Line = string | readonly Argument[];

/** The only keys that a trial may use, in the databases 0 and 1: the key, a second source, and a destination. */
export const KEYS = ['k', 'o', 'd'];

export interface Trial {
  label: string;
  /** The commands that fill the keys. Their effects are not observed. */
  before: readonly Line[];
  /** True if `before` sets TTLs of 1 ms, which must have ended when the command runs. */
  lapses?: boolean;
  /** The observed command, or the commands of a transaction. */
  lines: readonly Line[];
  /** The commands that another client sends once the observed command has blocked. */
  wakers?: readonly Line[];
}

/** The directive that lets a sequence turn background expiry off. */
export const WITH_DEBUG = { 'enable-debug-command': 'yes' };

const OBSERVER = 'observer';
const WAKER = 'waker';
/** All classes of events except `keymiss`, on one channel for keys and on one for the fields of hashes. */
const CLASSES = 'ESAnoc';
/** A TTL of 1 ms has certainly ended after this many ms. */
const LAPSE_MS = 3;

const DELETE_ALL = ['SELECT 1', ['DEL', ...KEYS], 'SELECT 0', ['DEL', ...KEYS]];
const WRITE_ALL = ['MSET', ...KEYS.flatMap((key) => [key, ''])];

function write(connection: RawConnection, lines: readonly Line[]): void {
  connection.write(Buffer.concat(lines.map((line) => encodeCommand(typeof line === 'string' ? words(line) : line))));
}

async function read(connection: RawConnection, count: number): Promise<string[]> {
  const replies: string[] = [];
  while (replies.length < count) replies.push(await connection.next());
  return replies;
}

function send(connection: RawConnection, lines: readonly Line[]): Promise<string[]> {
  write(connection, lines);
  return read(connection, lines.length);
}

const itemsOf = (reply: Reply): Reply[] => (isAggregate(reply) ? (reply.items ?? []) : []);

/** Removes the pushes that the connection has received, and returns the items of each. */
function takePushes(connection: RawConnection): Reply[][] {
  return connection.pushes.splice(0).map((push) => itemsOf(parseReply(push)));
}

/** Returns the events in their order, such as `set k`. The number of a database other than 0 follows an `@`. */
function eventsIn(pushes: Reply[][]): string[] {
  const messages = pushes.map((items) => items.map(textOf)).filter(([kind]) => kind === 'pmessage');
  return messages.map(([, , channel, payload]) => {
    const [, kind, db, name] = /^__(\w+)@(\d+)__:(.*)$/.exec(channel)!;
    return `${kind === 'keyevent' ? `${name} ${payload}` : `(${payload})`}${db === '0' ? '' : `@${db}`}`;
  });
}

/** Returns the invalidated keys, sorted. `*` stands for the whole cache. */
function invalidatedIn(pushes: Reply[][]): string[] {
  const lists = pushes.filter(([kind]) => textOf(kind) === 'invalidate').map(([, keys]) => keys);
  return [...new Set(lists.flatMap((keys) => (isAggregate(keys) ? itemsOf(keys).map(textOf) : ['*'])))].sort();
}

/** Returns the codes of the errors in a reply. The other families compare whole replies. */
function errorsIn(reply: Reply): string[] {
  if (isAggregate(reply)) return itemsOf(reply).flatMap(errorsIn);
  return reply.type === '-' ? [reply.text.split(' ')[0]] : [];
}

/** Returns a step that plays the trial, and describes its effects. The step must be part of an `observed` sequence. */
export function effectsOf({ label, before, lapses, lines, wakers }: Trial): Step {
  const run: Step['run'] = async (client, saved, connectionOf) => {
    const observer = await connectionOf(OBSERVER);
    const prepared = await send(client, [...DELETE_ALL, ...before]);
    const refusal = prepared.find((reply) => /^[-<]/.test(reply));
    if (refusal !== undefined) throw new Error(`the keys for ${label} could not be filled: ${refusal}`);
    if (lapses) await sleep(LAPSE_MS);
    await send(observer, [['WATCH', ...KEYS]]);
    takePushes(observer);
    takePushes(client);

    write(client, lines);
    if (wakers !== undefined) {
      const waker = await connectionOf(WAKER);
      const failure = await blocked(1).run(waker, saved, connectionOf);
      if (failure !== '') throw new Error(`${label} has not blocked: ${failure}`);
      await send(waker, wakers);
    }
    const replies = await read(client, lines.length);
    const [[, exec]] = await Promise.all([send(observer, ['MULTI', 'EXEC']), send(client, ['PING'])]);
    const seen = takePushes(observer);
    const dropped = invalidatedIn(takePushes(client));

    // The client now gets an invalidation for exactly those keys that are tracked for it.
    const types = await send(observer, [...KEYS.map((key) => ['TYPE', key]), WRITE_ALL]);
    await send(client, ['PING']);
    const effects = {
      error: replies.flatMap((reply) => (reply.startsWith('<') ? [reply] : errorsIn(parseReply(reply)))),
      event: eventsIn(seen),
      invalidates: invalidatedIn(seen),
      breaks: exec === '*0\r\n' ? [] : ['WATCH'],
      drops: dropped,
      tracks: invalidatedIn(takePushes(client)),
      leaves: KEYS.filter((_, i) => types[i] !== '+none\r\n'),
    };
    const items = Object.entries(effects).flatMap(([kind, all]) => all.map((one) => `${kind} ${one};`));
    return `+${items.join('')}\r\n`;
  };
  return { label, connection: MAIN, run };
}

/**
 * Returns a sequence that plays the trials. If they have expired keys, background expiry is off meanwhile, so that the
 * observed command is the first to meet such a key. The server then needs `WITH_DEBUG`.
 */
export function observed(name: string, trials: readonly Trial[], classes = CLASSES): Sequence {
  const lapses = trials.some((trial) => trial.lapses);
  const steps = [
    `CONFIG SET notify-keyspace-events ${classes}`,
    'CLIENT TRACKING ON',
    on(OBSERVER, 'CLIENT TRACKING ON BCAST'),
    on(OBSERVER, 'PSUBSCRIBE __*'),
    ...(lapses ? ['DEBUG SET-ACTIVE-EXPIRE 0'] : []),
    ...trials.map(effectsOf),
    ...(lapses ? ['DEBUG SET-ACTIVE-EXPIRE 1'] : []),
    'CONFIG SET notify-keyspace-events ""',
  ];
  return sequence(name, steps, { only: 3 });
}
