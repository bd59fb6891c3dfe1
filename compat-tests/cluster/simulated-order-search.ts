/**
 * Plays many seeds of `simulated-order.ts`, and reports those that fail:
 *   npm run sim:order -- --seeds 1-500 [--faults pause,kill,stutter] [--mean MS] [--nodes N] [--together SHARE]
 */
import { parseArgs } from 'node:util';
import { findDisorder } from './simulated-order.ts';

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '1-100' },
    faults: { type: 'string', default: 'pause,kill' },
    mean: { type: 'string', default: '4' },
    nodes: { type: 'string', default: '3' },
    together: { type: 'string', default: '0.3' },
  },
});
const [first, last = first] = values.seeds.split('-').map(Number);
const trouble = {
  pause: values.faults.includes('pause'),
  kill: values.faults.includes('kill'),
  stutter: values.faults.includes('stutter'),
  meanMs: Number(values.mean),
  nodes: Number(values.nodes),
  together: Number(values.together),
};
let failed = 0;
for (let seed = first; seed <= last; seed++) {
  const found = await findDisorder(seed, trouble);
  if (found === null) continue;
  failed++;
  console.log(found);
}
console.log(`${last - first + 1} runs, ${failed} failed`);
process.exit(failed > 0 ? 1 : 0);
