// @isolation simulated
/** Concurrent changes to a user merge in any order, and none undoes a revocation that it has not seen. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { runs, SEED, scaledTest, test } from '../../sim/effort.ts';
import { readEntries, writeEntries } from './setting-entries.ts';
import {
  latestTimestampOf,
  MAX_REVOKED_PASSWORDS,
  mergeUser,
  readHistories,
  type UserEntry,
  withHistory,
  writeHistories,
} from './user-merge.ts';

const BOB: UserEntry = { value: 'on sanitize-payload #old +get', timestamp: 0, by: '' };
const DELETE = 'delete';
const merged = (...entries: UserEntry[]) => entries.reduce((own, theirs) => mergeUser(theirs, own) ?? own);

/** A model of `ACL SETUSER` with one rule, which leaves hashes as they are. */
function rulesAfter(rules: string | null, rule: string): string {
  const words = (rules ?? 'off sanitize-payload').split(' ');
  const state = rule === 'on' || rule === 'off' ? rule : words[0];
  const isOpen = rule === 'nopass' || (words.includes('nopass') && rule !== 'resetpass' && rule[0] !== '#');
  const keeps = (word: string) => !rule.endsWith('pass') && `!${word.slice(1)}` !== rule;
  const hashes = new Set([...words, rule].filter((word) => word[0] === '#' && keeps(word)));
  const rights = new Set([...words, rule].filter((word) => word[0] === '+'));
  return [state, ...(isOpen ? ['nopass'] : []), 'sanitize-payload', ...hashes, ...rights].join(' ');
}

function changed(old: UserEntry, rule: string, now: number, hasHistory = true): UserEntry {
  const value = rule === DELETE ? null : rulesAfter(old.value, rule);
  const change = { value, timestamp: Math.max(now, latestTimestampOf(old) + 1), by: '' };
  return hasHistory ? withHistory(change, old, [rule]) : change;
}

const afterAll = (rules: string, start: number, old = BOB) =>
  rules.split(' ').reduce((entry, rule, i) => changed(entry, rule, start + i), old);

function throughBytes(entry: UserEntry): UserEntry {
  const w = new ByteWriter();
  const entries = new Map([['user bob', entry]]);
  writeEntries(w, entries);
  writeHistories(w, entries);
  const r = new ByteReader(w.toBuffer());
  return readHistories(r, readEntries(r)).get('user bob')!;
}

test('a revocation wins over a change that has not seen it, whichever is later', () => {
  for (const [one, other, expected] of [
    [DELETE, '+set', null],
    [DELETE, '!old #other off on', null],
    [`${DELETE} on #new`, '+set', 'on sanitize-payload #new'],
    ['off', '+set', 'off sanitize-payload #old +get +set'],
    ['!old', '+set', 'on sanitize-payload +get +set'],
    ['#new !old', '+set', 'on sanitize-payload #new +get +set'],
    ['#new !old', '#other', 'on sanitize-payload #new +get'],
    ['off on', '+set', 'off sanitize-payload #old +get +set'],
  ] as const) {
    assert.equal(merged(afterAll(one!, 10), afterAll(other!, 20)).value, expected, `${one}, then ${other}`);
    const reversed = merged(afterAll(one!, 20), afterAll(other!, 10)).value;
    const grants = (rules: string | null) => rules?.replace(/ \+.*/, '');
    assert.equal(grants(reversed), grants(one === 'off on' ? BOB.value : expected), `${other}, then ${one}`);
  }
});

test('a change of only the passwords keeps the rules of a concurrent change', () => {
  for (const rules of ['#new', '#new !old', 'resetpass #new', 'nopass', '#old'])
    assert.match(merged(afterAll('+set', 10), afterAll(rules, 20)).value!, /\+get \+set$/, rules);
});

test('an off counts even where the user is off already', () => {
  const off = afterAll('off', 1);
  assert.match(merged(afterAll('off', 10, off), afterAll('on', 20, off)).value!, /^off /);
  assert.match(merged(afterAll('+set', 10, off), afterAll('on', 20, off)).value!, /^on /);
});

test('a history keeps only the latest revocations of passwords, and that of on', () => {
  let entry = afterAll('off', 1);
  for (let i = 0; i <= MAX_REVOKED_PASSWORDS; i++) entry = afterAll(`#${i} !${i}`, 1, entry);
  const { revoked } = entry.history!;
  assert.deepEqual([revoked.size, revoked.has('on'), revoked.has('#0')], [MAX_REVOKED_PASSWORDS + 1, true, false]);
});

const RULES = [DELETE, 'on', 'off', 'nopass', 'resetpass', '#old', '!old', '#new', '!new', '+set', '+del'];
/**
 * Random steps, in which a node makes a change or merges another node's entry. Timestamps are skewed and often equal.
 */
const STEPS = fc.array(
  fc.record({
    node: fc.nat(2),
    from: fc.option(fc.nat(2), { freq: 2 }),
    rule: fc.constantFrom(...RULES),
    now: fc.integer({ min: 1, max: 8 }),
    hasHistory: fc.nat(7).map((n) => n > 0),
  }),
  { minLength: 3, maxLength: 20, size: 'max' },
);

scaledTest(
  'merging users is commutative, associative and idempotent, and a change wins over all that it has seen',
  async () => {
    const property = fc.property(STEPS, (steps) => {
      const nodes = [BOB, BOB, BOB];
      for (const { node, from, rule, now, hasHistory } of steps) {
        const old = nodes[node];
        nodes[node] = from === null ? changed(old, rule, now, hasHistory) : merged(old, throughBytes(nodes[from]));
        assert.deepEqual(merged(old, nodes[node]), nodes[node]);
        assert.equal(mergeUser(old, nodes[node]), null);
      }
      const [a, b, c] = nodes;
      assert.deepEqual(merged(a, b), merged(b, a));
      assert.deepEqual(merged(merged(a, b), c), merged(a, merged(b, c)));
      assert.equal(mergeUser(throughBytes(a), a), null);
    });
    await fc.assert(property, { seed: SEED, numRuns: runs(3000, 200_000) });
  },
);

scaledTest('no changes at other nodes undo the latest revocation', async () => {
  const revocations = fc.constantFrom([DELETE, null], ['off', 'on'], ['!old', '#old']);
  const property = fc.property(STEPS, revocations, (steps, [revocation, grant]) => {
    const nodes = [BOB, BOB, BOB];
    // Only a later revocation of the same kind, or a later deletion, could supersede this revocation.
    const revoking = changed(BOB, revocation, 100);
    for (const [i, { node, from, rule, now }] of steps.entries()) {
      const revokes = [DELETE, 'off', '!old', 'nopass', 'resetpass'].includes(rule);
      const mayRun = !revokes || latestTimestampOf(nodes[node]) < 99;
      if (from !== null) nodes[node] = merged(nodes[node], nodes[from]);
      else if (mayRun) nodes[node] = changed(nodes[node], rule, revokes || i % 4 > 0 ? now : 200);
    }
    const { value } = merged(...nodes, revoking);
    assert.ok(value === null || (grant !== null && !value.split(' ').includes(grant)), String(value));
  });
  await fc.assert(property, { seed: SEED, numRuns: runs(2000, 200_000) });
});
