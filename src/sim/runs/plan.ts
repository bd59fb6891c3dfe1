/**
 * Draws the plan of a random run from its seed: the shape of the cluster, its features, its faults, its directives and
 * its limits. Each seed turns on a random subset (swarm testing), because a run with everything at once hides rare
 * cases. One fault keeps ending the state that another needs, and each command gets too small a share.
 */

import type { Placement } from '../clients/contest.ts';
import { type KeyClass, USUAL } from '../clients/workload.ts';
import { mix } from '../cluster.ts';
import { drawLimits } from '../faults/limits.ts';
import { type Fault, NAMED_FAULTS } from '../faults/nemesis.ts';
import { SeededRandom } from '../world/random.ts';
import type { RunOptions } from './run.ts';

export const FEATURES = {
  keys: 'clients with fixed kinds of keys, whose writes are judged under every fault',
  contests: 'generated commands on ordinary keys',
  group: 'generated commands on the keys of a group',
  chatter: 'all other commands',
  scripts: 'scripts that compute for up to three seconds',
  stall: 'clients that stop reading',
  hangup: 'clients that disconnect in the middle of a command',
  encodings: 'small compact encodings',
  cache: 'little memory, so that keys move to the disk',
  directives: 'other values of some directives',
  parts: 'messages between nodes in small parts',
  mixed: 'joins and leaves during other faults',
  regroup: 'changes of the list of groups',
  effects: 'clients that listen to the keyspace events and invalidations of generated commands',
} as const;

export type Feature = keyof typeof FEATURES;

/** What the command line has fixed. The seed draws the rest. */
export interface Wishes extends Partial<RunOptions> {
  features?: readonly Feature[];
}

const SHAPES: RunOptions['nodes'][] = [1, 1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, [1, 1], [3, 1], [2, 2]];
/** The shares of all faults that a run may have. */
const FAULT_SHARES = [0, 0.06, 0.1, 0.2, 0.5];
/** The classes of keys that a run may have beyond the usual ones. */
const MORE_CLASSES: KeyClass[] = ['m', 'h', 'f', 'l', 't', 'q', 'z', 's', 'o', 'p', 'j', 'g', 'n', 'u'];
const SECONDS = 20;
/** The share of the runs that have the feature `regroup`. */
const REGROUP_SHARE = 0.25;
/** The share of the runs that have the feature `effects`. The others take the paths of a node without listeners. */
const EFFECTS_SHARE = 0.6;

/** Directives, each with the values to choose from. */
type Choices = Readonly<Record<string, readonly (string | number)[]>>;

const ENCODINGS: Choices = {
  'hash-max-listpack-entries': [0, 1, 3],
  'hash-max-listpack-value': [1, 16],
  'list-max-listpack-size': [1, 2, 4],
  'set-max-intset-entries': [0, 2],
  'set-max-listpack-entries': [0, 1, 3],
  'set-max-listpack-value': [1, 16],
  'zset-max-listpack-entries': [0, 1, 3],
  'zset-max-listpack-value': [1, 16],
  'hll-sparse-max-bytes': [0, 20],
  'stream-node-max-entries': [1, 2],
};

const DIRECTIVES: Choices = {
  'cluster-coordinators': ['one', 'auto'],
  'notify-keyspace-events': ['KEA'],
  'tracking-table-max-keys': [1, 4],
  'slowlog-log-slower-than': [0],
  'latency-monitor-threshold': [1],
};

export function drawPlan(seed: number, wishes: Wishes = {}): RunOptions & { features: readonly Feature[] } {
  // Each part has its own random numbers, so fixing one part leaves the others as the seed draws them.
  const [forLimits, forShape, forFeatures, forFaults, forKeys] = [7, 8, 9, 10, 11].map(
    (n) => new SeededRandom(mix(seed, n)),
  );
  const mayRegroup = !wishes.linearizable && new SeededRandom(mix(seed, 14)).next() < REGROUP_SHARE;
  const features = wishes.features ?? [
    ...drawFeatures(forFeatures, wishes.workload !== undefined),
    ...((wishes.regroup ?? mayRegroup) ? (['regroup'] as const) : []),
    ...(new SeededRandom(mix(seed, 16)).next() < EFFECTS_SHARE ? (['effects'] as const) : []),
  ];
  const regroup = !wishes.linearizable && (wishes.regroup ?? features.includes('regroup'));
  const has = (feature: Feature) => features.includes(feature);
  const choose = (feature: Feature, choices: Choices, share: number) => {
    const random = new SeededRandom(mix(seed, 100 + Object.keys(FEATURES).indexOf(feature)));
    const names = has(feature) ? random.subset(Object.keys(choices), share) : [];
    return names.map((name) => [name, String(random.pick(choices[name]))]);
  };
  const faults = wishes.faults ?? forFaults.subset(NAMED_FAULTS, forFaults.pick(FAULT_SHARES));
  const nodes = wishes.nodes ?? shapeFor(faults, forShape.pick(SHAPES));
  const limits = { ...drawLimits(forLimits) };
  // A long script makes each turn of the event loop last 60 ms. Short turns would then slow a healthy link to 11 KB/s.
  if (has('scripts')) delete limits['link-turn-bytes'];
  // A long script can make its node hand over its keys. A few cached replies can't prove that the script wrote nothing.
  if (has('scripts')) delete limits['reply-cache-ring-bytes'];
  // A link between sites would carry one small fragment in each round trip, which is less than the clients write.
  if (has('parts') && typeof nodes !== 'number') delete limits['link-hold-bytes'];
  const placements: Placement[] = [];
  if (has('contests')) placements.push('tagged', 'spread', 'spread');
  if (has('group')) placements.push('group', 'group');
  const encodings = choose('encodings', ENCODINGS, 0.6);
  const more = forKeys.subset(MORE_CLASSES, 0.25).map((kind) => [kind, 20]);
  const workload = {
    classes: { ...USUAL.classes, ...Object.fromEntries(more) },
    awaitsLateReplies: true,
    bursts: forKeys.pick([0, 0.3]),
    thinkMs: forKeys.pick([USUAL.thinkMs, 60, 100, 200]),
    ...wishes.workload,
  };
  return {
    seed,
    nodes,
    seconds: SECONDS,
    faults,
    limits,
    mixed: has('mixed'),
    linearizable: typeof nodes === 'number' && forShape.next() < 0.1 && !regroup,
    ...wishes,
    regroup,
    features,
    workload: has('keys') ? workload : { clients: 0 },
    commands: {
      placements,
      chatters: has('chatter') ? 2 : 0,
      stalls: has('stall'),
      hangsUp: has('hangup'),
      longScripts: has('scripts') ? 0.15 : 0,
      encodings,
      listens: has('effects') && placements.length > 0,
    },
    cluster: {
      scriptsTakeTime: has('scripts'),
      ...(has('parts') && { partBytes: 300 }),
      ...wishes.cluster,
      settings: [
        ...encodings,
        ...choose('cache', { maxmemory: ['64kb', '200kb', '1mb'] }, 1),
        ...choose('scripts', { 'busy-reply-threshold': [20, 200, 1000] }, 0.9),
        ...choose('directives', DIRECTIVES, 0.4),
      ],
    },
  };
}

/** Adds a third site if a site may be forgotten, so that the remaining sites can differ in what they have from it. */
function shapeFor(faults: readonly Fault[], shape: RunOptions['nodes']): RunOptions['nodes'] {
  return typeof shape !== 'number' && faults.includes('site-forget') ? [...shape, 1] : shape;
}

/** @param needsKeys true if the command line asks for certain classes of keys */
function drawFeatures(random: SeededRandom, needsKeys: boolean): Feature[] {
  const all = (Object.keys(FEATURES) as Feature[]).filter((feature) => !['regroup', 'effects'].includes(feature));
  for (;;) {
    const features = all.filter((feature) => random.next() < 0.4 || (needsKeys && feature === 'keys'));
    if (features.some((feature) => ['keys', 'contests', 'group'].includes(feature))) return features;
  }
}
