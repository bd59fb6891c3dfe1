/** Implements `CONFIG`, which reads and changes the directives of `config/directives` while the server runs. */

import { errorFromText } from '../../base/error-codes.ts';
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { CLUSTER_DIRECTIVES, GUARD_DIRECTIVES } from '../../config/cluster-directives.ts';
import { DEFAULT_USER_SETTING } from '../../services/metadata/setting-entries.ts';
import { isLocal } from '../core/acl-check.ts';
import { type CommandContext, type CommandSpec, family } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { deferOk, pairs, replyValue } from '../core/reply-values.ts';
import { replyShared } from '../core/shared-settings.ts';

function get(c: CommandContext): void {
  const found = c.server.config.match(c.argv.strings(2));
  c.client.hasReadDatabases ||= found.some(([name]) => name === 'databases');
  replyValue(c.out, pairs(found.flat()));
}

function set(c: CommandContext): void {
  const { argv, server } = c;
  if (argv.argc % 2 === 1) throw SYNTAX_ERROR;
  const changes: [string, string][] = [];
  for (let i = 2; i < argv.argc; i += 2) changes.push([argv.str(i), argv.str(i + 1)]);
  const refused = server.config.set(changes, isLocal(c));
  if (refused !== null) throw errorFromText(refused);
  const names = changes.map(([name]) => server.config.nameOf(name)!);
  const shared = names.filter((name) => CLUSTER_DIRECTIVES.includes(name));
  const isPassword = names.includes('requirepass');
  if (isPassword) shared.push(DEFAULT_USER_SETTING);
  const isGuard = isPassword || names.some((name) => GUARD_DIRECTIVES.includes(name));
  replyShared(c, shared, isGuard, (out) => out.ok(), ['resetpass']);
}

function resetstat(c: CommandContext): void {
  const { table } = c;
  const { stats, keys, sla } = c.server;
  sla.reset();
  stats.reset(table.all.map((command) => command.stat));
  // The event counter is not reset, because it is used to determine what has been saved.
  keys.stats.hits = keys.stats.misses = keys.stats.expired = keys.stats.expiredFields = keys.stats.evicted = 0;
  keys.stats.expiredActively = keys.stats.expiredFieldsActively = 0;
  keys.stats.siblings.fill(0);
  c.server.hotKeys.slots?.clear();
  c.server.aclLog.resetCounts();
  c.server.scripts.cache.evicted = 0;
  c.out.ok();
}

function rewrite(c: CommandContext): void {
  const { config, log, sharedSettings } = c.server;
  if (config.rewriteFile === null) throw new ReplyError('ERR The server is running without a config file');
  const rewritten = config
    .rewriteFile((text) => config.rewrite(text))
    .then(() => sharedSettings?.settings.noteRewrite());
  deferOk(c, rewritten, (error) => {
    const why = error instanceof Error ? error.message : String(error);
    log.warn({ error: why }, 'CONFIG REWRITE failed');
    return new ReplyError(`ERR Rewriting config file: ${why}`);
  });
}

/** Directives whose values are not shown. */
const SECRET = new Set([
  'requirepass',
  'masteruser',
  'masterauth',
  'primaryuser',
  'primaryauth',
  'tls-key-file-pass',
  'cluster-secret',
  'cluster-new-secret',
]);
const ADMIN = ['admin', 'noscript', 'loading', 'stale'] as const;
const PER_PARAMETER = 'O(N) when N is the number of configuration parameters provided';

const subcommands = family({ group: 'server', flags: ADMIN, since: '2.0.0' }, [
  {
    name: 'get',
    arity: -3,
    summary: 'Gives the values of directives, by glob-like patterns.',
    complexity: PER_PARAMETER,
    syntax: 'parameter [parameter ...]',
    history: [['7.0.0', 'Takes several patterns.']],
    handler: get,
  },
  helpCommand('server', '5.0.0'),
  {
    name: 'resetstat',
    arity: 2,
    summary: 'Puts the counters of INFO back to zero.',
    handler: resetstat,
    tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
  },
  {
    name: 'rewrite',
    arity: 2,
    summary: 'Writes the values of now into the configuration file.',
    since: '2.8.0',
    handler: rewrite,
    tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
  },
  {
    name: 'set',
    arity: -4,
    summary: 'Changes directives, all that are given or none.',
    complexity: PER_PARAMETER,
    syntax: 'parameter value [parameter value ...]',
    tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
    history: [['7.0.0', 'Takes several pairs.']],
    secret: (argv, i) => i % 2 === 1 && SECRET.has(argv.lower(i - 1)),
    handler: set,
  },
]);

export const configCommands: CommandSpec[] = [
  container('config', 'server', '2.0.0', 'Reads and changes the configuration.', subcommands),
];
