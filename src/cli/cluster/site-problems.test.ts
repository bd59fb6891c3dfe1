// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { siteProblemsOf, siteWarningsOf } from './site-problems.ts';
import { type MemberView, type SiteView, worstOf } from './sites.ts';

const HOUR_MS = 3_600_000;
const WEST = { name: 'west', id: 'f00d', nodes: 3, linkedNodes: 3, state: 'in-step', lagMs: 0 } as const;
const AWAY = { state: 'unreachable', linkedNodes: 0 } as const;

function member(
  address: string,
  site: Partial<SiteView['others'][number]> = {},
  view: Partial<SiteView> = {},
): MemberView {
  const usual = { name: 'east', refused: [], unreached: [], hasMetNone: false, hasSeeds: true, graceMs: 5 * HOUR_MS };
  return { address, view: { ...usual, others: [{ ...WEST, ...site }], ...view } };
}

const told = (...members: MemberView[]) =>
  siteProblemsOf(members)
    .map(({ what, advice }) => `${what}. ${advice}`)
    .join('\n');

test('a site has the worst state and the longest lag; a short lag is no problem', () => {
  const members = [member('a', { lagMs: 900 }), member('b', { state: 'catching-up', lagMs: 20 })];
  assert.deepEqual(worstOf(members), [{ name: 'west', id: 'f00d', nodes: 3, state: 'catching-up', lagMs: 900 }]);
  assert.equal(told(...members), '');
  assert.equal(told({ address: 'a', view: null }), '');
  assert.match(told(member('a', { lagMs: 180_000 })), /^site west is far behind, .* 3 min or more/);
});

test('FORGET is advised only after tombstone-grace, and only if no member has a link', () => {
  const long = { ...AWAY, lagMs: 6 * HOUR_MS };
  const restarted = member('b', { ...AWAY, lagMs: 5 });
  assert.match(told(member('a', long), restarted), /6 h or more.*FORGET west$/);
  assert.match(told(restarted), /^site west is unreachable(?!.*FORGET)/);
  assert.doesNotMatch(told(member('a', long, { graceMs: 0 })), /FORGET/);
  assert.match(told(member('a', long), member('b')), /unreachable from a;(?!.*FORGET)/);
  const namesake = { ...WEST, id: 'beef' };
  assert.match(told(member('a', {}, { others: [{ ...WEST, ...long }, namesake] })), /FORGET f00d$/);
});

test('a member without site-seeds is named, and the other site is not blamed', () => {
  for (const view of [null, member('b', AWAY, { hasSeeds: false }).view])
    assert.match(told(member('a'), { address: 'b', view }), /^b has no site-seeds[^\n]*$/);
});

test('the reason for each address is told with its site; a bad seed beside good links is a warning', () => {
  const unreached = [
    { address: 'w:1', site: 'f00d', why: 'another secret' },
    { address: 's:1', site: '', why: 'another port' },
  ];
  assert.match(told(member('a', AWAY, { unreached })), /If it runs, look at w:1 \(another secret\)$/);
  const alone = member('a', {}, { others: [], hasMetNone: true, unreached: unreached.slice(1) });
  assert.match(told(alone), /no other site has been met. look at s:1 \(another port\)$/);
  assert.deepEqual(siteWarningsOf([alone]), []);
  const linked = ['a', 'b'].map((address) => member(address, {}, { unreached }));
  assert.equal(told(...linked), '');
  assert.deepEqual(
    siteWarningsOf(linked).map(({ what }) => what),
    ['the seed s:1 is not reached: another port'],
  );
});

test('refusals for one reason are one problem', () => {
  const refusing = (address: string) => member('a', {}, { refused: [{ address, why: 'a reason' }] });
  assert.equal(
    told(refusing('y'), refusing('x'), refusing('x')),
    'the link with another site is refused (x, y). a reason',
  );
});
