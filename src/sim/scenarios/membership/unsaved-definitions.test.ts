// @isolation simulated
/** Settings, libraries and indexes are saved outside of the journal. A disk that refuses them gives a clear error. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../cluster.ts';
import { LIBRARY, LIBRARY_NAME } from '../../commands/scripts.ts';

const DEFINITIONS = [
  ['FUNCTION', 'LOAD', LIBRARY],
  ['FUNCTION', 'DELETE', LIBRARY_NAME],
  ...['FT.CREATE i SCHEMA a TEXT', 'FT.ALTER i SCHEMA ADD b TAG', 'FT.ALIASADD j i', 'FT.DROPINDEX i'].map((line) =>
    line.split(' '),
  ),
];
const SETTINGS = ['ACL SETUSER guest on', 'CONFIG SET maxmemory-policy allkeys-lru'].map((line) => line.split(' '));

for (const nodes of [1, 3])
  test(`a node of ${nodes} says that a change is not on its full disk`, async () => {
    const cluster = new SimCluster({ seed: 1, nodes });
    await cluster.play(async () => {
      const [machine] = cluster.machines;
      const { engine } = machine.server!.store;
      engine.setMeta = () => Promise.reject(new Error('SQLITE_FULL'));
      for (const command of [...DEFINITIONS, ...(nodes > 1 ? SETTINGS : [])])
        assert.deepEqual(
          await cluster.ask(machine, command),
          { kind: 'error', message: 'ERR set, but not kept on the disk of this node: SQLITE_FULL' },
          command.join(' '),
        );
    });
  });
