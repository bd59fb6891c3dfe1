/**
 * Implements `DYNAMO SETTINGS`, which lists the cluster-wide settings and who set them. Also provides the digests
 * in `INFO` by which the settings of nodes are compared.
 */

import { createHmac } from 'node:crypto';
import { ALIKE_DIRECTIVES, CLUSTER_DIRECTIVES } from '../../config/cluster-directives.ts';
import { DIRECTIVES } from '../../config/directives.ts';
import type { Server } from '../../services/context.ts';
import type { CommandContext } from '../core/command.ts';
import { arrayOf } from '../core/reply-values.ts';
import { dynamoCommand } from './ring.ts';

const DIGEST_DIGITS = 8;
const DEFAULTS = new Map(DIRECTIVES.map(({ name, initial }) => [name, initial]));

/**
 * Returns digests of all settings that differ from their defaults. Any user with `+info` may compare the digests. They
 * are signed with the cluster's key, so nobody can guess a password from them. Returns null without a cluster.
 */
export function settingDigests({ config, users, store, sharedSettings }: Server) {
  if (sharedSettings === null) return null;
  const digests = (directives: readonly string[], more: [string, string][]) =>
    [...directives.map((name) => [name, config.get(name)]), ...more]
      .filter(([name, value]) => value !== (DEFAULTS.get(name) ?? ''))
      .map(([name, value]) => {
        const digest = createHmac('sha256', store.identity.tokenKey).update(`${name} ${value}`, 'latin1').digest('hex');
        return `${name}=${digest.slice(0, DIGEST_DIGITS)}`;
      })
      .join(',');
  const evicts = config.get('maxmemory-policy') !== 'noeviction';
  const renames = config.renames.map(({ values }) => values.join(' ').toLowerCase());
  const changed = [...sharedSettings.settings.all.values()].filter(({ timestamp }) => timestamp > 0);
  const alike = [...ALIKE_DIRECTIVES, ...(evicts ? ['maxmemory'] : [])];
  return {
    ofCluster: digests(CLUSTER_DIRECTIVES, [['users', users.lines().join('\n')]]),
    ofNode: digests(alike, [['rename-command', renames.sort().join('\n')]]),
    changed: changed.length,
  };
}

function settings({ out, server }: CommandContext): void {
  const entries = [...(server.sharedSettings?.settings.all ?? [])];
  entries.sort(([a, x], [b, y]) => y.timestamp - x.timestamp || (a < b ? -1 : 1));
  arrayOf(entries, ([name, { value, timestamp, by }]) => ({
    name,
    value: value?.replace(/(?<= )#[0-9a-f]{64}\b/g, '#...') ?? null,
    by,
    at: timestamp,
  }))(out);
}

export const settingsSubcommand = dynamoCommand({
  name: 'settings',
  arity: 2,
  flags: ['admin', 'noscript', 'loading', 'stale'],
  summary:
    'Lists the settings and users that belong to the cluster, the latest change first: who has set each, and when, in ms since 1970. A node without peers has none.',
  since: '0.5.0',
  complexity: 'O(N) where N is the number of users.',
  handler: settings,
});
