/**
 * Finds certificates that expire, and tells how far a change of the secret, of TLS or of the certificate authority has
 * got (docs/SECURITY.md#changes-node-by-node). Such a change is a warning until it is finished, so it never holds up a
 * rolling restart.
 */
import { duration, type Problem } from '../../status/health.ts';
import { addressesOf, type MemberInfo } from './settings.ts';
import type { NodeStatus } from './status-model.ts';

/** A certificate that expires within this many seconds gets a warning. */
const EXPIRY_WARNING_SECONDS = 30 * 86_400;
export const RENEW_ADVICE = 'give the node a new certificate (docs/SECURITY.md, "Renewing certificates")';

type Node = Pick<NodeStatus, 'id' | 'address' | 'member' | 'up' | 'sees'>;

/** A change in two passes. The first lets each node use the new form, and the second makes it refuse the old one. */
interface Change {
  /** The field of `INFO` that is 1 at a node between its two passes, and the field that lists its outdated links. */
  flag: string;
  links: string;
  old: string;
  firstPass: string;
  secondPass: string;
}

const CHANGES: readonly Change[] = [
  {
    flag: 'secret_changing',
    links: 'links_with_old_secret',
    old: 'the old secret',
    firstPass: 'give these nodes the same cluster-new-secret as the others',
    secondPass: 'put the new secret into cluster-secret, and clear cluster-new-secret',
  },
  {
    flag: 'tls_optional',
    links: 'links_without_tls',
    old: 'plain text',
    firstPass: 'give these nodes their certificates, and make TLS optional there. If they have both, the logs say why',
    secondPass: 'change optional to yes in tls-cluster or tls-replication',
  },
];

const listOf = (field = '') => field.split(',').filter(Boolean);

/** Returns true if the node has a link with every node of every other site. */
function reachesAllSites({ info }: MemberInfo): boolean {
  const sites = Array.from({ length: Number(info['sites'] ?? 0) }, (_, i) => info[`site${i}`]);
  return sites.every((site) => /,nodes=(\d+),linked_nodes=\1,/.test(site));
}

/**
 * Reports the next step of a change that is under way.
 * @param isComplete true if all links are up, so that every node has shown which form it has
 */
function changeFindings(change: Change, reports: readonly MemberInfo[], isComplete: boolean): Problem[] {
  const { old, firstPass, secondPass } = change;
  const changing = reports.filter(({ info }) => info[change.flag] === '1');
  if (changing.length === 0) return [];
  const behind = [...new Set(changing.flatMap(({ info }) => listOf(info[change.links])))].sort();
  if (behind.length > 0)
    return [{ what: `${old} is still used on the links to ${behind.join(', ')}`, advice: firstPass }];
  if (!isComplete)
    return [
      { what: `${old} may still be needed by a node that is not reached`, advice: 'wait until all links are up' },
    ];
  const hasSites = reports.some(({ info }) => Number(info['sites']) > 0);
  return [
    {
      what: `${old} is no longer used, but is still accepted at ${addressesOf(changing)}`,
      advice: `${hasSites ? 'when no other site uses it either, ' : ''}${secondPass} (docs/SECURITY.md#changes-node-by-node)`,
    },
  ];
}

function renewalFindings({ address, info }: MemberInfo): Problem[] {
  const stuck = listOf(info['links_not_renewed']);
  if (stuck.length === 0) return [];
  return [
    {
      what: `the links from ${address} to ${stuck.join(', ')} can't be renewed: ${info['link_renewal_trouble']}`,
      advice: 'correct the TLS settings or the network before a node restarts, because such a link would stay down',
    },
  ];
}

function issuerFindings(reports: readonly MemberInfo[]): Problem[] {
  const issuers = [...Map.groupBy(reports, ({ info }) => info['tls_certificate_issuer'])].filter(([issuer]) => issuer);
  if (issuers.length < 2) return [];
  const sides = issuers.map(([issuer, side]) => `${issuer} at ${addressesOf(side)}`);
  return [
    {
      what: `the certificates are from different authorities: ${sides.join('; ')}`,
      advice: 'keep all of these authorities in tls-ca-cert-file until the certificates are from one',
    },
  ];
}

function expiryFindings(reports: readonly MemberInfo[], hasExpired: boolean): Problem[] {
  return reports.flatMap(({ address, info }) => {
    const seconds = Number(info['tls_certificate_expires_in_seconds'] || Number.POSITIVE_INFINITY);
    if (seconds >= EXPIRY_WARNING_SECONDS || seconds < 0 !== hasExpired) return [];
    const when = hasExpired
      ? `expired ${duration(-seconds)} ago, so new TLS connections fail`
      : `expires in ${duration(seconds)}`;
    return [{ what: `the certificate of ${address} ${when}`, advice: RENEW_ADVICE }];
  });
}

/**
 * Returns the problems and warnings about certificates and secrets.
 * @param answers the replies of the nodes that are up, by node id
 */
export function securityFindingsOf(
  nodes: readonly Node[],
  answers: ReadonlyMap<string, Pick<MemberInfo, 'info'>>,
): { problems: Problem[]; warnings: Problem[] } {
  const up = nodes.filter((node) => node.up);
  const reports = up.map(({ id, address }) => ({ address, info: answers.get(id)!.info }));
  const needed = nodes.filter((node) => node.up || node.member);
  const areLinked = needed.every((a) => needed.every((b) => a === b || a.sees[b.id] === 'alive'));
  const isComplete = areLinked && reports.every(reachesAllSites);
  return {
    problems: expiryFindings(reports, true),
    warnings: [
      ...expiryFindings(reports, false),
      ...CHANGES.flatMap((change) => changeFindings(change, reports, isComplete)),
      ...reports.flatMap(renewalFindings),
      ...issuerFindings(reports),
    ],
  };
}
