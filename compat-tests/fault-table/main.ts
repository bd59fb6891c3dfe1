/**
 * Measures the table in docs/CONSISTENCY.md#under-faults. For each kind of fault a new cluster of real processes serves
 * the same work twice at once: on ordinary keys in the cache profile, and on the keys of a group. A second cluster then
 * serves it in the durable profile. The nodes are struck in turn, one at a time.
 *
 *   npm run faults                         about fourteen minutes (npm run build comes first)
 *   npm run faults -- --seconds 20         for each kind of fault and each cluster (default: 120)
 *   npm run faults -- --nodes 5            (default: 3)
 *   npm run faults -- --faults cuts        some of: kills pauses cuts
 *   npm run faults -- --profiles durable   some of: cache linearizable durable
 *   npm run faults -- --seed 42            it decides the commands and how long the faults last, but not their timing
 *
 * It needs a quiet machine: nodes that can't keep up with the clients' rate show as commands that have timed out.
 * The table goes to stdout, and the faults and errors to stderr. The exit code is 1 if anything is lost or false, or if
 * a group has answered as one Redis would not. It is also 1 if a kill or a pause has left a write to a group in doubt
 * for a client of another node.
 */
import { parseArgs } from 'node:util';
import type { Directives } from '../../src/index.ts';
import { Prng } from '../harness/prng.ts';
import { UNTIL_EXIT } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { reasonOf, sleep } from '../harness/waiting.ts';
import { disturb, type PassingFault, timeToAgree } from '../nemesis/faults.ts';
import { Clients } from './clients.ts';

const KINDS = new Map<string, PassingFault>([
  ['kills', 'kill'],
  ['pauses', 'pause'],
  ['cuts', 'isolate'],
]);
/** A cluster's directives, and the profiles that it serves at once. A profile's keys begin with its name. */
interface Setup {
  directives: Directives;
  profiles: string[];
}
const SETUPS: Setup[] = [
  { directives: { 'linearizable-keys': ['group', 'linearizable:'] }, profiles: ['cache', 'linearizable'] },
  { directives: { appendfsync: 'always', 'write-min-nodes': 2, 'read-min-nodes': 2 }, profiles: ['durable'] },
];
const PROFILES = SETUPS.flatMap(({ profiles }) => profiles);
/** A fault lasts between these, and the next comes so long after its end, in ms. */
const SHORTEST_MS = 1000;
const LONGEST_MS = 4000;
const REST_MS = 3000;
const HEADER = [
  '| faults | profile | commands | refused | in doubt | lost or false | given twice | stale reads |',
  '|---|---|---:|---:|---:|---:|---:|---:|',
];

const { values: flags } = parseArgs({
  options: {
    seconds: { type: 'string', default: '120' },
    nodes: { type: 'string', default: '3' },
    faults: { type: 'string', default: [...KINDS.keys()].join(',') },
    profiles: { type: 'string', default: PROFILES.join(',') },
    seed: { type: 'string', default: '1' },
  },
});
const [seconds, nodes, seed] = [flags.seconds, flags.nodes, flags.seed].map(Number);
const kinds = flags.faults.split(',');
const wanted = flags.profiles.split(',');
const areNamesKnown = kinds.every((kind) => KINDS.has(kind)) && wanted.every((name) => PROFILES.includes(name));
if (!(seconds > 0 && Number.isInteger(nodes) && nodes >= 3 && seed >= 0) || !areNamesKnown) {
  console.error(
    `expected --seconds above 0, --nodes from 3, --seed from 0, --faults of ${[...KINDS.keys()].join(',')}, --profiles of ${PROFILES.join(',')}`,
  );
  process.exit(2);
}

interface Row {
  text: string;
  isWrong: boolean;
}

async function measure(kind: string, setup: Setup): Promise<Row[]> {
  const profiles = setup.profiles.filter((name) => wanted.includes(name));
  if (profiles.length === 0) return [];
  const prng = new Prng(seed);
  // with more nodes than copies, replicas are compared partition by partition
  const partitions = nodes > 3 ? { 'cluster-partitions': 64 } : {};
  const directives = { ...setup.directives, ...partitions };
  const cluster = await startNodes(UNTIL_EXIT, { count: nodes, mode: 'process', directives });
  const all = profiles.map((name) => new Clients(cluster.nodes, `${name}:`, seed));
  try {
    await Promise.all(all.map((clients) => clients.start()));
    await sleep(REST_MS);
    let faults = 0;
    for (const until = performance.now() + seconds * 1000; performance.now() < until; faults++) {
      const holdMs = SHORTEST_MS + prng.int(LONGEST_MS - SHORTEST_MS);
      for (const clients of all) clients.victim = faults % nodes;
      console.error(await disturb(KINDS.get(kind)!, cluster.nodes[faults % nodes], holdMs, { cluster, prng }));
      await sleep(REST_MS);
    }
    await Promise.all(all.map((clients) => clients.stop()));
    console.error(`  all replicas agree after ${await timeToAgree(cluster)} ms`);
    return await Promise.all(all.map((clients, i) => rowOf(faults, kind, profiles[i], clients)));
  } finally {
    for (const clients of all) clients.close();
    await cluster.stop();
  }
}

async function rowOf(faults: number, kind: string, name: string, clients: Clients): Promise<Row> {
  const isGroup = name === 'linearizable';
  const { tally, errors, inDoubtElsewhere } = clients;
  const remains = await clients.remains();
  const [lost, twice] = [tally.lostOrFalse(remains), tally.givenTwice(remains)];
  for (const [text, n] of errors) console.error(`  ${name}: ${n} x ${text}`);
  console.error(`  ${name}: ${inDoubtElsewhere} writes were in doubt at the nodes that were not struck`);
  const isFailoverVisible = kind !== 'cuts' && inDoubtElsewhere > 0;
  const counts = [tally.operations, tally.refused, tally.inDoubt, lost, twice, tally.stale];
  return {
    text: `| ${[`${faults} ${kind}`, name, ...counts.map((n) => n.toLocaleString('en-US'))].join(' | ')} |`,
    isWrong: lost > 0 || (isGroup && (twice + tally.stale > 0 || isFailoverVisible)),
  };
}

const rows: Row[] = [];
for (const kind of kinds) {
  const failed = (error: unknown) => [{ text: `| ${kind} | not measured: ${reasonOf(error)} |`, isWrong: true }];
  for (const setup of SETUPS) rows.push(...(await measure(kind, setup).catch(failed)));
}
console.log([...HEADER, ...rows.map((row) => row.text)].join('\n'));
process.exit(rows.some((row) => row.isWrong) ? 1 : 0);
