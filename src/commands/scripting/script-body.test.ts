// @isolation simulated @quick
/** Checks that a script gets its own name and arguments, although bodies share a buffer and recent names are cached. */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { test } from 'node:test';
import { Argv } from '../../resp/argv.ts';
import { SimCluster } from '../../sim/cluster.ts';
import type { CommandContext } from '../core/command.ts';
import { keysOfBody, nameAt, withKeys, writeBody } from './script-body.ts';

const TIMEOUT_MS = 20_000;

function contextOf(words: string[], origin = 'connection'): CommandContext {
  const argv = Argv.from(words);
  return { argv, whole: argv, client: { origin } } as CommandContext;
}

test('a body has the form that the bus defines, at every size', () => {
  const many = (n: number) => Array.from({ length: n }, (_, i) => String(i));
  const long = (bytes: number) => ['x'.repeat(bytes), '\xff\0'];
  for (const rest of [[], [''], many(249), many(250), long(16_300), long(16_310), long(16_384)])
    for (const [db, seed, timeMs] of [
      [0, 0, 9],
      [10, 99, 1000],
      [15, 2 ** 31 - 1, 1_798_000_000_009],
    ])
      for (const called of [null, 'other']) {
        const body = writeBody(contextOf(['EvalSha', 'name', '0', ...rest]), db, called, seed, timeMs);
        const fixed = [db, called ?? 'name', seed, timeMs].map(String);
        assert.deepEqual(body.strings(), ['EvalSha|body', '0', ...fixed, '0', ...rest]);
      }
});

test("a script of the server leaves a client's body as it is", () => {
  const body = writeBody(contextOf(['evalsha', 'mine', '1', 'k']), 0, null, 1, 2);
  writeBody(contextOf(['eval', 'theirs', '0'], 'internal'), 3, null, 4, 5);
  assert.deepEqual(body.strings(), ['evalsha|body', '0', '0', 'mine', '1', '2', '1', 'k']);
});

test('each key of a body has its database, and no other argument has one', () => {
  const named = writeBody(contextOf(['evalsha', 'name', '2', 'a', 'b', 'argument']), 3, null, 1, 2);
  const body = withKeys(named, [
    [5, 'c'],
    [0, 'd'],
  ]);
  const keys = keysOfBody(body).map((i) => `${body.databaseOf(i, -1)} ${body.str(i)}`);
  assert.deepEqual(keys, ['5 c', '0 d', '3 a', '3 b']);
  assert.equal(body.strings().filter((_, i) => body.databaseOf(i, -1) >= 0).length, keys.length);
});

test('names that begin alike are told apart', () => {
  const names = ['ab1', 'ab2', 'ab1', 'ab', 'a', '', 'ab'.repeat(40), `${'ab'.repeat(39)}cd`];
  assert.deepEqual(
    names.map((name) => nameAt(Argv.from(['fcall', name]), 1)),
    names,
  );
});

test('pipelined scripts that wait for other nodes keep their arguments', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 64, settings: [['cluster-coordinators', 'each']] });
  await cluster.play(async () => {
    const [{ address }] = cluster.machines;
    const source = "return {redis.call('incrby', KEYS[1], ARGV[1]), redis.call('incr', KEYS[1] .. ':calls'), ARGV[1]}";
    const sha = hash('sha1', source);
    const numbers = Array.from({ length: 20 }, (_, i) => i + 1);
    const call = (n: number) => ['EVALSHA', n % 2 === 0 ? sha : sha.toUpperCase(), '1', `k${n}`, String(n)];
    const clients = [cluster.client(), cluster.client()];
    await clients[0].call(address, ['SCRIPT', 'LOAD', source], TIMEOUT_MS);
    const lists = [numbers, numbers.map((n) => n + 100)];
    const outcomes = await Promise.all(clients.map((c, i) => c.pipeline(address, lists[i].map(call), TIMEOUT_MS)));
    assert.deepEqual(
      outcomes.flat().map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome)),
      lists.flat().map((n) => [n, 1, String(n)]),
    );
  });
});
