// @isolation simulated
/** `FT.DROPINDEX ... DD` deletes a key only if the key still belongs to the index at that moment. */
import assert from 'node:assert/strict';
import { cases, longTest, scaledTest } from '../../effort.ts';
import { GROUPS } from '../../scenes/group-scene.ts';
import { playSearch, SearchClient } from '../../scenes/search-client.ts';

const INDEXES = {
  HASH: { create: 'FILTER @n>0 SCHEMA n NUMERIC', write: (n: string) => `HSET K n ${n}` },
  JSON: { create: 'FILTER @n>0 SCHEMA $.n AS n NUMERIC', write: (n: string) => `JSON.SET K $ {"n":${n}}` },
};

for (const [nodes, prefix, type] of cases<[number, string, keyof typeof INDEXES]>(
  [[3, 'doc:', 'HASH']],
  [
    [1, 'doc:', 'JSON'],
    [5, 'doc:', 'JSON'],
    [3, 'balance:', 'HASH'],
  ],
))
  scaledTest(`DD spares the keys that have left an index on ${type} ${prefix} since it found them, on ${nodes}`, () =>
    playSearch({ nodes, settings: nodes > 1 ? GROUPS : [] }, async (c, cluster) => {
      const { create, write } = INDEXES[type];
      const leaving = [['SET K text'], ['DEL K', 'RPUSH K x'], [write('0')], ['DEL K', 'SET K 1', 'INCR K']];
      const staying = [[], [write('2')], ['DEL K', write('3')]];
      const changes = [...leaving, ...staying, ...leaving, ...staying];
      const onKey = (line: string, i: number) => line.replace('K', prefix + i);
      await c.run(
        `FT.CREATE i ON ${type} PREFIX 1 ${prefix} ${create}`,
        ...changes.map((_, i) => onKey(write('1'), i)),
      );
      // Another client writes between the command's search and its deletions.
      const { searches } = cluster.machines[0].server!;
      const search = searches.search.bind(searches);
      searches.search = async (question) => {
        const found = await search(question);
        assert.equal(found.hits.length, changes.length);
        const other = new SearchClient(cluster, cluster.machines.at(-1));
        await other.run(...changes.flatMap((lines, i) => lines.map((line) => onKey(line, i))));
        return found;
      };
      assert.equal(await c.run('FT.DROPINDEX i DD'), 'OK');
      assert.deepEqual(
        await c.pipeline(...changes.map((_, i) => onKey('EXISTS K', i))),
        changes.map((lines) => Number(leaving.includes(lines))),
      );
    }),
  );

for (const redefinesFirst of [true, false])
  longTest(`DD spares another index that takes the name ${redefinesFirst ? 'before' : 'after'} its search`, () =>
    playSearch({ nodes: 1 }, async (c, cluster) => {
      await c.run('FT.CREATE i PREFIX 1 old: SCHEMA n NUMERIC', 'HSET old:1 n 1', 'HSET new:1 n 1');
      const { searches } = cluster.machines[0].server!;
      const search = searches.search.bind(searches);
      const redefine = () =>
        new SearchClient(cluster).run('FT.DROPINDEX i', 'FT.CREATE i PREFIX 1 new: SCHEMA n NUMERIC');
      searches.search = async (question) => {
        if (redefinesFirst) await redefine();
        const found = await search(question);
        if (!redefinesFirst) await redefine();
        return found;
      };
      const [dropped, ...rest] = await c.pipeline('FT.DROPINDEX i DD', 'EXISTS new:1', 'FT._LIST');
      assert.match(String(dropped), /another client has changed the index/);
      assert.deepEqual(rest, [1, ['i']]);
    }),
  );
