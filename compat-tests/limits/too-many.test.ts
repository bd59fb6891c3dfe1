// @isolation process
/** Of all that clients choose the number of (`structures.ts`), what can't move to disk is refused at its limit. */
import assert from 'node:assert/strict';
import { systemHost } from '../../src/platform/os/system.ts';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { startNode } from '../harness/start.ts';
import { expectNoError, Growth, STRUCTURES } from './structures.ts';

const MB = 2 ** 20;

const LIMITED = STRUCTURES.filter(({ limit }) => limit !== undefined);
const USUAL = LIMITED.filter(({ name }) => name === 'watched keys' || name === 'scripts');
const OTHERS = LIMITED.filter((structure) => !USUAL.includes(structure));

for (const structure of cases(USUAL, OTHERS))
  scaledTest(`too many ${structure.name} are refused, and nobody else is`, async (t) => {
    const { error, release } = structure.limit!;
    t.mock.method(systemHost, 'totalMemoryBytes', () => 128 * MB);
    const growth = await Growth.begin(t, (await startNode(t)).port, structure);
    assert.match((await growth.growTo(2 * structure.count, 40_000)) ?? 'nothing was refused', error);
    const small = ['WATCH a', 'MULTI', 'SET a 1', 'EVAL return(1) 0', 'EXEC', 'ACL SETUSER default on', 'SUBSCRIBE a'];
    await expectNoError(
      growth.other,
      small.map((line) => line.split(' ')),
    );
    await expectNoError(growth.owner, release);
    await expectNoError(growth.owner, structure.add('again', growth.items));
  });
