// Sequences with expected replies. Each is played as it is, in transactions, from a script, and over three nodes in
// turn, which those of the families are not.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { cases } from '../../../src/sim/effort.ts';
import { HOST } from '../clients.ts';
import { type Argument, RawConnection } from '../raw-connection.ts';
import { isAggregate, parseReply, type Reply } from '../reply.ts';
import { shared } from '../scope.ts';
import { sharedNodes, startNode } from '../start.ts';
import { sleep } from '../waiting.ts';
import { words } from '../words.ts';

/**
 * A number for an integer, a string for other replies, with `-` before an error; null for nil; or a function that
 * checks it, given the time that the sequence has taken.
 */
export type Expected = number | string | null | readonly Expected[] | ((reply: unknown, elapsedMs: number) => boolean);

export type ExpectedSequences = Readonly<Record<string, readonly (readonly [command: string, reply: Expected])[]>>;

/** A reply in the form of `Expected`. */
export function plain(reply: Reply): unknown {
  if (isAggregate(reply)) return reply.items === null ? null : reply.items.map(plain);
  if (reply.type === ':') return Number(reply.text);
  if (reply.type === '-') return `-${reply.text}`;
  return reply.type === '_' ? null : reply.text;
}

type Send = (args: readonly Argument[]) => Promise<unknown>;

async function sender(t: TestContext, port: number): Promise<Send> {
  const connection = await RawConnection.connect(HOST, port);
  t.after(() => connection.close());
  return async (args) => plain(parseReply(await connection.send(args)));
}

/** Commands that are not allowed in transactions or scripts. */
const ALONE = /^(MULTI|EXEC|EVAL|PAUSE|CLIENT|HELLO|WAITAOF)/;

const inTransaction =
  (send: Send): Send =>
  async (args) => {
    assert.equal(await send(['MULTI']), 'OK');
    const queued = await send(args);
    const replies = (await send(['EXEC'])) as unknown[] | string;
    return queued === 'QUEUED' ? (replies as unknown[])[0] : queued;
  };

const fromScript =
  (send: Send): Send =>
  (args) =>
    send(['EVAL', 'return redis.pcall(unpack(ARGV))', '0', ...args]);

/** A step that waits, in ms. */
const PAUSE = /^PAUSE (\d+)$/;

async function play(sequence: ExpectedSequences[string], send: Send, way: Send): Promise<void> {
  await send(['FLUSHALL']);
  const began = Date.now();
  for (const [line, expected] of sequence) {
    const ms = PAUSE.exec(line)?.[1];
    if (ms !== undefined) {
      await sleep(Number(ms));
      continue;
    }
    const reply = await (ALONE.test(line) ? send : way)(words(line));
    if (typeof expected === 'function')
      assert.ok(expected(reply, Date.now() - began), `${line}: ${JSON.stringify(reply)}`);
    else assert.deepEqual(reply, expected, line);
  }
}

/**
 * The port of a newer redis-server. If it is set, the expected replies are checked with that server instead of Gramme.
 */
export const REFERENCE = Number(process.env['NEWER_REDIS'] ?? 0);

/**
 * Opens the connections of a test. The first result is for commands about the connection itself, which need the same
 * one.
 */
type Way = (t: TestContext) => Promise<[own: Send, send: Send]>;

/** Returns the tests that play all sequences in every way, for `scaledTest`. Call it at the top of the file. */
export function expectedTests(sequences: ExpectedSequences): [name: string, body: (t: TestContext) => Promise<void>][] {
  const one = shared((scope) => startNode(scope));
  const three = sharedNodes({ count: 3 });
  const onOneNode =
    (wrap: (send: Send) => Send): Way =>
    async (t) => {
      const send = await sender(t, REFERENCE || (await one()).port);
      return [send, wrap(send)];
    };
  const inTurn: Way = async (t) => {
    const all = await Promise.all((await three()).ports.map((port) => sender(t, port)));
    let n = 0;
    return [all[0], (args) => all[n++ % all.length](args)];
  };
  const variants: [string, Way][] = [
    ['in transactions', onOneNode(inTransaction)],
    ['from a script', onOneNode(fromScript)],
    ['over three nodes', inTurn],
  ];
  const ways = cases<[string, Way]>([['as they are', onOneNode((send) => send)]], REFERENCE > 0 ? [] : variants);
  return ways.flatMap(([how, way]) =>
    Object.entries(sequences).map(([name, sequence]): [string, (t: TestContext) => Promise<void>] => [
      `${name}: ${how}`,
      async (t) => play(sequence, ...(await way(t))),
    ]),
  );
}
