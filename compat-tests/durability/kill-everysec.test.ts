// @isolation exclusive
/**
 * Under `everysec`, kill -9 loses only the last writes. The bound is in real time, so nothing else may run meanwhile.
 */
import { effort, longTest } from '../../src/sim/effort.ts';
import { killUnderLoad, roundsOf } from './kill-rounds.ts';

/** A write is in the journal this long after its acknowledgement, in ms (see the docs). */
const EVERYSEC_MS = 50;

longTest('kill -9 loses no acknowledged write under everysec', (t) =>
  killUnderLoad(t, { appendfsync: 'everysec', mayLoseMs: EVERYSEC_MS, loadMs: roundsOf(effort(2, 4)) }),
);
