/** Finds what is wrong with a cluster. Each problem is a sentence, with advice on what to do about it. */
import { describeOff, isOff } from '../../causality/node-time.ts';
import { DAMAGE_ADVICE, DOUBT_ADVICE, type Problem, WRITES_ADVICE } from '../../status/health.ts';
import { diskFindings } from './disks.ts';
import { RENEW_ADVICE } from './security.ts';
import type { ClusterStatus, NodeStatus } from './status-model.ts';

const ADVICE: Record<Exclude<NodeStatus['reason'], ''>, { what: string; advice: string }> = {
  'process down': {
    what: 'is not running',
    advice: 'start it again, and it catches up on the writes that it has missed',
  },
  'host down': { what: 'is on a machine that does not answer', advice: 'start the machine, or look at the network' },
  'no answer': {
    what: 'does not answer',
    advice: 'look at its log, and at the network and firewalls between you and it',
  },
  'other password': {
    what: 'refuses the password that the other nodes take',
    advice: 'give all nodes the same requirepass and users',
  },
  'certificate expired': { what: 'has an expired certificate', advice: `${RENEW_ADVICE}; --insecure shows its state` },
  replaced: {
    what: 'has been replaced: another node answers at its address',
    advice:
      'start it with its data if that still exists, or finish the replacement with gramme plan --remove ID and gramme commit (docs/MEMBERS.md)',
  },
};

const CLOCK_ADVICE = 'set the clock, and keep it right with NTP';

export function problemsOf({ nodes }: ClusterStatus): Problem[] {
  const members = nodes.filter((n) => n.member);
  return [
    ...members.flatMap((n) => (n.reason === '' ? [] : [absenceOf(n, n.reason, members)])),
    ...findDuplicateNodes(nodes),
    ...nodes.filter((n) => n.disk !== '').map((n) => about(n, `takes no writes: ${n.disk}`, WRITES_ADVICE)),
    ...diskFindings(nodes, 'problem'),
    ...nodes.filter((n) => n.damage).map((n) => about(n, `has damage: ${n.damage}`, DAMAGE_ADVICE)),
    ...nodes.filter((n) => n.doubt).map((n) => about(n, `may not show all keys: ${n.doubt}`, DOUBT_ADVICE)),
    ...findClockSkew(nodes.filter((n) => n.up)),
    ...findMissingLinks(members),
  ];
}

const about = (n: NodeStatus, what: string, advice: string): Problem => ({ what: `${n.address} ${what}`, advice });

const LEFTOVER_ADVICE =
  'make backups with gramme backup, and move these files away; SAVE and BGSAVE fail until then (docs/MIGRATING.md)';

/** Finds the nodes that still have Redis's files. That is only a warning, because the files are the way back. */
export function leftoverWarnings(nodes: readonly NodeStatus[]): Problem[] {
  return nodes
    .filter((n) => n.redisFiles !== '')
    .map((n) => about(n, `has Redis's files, which it does not update: ${n.redisFiles}`, LEFTOVER_ADVICE));
}

/** The second line of advice for a member that may be lost. Its replacement keeps the number of copies. */
const IF_LOST =
  'if it is lost for good, replace it (docs/MEMBERS.md): start a new node, then gramme plan --remove ID and gramme commit';

function absenceOf(n: NodeStatus, reason: keyof typeof ADVICE, members: readonly NodeStatus[]): Problem {
  const { what, advice } = ADVICE[reason];
  const mayBeLost = !['replaced', 'other password', 'certificate expired'].includes(reason);
  // Without a majority, a commit must remove all absent members at once.
  const absent = members.filter((member) => member.reason !== '');
  const survivor = 2 * absent.length >= members.length && members.find((member) => member.reason === '');
  const ids = (survivor ? absent : [n]).map(({ id }) => id.slice(0, 8)).join(' ');
  const steps = `plan --remove ${ids} and gramme commit${survivor ? `, both at ${survivor.address}` : ''}`;
  const text = mayBeLost ? `${advice}\n${IF_LOST}` : advice;
  return about(n, what, text.replace('plan --remove ID and gramme commit', steps));
}

/** Finds two processes that run with the data of one node. */
function findDuplicateNodes(nodes: readonly NodeStatus[]): Problem[] {
  return nodes.flatMap((n) => {
    const other = n.troubles[n.id] ?? '';
    if (other === '') return [];
    return [
      about(
        n,
        `runs with the data directory of another server, or with a copy of it; the other's bus is at ${other}`,
        'one of the two answers -CLUSTERDOWN: stop that one, and start it with an empty directory',
      ),
    ];
  });
}

function findClockSkew(up: readonly NodeStatus[]): Problem[] {
  const offsets = up.map((n) => n.clockOffset).sort((a, b) => a - b);
  const usual = offsets[offsets.length >> 1] ?? 0;
  return up.flatMap((n) => {
    const offMs = (n.clockOffset - usual) * 1000;
    if (isOff(offMs))
      return [about(n, `has a clock that is ${describeOff(offMs)}: keys expire at the wrong time there`, CLOCK_ADVICE)];
    return n.clockTrouble ? [about(n, `reports: ${n.clockTrouble}`, CLOCK_ADVICE)] : [];
  });
}

/** Finds pairs of nodes that run but have no link. */
function findMissingLinks(members: readonly NodeStatus[]): Problem[] {
  const up = members.filter((n) => n.up);
  const pairs = up.flatMap((n, i) =>
    up
      .slice(i + 1)
      .filter((m) => n.sees[m.id] !== 'alive' && m.sees[n.id] !== 'alive')
      .map((m) => [n, m]),
  );
  return pairs.map(([n, m]) => {
    const says = (a: NodeStatus, b: NodeStatus) =>
      a.troubles[b.id] ? [`${a.address} reports about ${b.address}: ${a.troubles[b.id]}`] : [];
    const hasCut = (a: NodeStatus, b: NodeStatus) =>
      a.sees[b.id] === 'cut'
        ? [`${a.address} has cut the link on purpose: run DYNAMO LINKS HEAL ${b.id.slice(0, 8)} there`]
        : [];
    const cuts = [...hasCut(n, m), ...hasCut(m, n)];
    const reasons = cuts.length > 0 ? cuts : [...says(n, m), ...says(m, n)];
    return {
      what: `${n.address} and ${m.address} run, but don't reach each other`,
      advice:
        reasons.length > 0
          ? reasons.join('; ')
          : 'their logs say why: the network, cluster-secret, or certificates of different authorities',
    };
  });
}
