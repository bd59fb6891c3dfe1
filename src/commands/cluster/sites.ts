/** Implements `DYNAMO SITES`, which lists the other sites, forgets a site, or waits for the sites (docs/SITES.md). */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import type { Delivery, WaitLimit } from '../../sites/delivery.ts';
import { integer, timeoutArgument } from '../core/args.ts';
import { whoIs } from '../core/client-line.ts';
import type { CommandContext } from '../core/command.ts';
import { arrayOf, deferOk, replyValue } from '../core/reply-values.ts';
import { dynamoCommand, mayCommit } from './ring.ts';

const NO_SITES = new ReplyError('ERR this node is linked with no other site');
const MAY_NOT_FORGET = new ReplyError("NOPERM only a user who may run 'dynamo|commit' can forget a site");

function list({ out, server: { sites } }: CommandContext): void {
  const known = (sites?.status() ?? []).map((site) => ({
    name: site.name,
    id: site.id,
    state: site.state,
    nodes: site.nodes,
    linked_nodes: site.linkedNodes,
    lag_ms: site.lagMs,
  }));
  const refused = (sites?.links?.refusals() ?? []).map(({ address, why }) => ({ address, state: 'refused', why }));
  replyValue(out, [...known, ...refused]);
}

function unreached({ out, server: { sites } }: CommandContext): void {
  arrayOf(sites?.links?.unreached() ?? [], (row) => ({ ...row }))(out);
}

function forget(c: CommandContext): void {
  const { sites } = c.server;
  // Applications may wait for sites, but forgetting a site needs the right to remove a member.
  if (!mayCommit(c)) throw MAY_NOT_FORGET;
  if (sites === null) throw NO_SITES;
  deferOk(c, sites.forget(c.argv.str(3), whoIs(c.client)));
}

/**
 * Waits for `count`, and replies with that number of sites. The last argument is the timeout in ms. As with WAIT, 0
 * means no timeout.
 */
function replyCount(c: CommandContext, count: (delivery: Delivery, limit: WaitLimit) => Promise<number>): void {
  const { argv, client, server } = c;
  const ms = timeoutArgument(argv, argv.argc - 1);
  const delivery = server.sites?.links?.delivery;
  // A command cannot wait inside a transaction or script.
  if (delivery === undefined || c.whole !== argv) {
    c.out.int(0);
    return;
  }
  const until = ms === 0 ? Number.POSITIVE_INFINITY : server.clock.monotonic() + ms;
  c.defer(count(delivery, { until, isWanted: () => client.presence !== 'gone' }).then((n) => (out) => out.int(n)));
}

function sites(c: CommandContext): void {
  const { argv } = c;
  if (argv.argc === 2) list(c);
  else if (argv.argc === 3 && argv.is(2, 'UNREACHED')) unreached(c);
  else if (argv.argc === 4 && argv.is(2, 'FORGET')) forget(c);
  else if (argv.argc === 4 && argv.is(2, 'SYNC')) replyCount(c, (delivery, limit) => delivery.awaitReceived(limit));
  else if (argv.argc === 5 && argv.is(2, 'WAIT')) {
    const wanted = integer(argv, 3);
    replyCount(c, (delivery, limit) => delivery.awaitDelivered(wanted, limit));
  } else throw SYNTAX_ERROR;
}

export const sitesSubcommand = dynamoCommand({
  name: 'sites',
  arity: -2,
  flags: ['noscript'],
  follows: true,
  categories: ['connection'],
  summary:
    'Lists the other sites. UNREACHED lists the addresses that this node dials in vain, and why. FORGET removes one for good. WAIT waits until this many sites have what this site has acknowledged, SYNC until this site has what they have.',
  since: '0.4.0',
  complexity: 'O(N) where N is the number of sites.',
  syntax: '[UNREACHED | FORGET name | WAIT sites milliseconds | SYNC milliseconds]',
  handler: sites,
});
