// @isolation simulated @quick

import assert from 'node:assert/strict';
import { CommandTable } from '../../commands/core/table.ts';
import { COMMANDS } from '../../commands/index.ts';
import { WaitingCommand } from '../../connection/waiting-command.ts';
import { Argv } from '../../resp/argv.ts';
import { NO_GROUPS } from '../../ring/key-groups.ts';
import { longTest, test } from '../../sim/effort.ts';
import { GroupScene } from '../../sim/scenes/group-scene.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { KeyLoader } from './key-loader.ts';
import type { Runner } from './runner.ts';

const NO_PARTIAL_KEYS = { isEmpty: true, at: () => null, isHiddenFromReads: () => false };

const table = new CommandTable(COMMANDS);

/** Returns the keys that are prefetched for the pipelined commands in `behind`, after an earlier command's miss. */
function readFor(...behind: string[]): string[] {
  const loads: string[][] = [];
  const load = (places: KeyPlace[]) => {
    loads.push(places.map((p) => p.key));
    return Promise.resolve();
  };
  const runner = {
    table,
    timers: { endOfTick() {} },
    keys: {
      scope: { missing: { db: null, key: 'k', slot: 0 }, alsoMissing: [] },
      partialKeys: NO_PARTIAL_KEYS,
      groups: NO_GROUPS,
      isKnown: () => false,
      isAtHand: ({ key }: { key: string }) => key === 'here',
    },
    server: { listChanges: { move: null } },
    store: { keyCache: { loadForUse: load, bytesOf: () => 0, loadLimit: 1 } },
    dbOf: () => null,
  };
  const keyLoader = new KeyLoader(runner as unknown as Runner);
  void keyLoader.fetch(new WaitingCommand(), table.command('get')!, Argv.from(['GET', 'k']));
  assert.deepEqual(new Set(loads.shift()), new Set(['k']));
  const input = Buffer.from(behind.map((line) => `${line}\r\n`).join(''));
  keyLoader.prefetchPipeline(input, 0, input.length);
  return loads.flat();
}

test('keys of the commands behind one that waits are read along', () => {
  assert.deepEqual(readFor('GET a', 'MGET b here c', 'PING', 'SET d 1'), ['a', 'b', 'c', 'd']);
  assert.deepEqual(readFor('GET a', 'SELECT 1', 'GET b'), ['a']);
});

test('malformed commands behind a waiting one load only the few keys that they name', () => {
  const words = [
    '',
    ' 9007199254740991',
    ' 9007199254740991 9007199254740991',
    ' -1 -1 -1',
    ' x 9007199254740991 y',
    ' x y store',
  ];
  for (const { name } of COMMANDS) for (const more of words) assert.ok(readFor(name + more).length < 10, name + more);
});

longTest('an MGET of more than fits is refused when that is known, and not when all of it is in memory', () => {
  const scene = new GroupScene(1, { settings: [] });
  return scene.play(async () => {
    const [node] = scene.machines;
    const { store, dispatch } = node.server!;
    const names = Array.from({ length: 200 }, (_, i) => `k${i}`);
    for (const name of names) await scene.call(node, 'SET', name, 'x'.repeat(100_000));
    await store.checkpointer.drain();
    store.keyCache.clear();
    dispatch.output.w.limit = 2 ** 20;
    const { loads } = store.keyCache;
    const client = scene.strictClient();
    await client.connect(node.address);
    const [{ reply }] = await client.send([['MGET', ...names]]);
    assert.match((reply as Error).message, /^ERR the keys of this command hold more than the 1 MB/);
    assert.ok(store.keyCache.loads - loads < 50, `${store.keyCache.loads - loads} were read`);
    assert.equal(await scene.call(node, 'DEL', ...names), names.length);
  });
});
