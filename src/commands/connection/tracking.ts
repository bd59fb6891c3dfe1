/** Implements client-side caching: CLIENT TRACKING and its related commands. */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { integer, isFirstOf } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';
import { deferOk, replyValue, setOf } from '../core/reply-values.ts';

const NO_SUCH_REDIRECT = new ReplyError('ERR The client ID you want redirect to does not exist');
const ONE_REDIRECT = new ReplyError('ERR A client can only redirect to a single other client');
const PREFIX_OF_WHAT = new ReplyError('ERR PREFIX option requires BCAST mode to be enabled');
const OPTIONS_WITH_BCAST = new ReplyError('ERR OPTIN and OPTOUT are not compatible with BCAST');
const OPTIN_AND_OPTOUT = new ReplyError("ERR You can't specify both OPTIN mode and OPTOUT mode");
const NOT_CACHING = new ReplyError(
  'ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled',
);

const otherMode = (what: string) =>
  new ReplyError(
    `ERR You can't switch ${what} before disabling tracking for this client, and then re-enabling it with a different mode.`,
  );
const onlyIn = (what: string, mode: string) =>
  new ReplyError(`ERR CLIENT CACHING ${what} is only valid when tracking is enabled in ${mode} mode.`);

function readOptions({ argv, server }: CommandContext) {
  const options = { redirect: 0, bcast: false, optIn: false, optOut: false, noLoop: false, prefixes: [] as string[] };
  for (let i = 3; i < argv.argc; i++) {
    const hasMore = i + 1 < argv.argc;
    if (argv.is(i, 'REDIRECT') && hasMore) {
      if (options.redirect !== 0) throw ONE_REDIRECT;
      options.redirect = integer(argv, ++i);
      const target = server.clients.get(options.redirect);
      if (target === undefined || target.state.phase === 'closing' || target.isSentinel) throw NO_SUCH_REDIRECT;
    } else if (argv.is(i, 'PREFIX') && hasMore) options.prefixes.push(argv.str(++i));
    else if (argv.is(i, 'BCAST')) options.bcast = true;
    else if (argv.is(i, 'OPTIN')) options.optIn = true;
    else if (argv.is(i, 'OPTOUT')) options.optOut = true;
    else if (argv.is(i, 'NOLOOP')) options.noLoop = true;
    else throw SYNTAX_ERROR;
  }
  return options;
}

const overlap = (a: string, b: string) => a.startsWith(b) || b.startsWith(a);

/** Returns the prefixes that overlap with another in the list. In sorted order, a prefix precedes its extensions. */
function overlapping(prefixes: string[]): Set<string> {
  const found = new Set<string>();
  let shortest: string | null = null;
  for (const prefix of prefixes.sort())
    if (shortest !== null && prefix.startsWith(shortest)) found.add(shortest).add(prefix);
    else shortest = prefix;
  return found;
}

/** Throws if a given prefix overlaps with another of the client's prefixes, because a key may match only one. */
function checkPrefixes(existing: ReadonlySet<string>, given: readonly string[]): void {
  const suspects = overlapping([...existing, ...given]);
  const i = given.findIndex((prefix) => suspects.has(prefix));
  if (i < 0) return;
  const prefix = given[i];
  const old = [...existing].sort().find((x) => overlap(x, prefix));
  const other = old ?? given.slice(i + 1).find((x) => overlap(x, prefix));
  const which = old === undefined ? 'another provided' : 'an existing';
  throw new ReplyError(
    `ERR Prefix '${prefix}' overlaps with ${which} prefix '${other}'. Prefixes for a single client must not overlap.`,
  );
}

export function tracking(c: CommandContext): void {
  const { argv, client, server } = c;
  const { bcast, prefixes, ...options } = readOptions(c);
  if (argv.is(2, 'OFF')) {
    if (client.tracking !== null) server.tracking.stop(client);
    c.out.ok();
    return;
  }
  if (!argv.is(2, 'ON')) throw SYNTAX_ERROR;
  if (prefixes.length > 0 && !bcast) throw PREFIX_OF_WHAT;
  const before = client.tracking;
  if (before !== null && bcast !== (before.prefixes !== null)) throw otherMode('BCAST mode on/off');
  if (bcast && (options.optIn || options.optOut)) throw OPTIONS_WITH_BCAST;
  if (options.optIn && options.optOut) throw OPTIN_AND_OPTOUT;
  if (before !== null && ((options.optIn && before.optOut) || (options.optOut && before.optIn)))
    throw otherMode('OPTIN/OPTOUT mode');
  const existing = before?.prefixes ?? new Set<string>();
  if (bcast) checkPrefixes(existing, prefixes);
  const all = bcast ? new Set([...existing, ...(prefixes.length === 0 ? [''] : prefixes)]) : null;
  const told = server.tracking.start(client, { ...options, prefixes: all });
  if (told === null) c.out.ok();
  else
    deferOk(c, told, (error) => {
      if (client.tracking !== null) server.tracking.stop(client);
      return error;
    });
}

export function trackingInfo({ client, out }: CommandContext): void {
  const { tracking } = client;
  const flags = [tracking === null ? 'off' : 'on'];
  if (tracking !== null) {
    const given = tracking.cachingOf === client.commands;
    if (tracking.prefixes !== null) flags.push('bcast');
    if (tracking.optIn) flags.push('optin', ...(given ? ['caching-yes'] : []));
    if (tracking.optOut) flags.push('optout', ...(given ? ['caching-no'] : []));
    if (tracking.noLoop) flags.push('noloop');
    if (tracking.isBroken) flags.push('broken_redirect');
  }
  const prefixes = [...(tracking?.prefixes ?? [])].sort();
  replyValue(out, { flags: setOf(flags), redirect: tracking?.redirect ?? -1, prefixes });
}

export function getRedirect({ client, out }: CommandContext): void {
  out.int(client.tracking?.redirect ?? -1);
}

export function caching(c: CommandContext): void {
  const { argv, client, out } = c;
  const { tracking } = client;
  if (tracking === null) throw NOT_CACHING;
  const caches = isFirstOf(argv, 2, 'YES', 'NO');
  if (caches && !tracking.optIn) throw onlyIn('YES', 'OPTIN');
  if (!caches && !tracking.optOut) throw onlyIn('NO', 'OPTOUT');
  // Within a transaction the choice holds for the rest of that transaction.
  tracking.cachingOf = c.whole === c.argv ? client.commands + 1 : client.commands;
  out.ok();
}
