/**
 * Writes the text of a node's `gramme.conf`. Its first block describes the node, and the rest is the same on all nodes.
 * A further node gets the rest from an existing file, so that it has the operator's edits too.
 */
import { hash } from 'node:crypto';
import * as path from 'node:path';
import { formatAddress } from '../../base/address.ts';
import { type Config, quoteWord } from '../../config/config.ts';
import { literalPattern } from '../../platform/os/file-patterns.ts';
import { type KeyGroups, splitGroups } from '../../ring/key-groups.ts';
import type { Host } from './hosts.ts';

export const PORTS = { client: 6379, bus: 16_379, sentinel: 26_379, metrics: 9121 } as const;
export const MASTER_NAME = 'mymaster';

/** What the operator has chosen for a new cluster. */
export interface Choices {
  readonly hosts: readonly Host[];
  readonly isDurable: boolean;
  /** The value of `maxmemory`, or null if no key is to be evicted. */
  readonly cacheSize: string | null;
  readonly groups: KeyGroups;
}

export interface Secrets {
  readonly cluster: string;
  readonly ops: string;
  readonly app: string;
}

const INSTALLED_FOLDER = '/etc/gramme';
const OWN_HEADING = '# This node. Only this block differs between the nodes.';
/** The directives that would be wrong in the file of another node, in addition to those of the first block. */
const OF_ONE_NODE = /^(cluster-(announce-.*|zone)|site-announce)$/;
/** Returns true for a `metrics-bind` with an address that other machines lack. */
export const bindsOwnAddress = (line: string): boolean =>
  /^\s*metrics-bind\s+(?!["']?(\*|0\.0\.0\.0|::1?|127\.0\.0\.1|localhost)["']?\s*$)\S/i.test(line);

/**
 * Returns the first block.
 * @param localFolder the absolute path of the node's folder in a rehearsal, and otherwise null
 */
function ownLines({ name, isAddress }: Host, localFolder: string | null): string[] {
  const file = (name: string) => quoteWord(path.join(localFolder ?? INSTALLED_FOLDER, name));
  return [
    // On its own machine the host's name may resolve to a loopback address, or to an address that a NAT has.
    `bind ${localFolder === null ? '* -::*' : name}`,
    `cluster-announce-ip ${name}`,
    ...(isAddress ? [] : [`cluster-announce-hostname ${name}`]),
    `cluster-host ${name}`,
    `tls-cert-file ${file('node.crt')}`,
    `tls-key-file ${file('node.key')}`,
    `tls-ca-cert-file ${file('ca.crt')}`,
    ...(localFolder === null ? [] : [`dir ${file('data')}`, `metrics-bind ${name}`]),
  ];
}

/** A single server that gets further nodes gets this file too, because its `gramme.conf` is never overwritten. */
export const GROWN_FILE = 'grown.conf';
/** Unlike a plain path, a pattern may match nothing. */
const GROWN_PATTERN = '[g]rown.conf';
/** Earlier releases wrote this line above `cluster-founders`. A further node gets neither of the two. */
const MAJORITY_HEADING =
  '# It takes a majority of the nodes to found the cluster. So a node that has lost its disk does not serve alone.';
const INCLUDE_HEADING = '# gramme init --add writes this file when the cluster grows.';
const GROWN_HEADING =
  '# The cluster has grown to these nodes. It takes all of them to found another, so an empty node waits for this one.';

/** The lines of the durable profile that concern several nodes. They ask for no more nodes than there are members. */
const MINIMUMS = ['write-min-nodes 2', 'read-min-nodes 2'];

/** Returns the lines of the durable profile that a durable node's configuration does not set to any value. */
export function lackingMinimums(config: Config): string[] {
  return config.get('appendfsync') === 'always' ? MINIMUMS.filter((line) => !config.isGiven(line.split(' ')[0])) : [];
}

/**
 * Returns the lines of a node whose cluster has grown.
 * @param seeds the bus addresses of all nodes, including the new ones
 * @param minimums the result of `lackingMinimums`
 */
export function grownText(seeds: readonly string[], minimums: readonly string[]): string {
  return `${[GROWN_HEADING, `cluster-seeds ${seeds.join(' ')}`, ...minimums].join('\n')}\n`;
}

function growthBlock({ length }: readonly Host[], localFolder: string | null): string {
  if (length > 1) return '';
  const folder = literalPattern(localFolder ?? INSTALLED_FOLDER);
  return `${INCLUDE_HEADING}
include ${quoteWord(`${folder}/${GROWN_PATTERN}`)}`;
}

function profileBlock({ isDurable }: Choices): string {
  if (!isDurable) return '# The cache profile: a write is on disk within a second of its reply.\nappendfsync everysec';
  return `# The durable profile: a write is on disk before its reply. With several members, each write and read needs two.
appendfsync always
${MINIMUMS.join('\n')}`;
}

function sharedBlocks(choices: Choices, secrets: Secrets, localFolder: string | null): string[] {
  const { hosts, cacheSize, groups } = choices;
  const digestOf = (password: string) => hash('sha256', password);
  const groupLine = (group: string) => `linearizable-keys ${group.split(' ').map(quoteWord).join(' ')}`;
  return [
    `# Clients and nodes connect only with TLS. Clients need a password, but no certificate.
port 0
tls-port ${PORTS.client}
tls-auth-clients no
tls-cluster yes`,
    `# The nodes find each other at the bus addresses of the seeds, and join without waiting for an operator.
cluster-port ${PORTS.bus}
cluster-seeds ${hosts.map(({ name }) => formatAddress(name, PORTS.bus)).join(' ')}
cluster-auto-join yes
cluster-secret ${secrets.cluster}`,
    growthBlock(hosts, localFolder),
    `# ops is for you and the gramme tool, and app is for your programs. These are the hashes of their passwords.
user default off
user ops on #${digestOf(secrets.ops)} ~* &* +@all
user app on #${digestOf(secrets.app)} ~* &* +@all -@admin +client|list +role -flushall -flushdb`,
    `# Every node also acts as a Sentinel. With up to three nodes, one of them runs all commands and is the master.
sentinel-master-name ${MASTER_NAME}
sentinel-port ${PORTS.sentinel}
sentinel-tls yes`,
    `# Probes and Prometheus. This port has no password, so it is closed to other machines until you set metrics-bind.
metrics-port ${PORTS.metrics}`,
    profileBlock(choices),
    cacheSize === null
      ? ''
      : `# Above this size, a node evicts the least recently used keys.\nmaxmemory ${cacheSize}\nmaxmemory-policy allkeys-lru`,
    groups.isEmpty
      ? ''
      : [
          '# Each key group has a name, and the prefixes of its keys.',
          ...splitGroups(groups.groupsText).map(groupLine),
        ].join('\n'),
    groups.colocation.isEmpty
      ? ''
      : `# These keys share one slot, so that commands on several of them stay fast in a larger cluster.\ncolocated-keys ${groups.colocation.prefixes.map(quoteWord).join(' ')}`,
  ].filter((block) => block !== '');
}

/** Returns the file of a new cluster's node. */
export function configFor(host: Host, localFolder: string | null, choices: Choices, secrets: Secrets): string {
  return `${[[OWN_HEADING, ...ownLines(host, localFolder)].join('\n'), ...sharedBlocks(choices, secrets, localFolder)].join('\n\n')}\n`;
}

/**
 * Returns the file of a further node. Both that file and `model`, the file of another node, have a character for each
 * byte.
 * @param growth the result of `grownText`
 */
export function configLike(model: string, host: Host, localFolder: string | null, growth: string): string {
  const directiveOf = (line: string) => /^[ \t]*([\w-]*)/.exec(line)![1].toLowerCase();
  const own = ownLines(host, localFolder);
  const replaced = new Set([...own.map(directiveOf), 'cluster-seeds', 'cluster-founders']);
  const headings = [OWN_HEADING, MAJORITY_HEADING, INCLUDE_HEADING, GROWN_HEADING];
  const isShared = (line: string) =>
    !headings.includes(line) &&
    !replaced.has(directiveOf(line)) &&
    !OF_ONE_NODE.test(directiveOf(line)) &&
    !bindsOwnAddress(line) &&
    !(directiveOf(line) === 'include' && line.includes(GROWN_PATTERN));
  const head = [OWN_HEADING, ...own].map((line) => Buffer.from(line).latin1Slice());
  return [...head, ...model.split(/\r?\n/).filter(isShared), '', growth].join('\n').replace(/\n{3,}/g, '\n\n');
}
