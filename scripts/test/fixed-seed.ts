/** Loaded before files with property tests: the same run tries the same cases. */
import * as fc from 'fast-check';
import { SEED } from '../../src/sim/effort.ts';

fc.configureGlobal({ seed: SEED });
