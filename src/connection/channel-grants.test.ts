// @isolation simulated @quick
/** Since when a user may hear a channel, after its patterns have changed at the time 2. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChannelGrants } from './channel-grants.ts';

test('a right that was narrowed keeps its time, and one that was widened begins anew', () => {
  for (const [before, after, since] of [
    ['*', 'news.*', 1],
    ['news.*', 'news.a', 1],
    ['n?ws.a', 'news.a', 1],
    ['news.*', 'news.[ab]', 1],
    ['news.b', 'news.*', 2],
    ['news.b*', '*', 2],
    ['news.*', 'sport.*', Number.POSITIVE_INFINITY],
  ] as const) {
    const grants = new ChannelGrants();
    grants.update([before], 1);
    grants.update([after], 2);
    assert.equal(grants.sinceOf('news.a', false), since, `${before} to ${after}`);
  }
});
