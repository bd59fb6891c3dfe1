// @isolation exclusive
/**
 * Values, commands and replies that are longer than a frame between nodes, which has at most 64 MB. A cluster accepts
 * the same sizes as a single node, and none of them causes an error or crashes a node.
 */

import assert from 'node:assert/strict';
import { releaseTest } from '../../src/sim/effort.ts';
import { sharedNodes } from '../harness/start.ts';
import { assertAllServe, assertManyValues, assertOneValue, MB, readFrom } from './large-values.ts';

const BYTES = 65 * MB;
/** The deadline for copying such a value, in ms. */
const COPIED_MS = 120_000;

const threeNodes = sharedNodes({ count: 3, mode: 'process' });

releaseTest('a write of 65 MB that only one node has taken reaches the others when they are back', async () => {
  const cluster = await threeNodes();
  const value = Buffer.alloc(BYTES, 'large');
  await readFrom(cluster, 1);
  const [last, ...others] = cluster.nodes;
  for (const node of others) await node.kill();
  await cluster.settled();
  assert.equal(await last.call('SET', 'alone', value), 'OK');
  await Promise.all(others.map((node) => node.restart()));
  // This also waits for the hints, which are removed when their owners have the key on disk.
  await cluster.settled(COPIED_MS);
  await assertAllServe(cluster);
  await last.kill();
  await cluster.settled();
  for (const node of others) assert.equal(await node.call('STRLEN', 'alone'), BYTES);
  await last.restart();
  await assertAllServe(cluster);
});

releaseTest('a value of 65 MB can be written and read at any node', async () =>
  assertOneValue(await threeNodes(), BYTES),
);

releaseTest('a command and a reply may have 80 MB in many values', async () =>
  assertManyValues(await threeNodes(), 10 * MB),
);
