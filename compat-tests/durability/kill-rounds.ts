/** Kills a server at random moments under load, and compares what it has after each restart with a `Ledger`. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { SEED } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { Prng } from '../harness/prng.ts';
import { sleep } from '../harness/waiting.ts';
import { Ledger } from './ledger.ts';
import { startOn, stopCleanly } from './on-disk.ts';

export interface Rounds {
  appendfsync: 'always' | 'everysec' | 'no';
  /** For each round, the range of the time for which the load goes on before the kill, in ms. */
  loadMs: readonly (readonly [least: number, most: number])[];
}

/** Every second round may last beyond the first fold, which begins at the earliest 2 s after the first write. */
export const roundsOf = (count: number): Rounds['loadMs'] =>
  Array.from({ length: count }, (_, round) => [200, round % 2 === 0 ? 1100 : 2400]);

export async function killUnderLoad(t: TestContext, { appendfsync, loadMs }: Rounds): Promise<void> {
  const random = new Prng(SEED);
  const ledger = new Ledger();
  const node = await startOn(t, temporaryDirectory(t), { appendfsync });
  let replays = 0;
  for (const [round, [least, most]] of loadMs.entries()) {
    if (round > 0) await node.restart();
    const stopLoad = await ledger.begin(node.port);
    await sleep(least + random.int(most - least));
    const died = performance.now();
    await node.kill();
    await stopLoad();

    await node.restart();
    if (Number((await node.info('dynamo')).get('replayed_events')) > 0) replays++;
    await ledger.check(node.port, died);
    // Every second round crashes again right after the replay.
    if (round % 2 === 0) await stopCleanly(node);
    else await node.kill();
  }
  assert.ok(replays > 0, 'some round had something to replay');
  t.diagnostic(`${ledger.acknowledged} keys held`);
}
