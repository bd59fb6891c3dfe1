// @isolation simulated
/**
 * The matrix of connection ends: what has run, and which replies have arrived, for each kind of wait and each kind of
 * end. `runs/end-scenes.ts` plays the cells, and `playCell` explains their notation. The columns are in the order
 * of its `ENDS`. A cell with `|` has a race, and both results are right.
 */
import assert from 'node:assert/strict';
import { laterTest, test, tiers } from '../../effort.ts';
import { ENDS, type EndName, isPossible, playCell, WAITS, type WaitName } from '../../runs/end-scenes.ts';

const ONE_NODE = `
  wait         half     FIN+RST  reset    QUIT     KILL     garbage  limit    timeout  away     shutdown
  nothing      wa:bwa   wa:b     wa:b     wa:bwae  wa:bwa   wa:bwaE  wa:bwa   wa:bwa   wa:bwa   wa:bwa
  disk         wa:bwa   wa:b     :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   w:bw     :b
  BLPOP        :b       :b       :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   :b       :b
  BLMOVE       :b       :b       :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   :b       :b
  pause        :b       :b       :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   :b       :b
  slow journal wa:bwa   wa:      :        wa:bwae  wa:      wa:bwaE  wa:      wa:bwa   :        :
  turn         wa:bwa   wa:b     w:b      wa:bwae  ~:b      wa:bwaE  wa:b     wa:bwa   wa:bwa   w:bw
  output       wa:bwa   wa:      :        wa:bwae  :        wa:bwaE  :b~|:    :        :        :`;

const THREE_NODES = `
  wait         half     FIN+RST  reset    QUIT     KILL     garbage  limit    timeout  away     shutdown
  nothing      wa:bwa   wa:b     wa:b     wa:bwae  wa:bwa   wa:bwaE  wa:bwa   wa:bwa   wa:bwa   wa:bwa
  disk         wa:bwa   wa:b     :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   w:bw     :b
  BLPOP        :b       :b       :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   :b       :b
  BLMOVE       :b       :b       :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   :b       :b
  WAIT         w:bw     w:b~     w:b~     wa:bwae  w:b~     wa:bwaE  w:b~     wa:bwa   w:b~     w:b~
  pause        :b       :b       :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   :b       :b
  remote pause :b       :b       :b       wa:bwae  :b       wa:bwaE  :b       wa:bwa   :bWA     :bWA
  forwarded    wa:bwa   wa:b     wa:b     wa:bwae  wa:b     wa:bwaE  wa:b     wa:bwa   wa:bwa   wa:bwa
  backpressure wa:bwa   wa:b     ~:b      wa:bwae  ~:b      wa:bwaE  wa:bw    wa:bwa   w:bw     wa:bwa
  slow journal wa:bwa   wa:      :        wa:bwae  wa:      wa:bwaE  wa:      wa:bwa   :        :
  turn         wa:bwa   wa:b     w:b      wa:bwae  ~:b      wa:bwaE  wa:b~    wa:bwa   w:bw     wa:bwa
  output       wa:bwa   wa:      w:       wa:bwae  :        wa:bwaE  wa:b~|:  :        :b~      :
  freeze       :        :        :        wa:bwae  wa:|:    wa:bwaE  :        :        :        wa:bwa`;

function rowsOf(table: string): Map<WaitName, string[]> {
  const rows = table.trim().split('\n').slice(1);
  return new Map(rows.map((row) => [row.slice(0, 15).trim() as WaitName, row.slice(15).split(/ +/)]));
}

async function checkRow(table: string, wait: WaitName, nodes: number, seed: number): Promise<void> {
  const row = rowsOf(table).get(wait)!;
  const ends = Object.keys(ENDS) as EndName[];
  assert.equal(row.length, ends.length);
  for (const [i, end] of ends.entries()) {
    const { result } = await playCell({ wait, end, nodes, seed });
    assert.ok(row[i].split('|').includes(result), `${end} gives ${result} and not ${row[i]}, with the seed ${seed}`);
  }
}

test('each end of a connection has its recorded effect on a command that waits for the disk', () =>
  checkRow(ONE_NODE, 'disk', 1, 1));

for (const [nodes, table] of [
  [1, ONE_NODE],
  [3, THREE_NODES],
] as const)
  for (const wait of Object.keys(WAITS) as WaitName[])
    if (isPossible(wait, nodes))
      laterTest(`the ends of a connection that waits for: ${wait}, with ${nodes} nodes`, async () => {
        for (const seed of tiers([], [2], [3, 4])) await checkRow(table, wait, nodes, seed);
      });
