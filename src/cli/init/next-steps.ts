/** What `gramme init` tells the operator after it has written its files. No text here has a secret. */

import * as path from 'node:path';
import { shellWord } from '../../base/logged-text.ts';
import { VERSION } from '../../base/version.ts';
import type { Model } from './cluster-folder.ts';
import type { Host } from './hosts.ts';
import { bindsOwnAddress, type Choices, MASTER_NAME, PORTS } from './node-config.ts';
import { PROXY_STEPS } from './proxy-files.ts';

export interface Report {
  readonly paragraphs: readonly string[];
  readonly warnings: readonly string[];
}

export interface Written {
  /** The cluster's folder, as the operator has written it. */
  readonly out: string;
  /** The hosts whose files were written. */
  readonly hosts: readonly Host[];
  readonly isLocal: boolean;
  readonly expiry: Date;
  readonly authorityExpiry: Date;
}

/** A cluster has a lead only while every node holds every key. */
const MAX_NODES_WITH_LEAD = 3;

const NO_LEAD = `A fourth node ends the lead, which is the one node that runs all commands. With more than three nodes, each runs the
commands of its share of the keys. The cluster colocates the keys that scripts and transactions use together, so that these
stay fast. If those keys are too many, the fourth node waits, and 'gramme status' names the command to run.`;
const NO_METRICS_BIND =
  "metrics-bind is not copied, because it has another machine's address. Add it to each new gramme.conf, or Prometheus can't reach that node.";
const twoNodes = (isDurable: boolean) =>
  `With two nodes, one failure stops ${isDurable ? 'reads and writes' : 'key groups'}. Three nodes survive one failure.`;

/** With a stricter umask, npm would install a package that only root can read. Without scripts it compiles nothing. */
const INSTALL_PACKAGE = `sudo sh -c 'umask 022 && npm install --global --ignore-scripts ./gramme-${VERSION}.tgz'`;

const commands = (lines: readonly string[]) => lines.map((line) => `    ${line}`).join('\n');
const dayOf = (date: Date) => date.toISOString().slice(0, 'YYYY-MM-DD'.length);
const namesOf = ({ hosts }: Written) => hosts.map(({ name }) => name).join(', ');

/** Returns a path in the cluster's folder. It begins with `./` or `/`, so `.` and `scp` can't take it for anything else. */
function fileIn({ out }: Written, ...names: string[]): string {
  const file = path.join(out, ...names);
  return shellWord(/^(\.\.)?\//.test(file) ? file : `./${file}`);
}

/** Returns the command that starts one of the package's programs, in the way in which this one was started. */
function program(name: 'gramme' | 'gramme-server'): string {
  if (process.env['npm_command'] === 'exec') return `npx ${name}`;
  const folder = path.dirname(process.argv[1] ?? '');
  if (process.env['PATH']?.split(path.delimiter).includes(folder)) return name;
  const relative = path.relative('.', path.join(folder, name));
  return shellWord(relative.startsWith('..') || !relative.includes('/') ? path.join(folder, name) : relative);
}

/** Returns the commands that copy each node's folder to its machine, and run its script there. */
function installCommands(written: Written): string {
  return commands(
    written.hosts.map(({ folder, name }) => {
      const target = shellWord(name.includes(':') ? `[${name}]:` : `${name}:`);
      return `scp -r ${fileIn(written, folder)} ${target} && ssh -t ${name} sudo sh ${folder}/install.sh`;
    }),
  );
}

function startSteps(written: Written): string[] {
  const start = ({ folder }: Host) => `${program('gramme-server')} ${fileIn(written, folder, 'gramme.conf')}`;
  if (written.isLocal) return [`Start each node in a terminal of its own:\n${commands(written.hosts.map(start))}`];
  return [
    `Open these TCP ports:
    ${PORTS.client}   to your programs, and to the machines on which you run gramme
    ${PORTS.sentinel}  to Sentinel clients, which ask for the master name ${MASTER_NAME}
    ${PORTS.bus}  to the other nodes`,
    `Copy the package's tarball, which npm pack makes in a clone, to each machine, and install it there:\n${commands([INSTALL_PACKAGE])}`,
    `Then start the nodes:\n${installCommands(written)}`,
  ];
}

const statusCommand = (written: Written) => `. ${fileIn(written, 'ops.env')} && ${program('gramme')} status`;

function expiryNote({ expiry, authorityExpiry }: Written): string {
  const days = `The node certificates expire on ${dayOf(expiry)}`;
  return expiry < authorityExpiry
    ? `${days}. Before then, run gramme init --renew. Their authority expires on ${dayOf(authorityExpiry)}.`
    : `${days}, together with their authority. SECURITY.md says how to move to a new one.`;
}

function profileNote({ hosts, isDurable, cacheSize }: Choices): string {
  const eviction =
    cacheSize === null ? 'No key is evicted.' : `Above ${cacheSize}, the least recently used keys are evicted.`;
  if (hosts.length === 1)
    return isDurable
      ? 'The profile is durable: a crash or a power cut loses no acknowledged write. But this one node has the only copy.'
      : `The profile is cache: a power cut can lose the last second of writes, and this one node has the only copy.\n${eviction}`;
  return isDurable
    ? `The profile is durable: two nodes have a write on disk before its reply, so crashes and power cuts lose none.
A node that reaches no other node refuses reads and writes.`
    : `The profile is cache: two nodes have a write in memory before its reply, so the failure of one node loses none.
If two machines lose power, the last second of writes can be lost. A node that is cut off still takes writes.\n${eviction}`;
}

export function afterFounding(written: Written, choices: Choices): Report {
  const { length } = written.hosts;
  const checks = [statusCommand(written), `. ${fileIn(written, 'app.env')} && node ${fileIn(written, 'client.mjs')}`];
  return {
    paragraphs: [
      `Wrote the files for ${namesOf(written)} to ${written.out}.
Keep that folder private: it has the passwords, and the key of the certificate authority.`,
      profileNote(choices),
      ...(length > MAX_NODES_WITH_LEAD ? [NO_LEAD] : []),
      ...startSteps(written),
      `About ten seconds later, check the cluster, and try it as a program would:\n${commands(checks)}`,
      ...(written.isLocal ? [] : [PROXY_STEPS]),
      expiryNote(written),
    ],
    warnings: length === 2 ? [twoNodes(choices.isDurable)] : [],
  };
}

/** Returns the step that gives a running cluster these lines, because a node that joins takes the cluster's values. */
function minimumsStep(written: Written, lines: readonly string[], grown: Host | null): string {
  const send = `redis-cli -u "$GRAMME_URL" --cacert "$GRAMME_CACERT" CONFIG SET ${lines.join(' ')}`;
  const files = grown === null ? 'Add them to the gramme.conf of each earlier node' : 'The new files have them';
  return `The cluster's files lacked lines of the durable profile: ${lines.join(', ')}.
${files}. Before you start a new node, give them to the running cluster too:
${commands([`. ${fileIn(written, 'ops.env')} && ${send}`])}`;
}

/**
 * @param size the number of nodes that have a folder now
 * @param grown the former single server, if its folder has got a further file
 * @param lacking the lines of the durable profile that the model's file lacks
 */
export function afterAdding(
  written: Written,
  { host, config, text }: Model,
  size: number,
  grown: Host | null,
  lacking: readonly string[],
): Report {
  const again = (
    first: Host,
  ) => `Install the folder of ${first.name} again too, which needs no restart. It has a new file, without which that node
would serve alone after the loss of its disk:\n${installCommands({ ...written, hosts: [first] })}`;
  const lacksBind = !written.isLocal && text.split('\n').some(bindsOwnAddress);
  return {
    paragraphs: [
      `Wrote the files for ${namesOf(written)} to ${written.out}, with the settings in ${host.folder}/gramme.conf there.
If a new node replaces a dead one, follow docs/MEMBERS.md#replace-a-dead-node before you install it.`,
      size > MAX_NODES_WITH_LEAD
        ? NO_LEAD
        : 'Up to three nodes have a lead, which runs all commands. A fourth node ends the lead.',
      ...(lacking.length > 0 ? [minimumsStep(written, lacking, grown)] : []),
      ...startSteps(written),
      ...(grown === null || written.isLocal ? [] : [again(grown)]),
      `A new node joins by itself, and fetches its share of the keys. Then add it to Prometheus. The .env files
name it already, so give app.env and proxy.env to your programs and proxies before their next start.
${commands([statusCommand(written)])}`,
      expiryNote(written),
    ],
    warnings: [
      ...(size === 2 ? [twoNodes(config.get('appendfsync') === 'always')] : []),
      ...(lacksBind ? [NO_METRICS_BIND] : []),
    ],
  };
}

export function afterRenewing(written: Written): Report {
  const load = written.isLocal
    ? 'Send SIGHUP to each node that runs. It then loads its new certificate without a restart.'
    : `Install them. A node loads its new certificate without a restart:\n${installCommands(written)}`;
  return {
    paragraphs: [`Wrote new certificates for ${namesOf(written)} to ${written.out}.`, load, expiryNote(written)],
    warnings: [],
  };
}
