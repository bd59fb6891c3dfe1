// Sequences with expected replies. Each is played as it is, in transactions, from a script, and over three nodes in
// turn, which those of the families are not.

import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { type RunningCluster, type RunningServer, start, startCluster } from '../../../src/index.ts';
import { type Argument, RawConnection } from '../raw-connection.ts';
import { isAggregate, parseReply, type Reply } from '../reply.ts';
import { words } from '../words.ts';

/**
 * A number for an integer, a string for other replies, with `-` before an error; null for nil; or a function that
 * checks it.
 */
export type Expected = number | string | null | readonly Expected[] | ((reply: unknown) => boolean);

export type ExpectedSequences = Readonly<Record<string, readonly (readonly [command: string, reply: Expected])[]>>;

/** A reply in the form of `Expected`. */
export function plain(reply: Reply): unknown {
  if (isAggregate(reply)) return reply.items === null ? null : reply.items.map(plain);
  if (reply.type === ':') return Number(reply.text);
  if (reply.type === '-') return `-${reply.text}`;
  return reply.type === '_' ? null : reply.text;
}

type Send = (args: readonly Argument[]) => Promise<unknown>;

async function sender(port: number): Promise<[Send, RawConnection]> {
  const connection = await RawConnection.connect('127.0.0.1', port);
  return [async (args) => plain(parseReply(await connection.send(args))), connection];
}

/** Commands that are not allowed in transactions or scripts. */
const ALONE = /^(MULTI|EXEC|EVAL|PAUSE|CLIENT|HELLO|WAITAOF)/;

const WAYS: Readonly<Record<string, (send: Send) => Send>> = {
  'as they are': (send) => send,
  'in transactions': (send) => async (args) => {
    assert.equal(await send(['MULTI']), 'OK');
    const queued = await send(args);
    const replies = (await send(['EXEC'])) as unknown[] | string;
    return queued === 'QUEUED' ? (replies as unknown[])[0] : queued;
  },
  'from a script': (send) => (args) => send(['EVAL', 'return redis.pcall(unpack(ARGV))', '0', ...args]),
};

/** A step that waits, in ms. */
const PAUSE = /^PAUSE (\d+)$/;

async function play(sequence: ExpectedSequences[string], send: Send, way: Send): Promise<void> {
  await send(['FLUSHALL']);
  for (const [line, expected] of sequence) {
    const ms = PAUSE.exec(line)?.[1];
    if (ms !== undefined) {
      await new Promise((resolve) => setTimeout(resolve, Number(ms)));
      continue;
    }
    const reply = await (ALONE.test(line) ? send : way)(words(line));
    if (typeof expected === 'function') assert.ok(expected(reply), `${line}: ${JSON.stringify(reply)}`);
    else assert.deepEqual(reply, expected, line);
  }
}

/**
 * The port of a newer redis-server. If it is set, the expected replies are checked with that server instead of Gramme.
 */
export const REFERENCE = Number(process.env['NEWER_REDIS'] ?? 0);

/** Defines tests that play all sequences in every way. */
export function testExpected(sequences: ExpectedSequences): void {
  if (REFERENCE > 0) {
    for (const [name, sequence] of Object.entries(sequences))
      test(name, async () => {
        const [send, connection] = await sender(REFERENCE);
        await play(sequence, send, send);
        connection.close();
      });
    return;
  }
  let server: RunningServer;
  let cluster: RunningCluster;
  before(async () => {
    [server, cluster] = await Promise.all([start(), startCluster(3)]);
  });
  after(async () => {
    await Promise.all([server?.stop(), cluster?.stop()]);
  });
  for (const [way, wrap] of Object.entries(WAYS)) {
    describe(way, () => {
      for (const [name, sequence] of Object.entries(sequences))
        test(name, async () => {
          const [send, connection] = await sender(server.port);
          await play(sequence, send, wrap(send));
          connection.close();
        });
    });
  }
  describe('over three nodes', () => {
    for (const [name, sequence] of Object.entries(sequences))
      test(name, async () => {
        const all = await Promise.all(cluster.nodes.map(({ port }) => sender(port)));
        let n = 0;
        const send: Send = (args) => all[n++ % all.length][0](args);
        const first = all[0][0];
        // commands about the connection itself stay on the same one
        await play(sequence, first, send);
        for (const [, connection] of all) connection.close();
      });
  });
}
