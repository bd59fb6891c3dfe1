// @isolation shared
/** Search on real servers: the replies in RESP3, the threads of HNSW graphs, and a missing `usearch`. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { longTest, test } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { GRAMME, startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

/** An index has a graph from 10,000 vectors on. */
const DOCS = 10_000;
/** These options make the graph take many seconds to build. */
const SCHEMA = 'v VECTOR HNSW 10 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 128 EF_CONSTRUCTION 1024'.split(' ');
const AS_PROCESS = { mode: 'process', client: { protocol: 2 } } as const;
const vectorOf = (id: number) => Buffer.from(Float32Array.of(id % 100, 1 + Math.floor(id / 100)).buffer);

async function fill(node: TestNode): Promise<void> {
  const pipeline = (await node.connect()).pipeline();
  for (let id = 0; id < DOCS; id++) pipeline.hset(`d${id}`, 'v', vectorOf(id));
  await pipeline.exec();
}

/** Creates the index `i` and searches it. Returns how the index searches vectors. */
async function createAndSearch(node: TestNode): Promise<unknown> {
  await node.call('FT.CREATE', 'i', 'SCHEMA', ...SCHEMA);
  const options = ['NOCONTENT', 'DIALECT', 2, 'PARAMS', 2, 'v', vectorOf(4321)];
  assert.deepEqual(await node.call('FT.SEARCH', 'i', '*=>[KNN 1 @v $v]', ...options), [1, 'd4321']);
  const info = (await node.call('FT.INFO', 'i')) as unknown[];
  return info[info.indexOf('vector_search') + 1];
}

test('in RESP3 the hits are maps, with a score and fields only if these are asked for', async (t) => {
  const node = await startNode(t);
  await node.call('FT.CREATE', 'i', 'SCHEMA', 'w', 'TEXT');
  await node.call('HSET', 'k', 'w', 'x');
  const connection = await RawConnection.connect(node.host, node.port);
  t.after(() => connection.close());
  await connection.send(['HELLO', '3']);
  const search = async (options: string) =>
    (await connection.send(`FT.SEARCH i x ${options}`.split(' '))).replace(/\$\d+\r\n/g, '').replaceAll('\r\n', ' ');
  const reply = (hit: string) => `%5 attributes *0 format STRING results *1 ${hit} total_results :1 warning *0 `;
  assert.equal(await search('SCORER TFIDF WITHSCORES'), reply('%4 id k score ,1 extra_attributes %1 w x values *0'));
  assert.equal(await search('RETURN 1 absent'), reply('%3 id k extra_attributes %0 values *0'));
  assert.equal(await search('NOCONTENT'), reply('%2 id k values *0'));
});

longTest('a server exits although one graph was dropped during its build, and another is being built', async (t) => {
  const node = await startNode(t, AS_PROCESS);
  await fill(node);
  assert.equal(await createAndSearch(node), 'exact, while an HNSW graph is being built');
  await node.call('FT.DROPINDEX', 'i');
  assert.equal(await createAndSearch(node), 'exact, while an HNSW graph is being built');
  assert.equal(await node.terminate(), 0);
  assert.doesNotMatch(node.log, /has failed/);
});

longTest('a server without usearch warns once, and searches exactly', async (t) => {
  const hook = join(temporaryDirectory(t), 'without-usearch.cjs');
  writeFileSync(
    hook,
    `const Module = require('node:module');
    const { require: load } = Module.prototype;
    Module.prototype.require = function (name) {
      // From the hook's own folder, no package is found.
      return load.call(name === 'usearch' ? module : this, name);
    };`,
  );
  const node = await startNode(t, { ...AS_PROCESS, command: [GRAMME[0], '--require', hook, ...GRAMME.slice(1)] });
  await fill(node);
  assert.equal(await createAndSearch(node), 'exact');
  await eventually(() => assert.equal(node.log.match(/usearch cannot be loaded.*Install it/g)?.length, 1));
});
