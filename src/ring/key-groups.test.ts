// @isolation simulated @quick
/** Which group a key is in, which slot it has, and how `linearizable-keys` is read. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { Config, parseConfigText } from '../config/config.ts';
import { runs, scaledTest, test } from '../sim/effort.ts';
import { KeyGroups, MAX_GROUPS, NO_GROUPS } from './key-groups.ts';
import { slotOf } from './slots.ts';

/** A character a byte, as keys and files are read. */
const utf8 = (text: string) => Buffer.from(text).latin1Slice();
const groupOf = (groups: KeyGroups, key: string) => groups.at(groups.slotOf(key))?.name ?? null;
const configOf = (...lines: string[]) =>
  new Config(parseConfigText(lines.join('\n'), () => assert.fail('nothing is included'), 'test.conf'));
const declared = (...lines: string[]) =>
  new KeyGroups(configOf(...lines.map((line) => `linearizable-keys ${line}`)).get('linearizable-keys'));

/** The first name with such a slot. */
function nameWithSlot(slot: number): string {
  for (let i = 0; ; i++) if (slotOf(`n${i}`) === slot) return `n${i}`;
}

test('a key is in a group by its name, or else by its hash tag', () => {
  const groups = new KeyGroups('jobs bull: ; money balance: ledger:');
  const expected = {
    'bull:': 'jobs',
    'ledger:1': 'money',
    'x{balance:1}y': 'money',
    'bull:{balance:1}': 'jobs',
    'bull:{other}': 'jobs',
    bull: null,
    'Bull:': null,
    'xbull:': null,
    '{bull}:': null,
    '{bull:': null,
    '{}{bull:}': null,
    '{x}{bull:}': null,
    jobs: null,
    '{jobs}': null,
    '': null,
  };
  assert.deepEqual(Object.fromEntries(Object.keys(expected).map((key) => [key, groupOf(groups, key)])), expected);
});

test('* stands for all keys', () => {
  for (const key of ['', '*', '\0', '\xff', '{}', 'a{b}']) assert.equal(groupOf(new KeyGroups('all *'), key), 'all');
});

scaledTest("a group's keys have its slot, and others keep theirs or get the one beside it", async () => {
  const word = (letters: string, minLength: number, maxLength: number) =>
    fc.array(fc.constantFrom(...letters), { minLength, maxLength }).map((x) => x.join(''));
  const prefixes = (first: string) =>
    fc.array(
      word('ab{}', 0, 2).map((x) => first + x),
      { minLength: 1, maxLength: 3 },
    );
  const keys = fc.array(
    fc.oneof(
      word('ab{}\0\xff', 0, 6),
      word('ab{}', 0, 2).map((x) => `${x}{a}`),
    ),
    { minLength: 10 },
  );
  const property = fc.property(prefixes('ab'), prefixes('b'), keys, (a, b, keys) => {
    const groups = new KeyGroups(`a ${a.join(' ')} ; b ${b.join(' ')}`);
    const matching = (text: string) =>
      Object.entries({ a, b }).find(([, list]) => list.some((x) => text.startsWith(x)));
    for (const key of keys) {
      const [name = null] = matching(key) ?? matching(/^[^{]*\{([^}]*)\}/.exec(key)?.[1] ?? '') ?? [];
      const isTaken = ['a', 'b'].some((x) => slotOf(x) === slotOf(key));
      const slot = name === null ? slotOf(key) ^ Number(isTaken) : slotOf(name);
      assert.deepEqual([groupOf(groups, key), groups.slotOf(key), NO_GROUPS.slotOf(key)], [name, slot, slotOf(key)]);
      for (const behind of ['b}', 'ab}', '}'])
        assert.equal(groups.slotOfBytes(Buffer.from(`{${key}${behind}`, 'latin1'), 1, 1 + key.length), slot);
    }
  });
  await fc.assert(property, { numRuns: runs(1000) });
});

test('repeated lines add up, and their order says nothing', () => {
  const groups = declared('money ledger:', 'jobs bull:', 'money balance: ledger:');
  assert.equal(groups.text, 'jobs bull: ; money balance: ledger:');
  assert.equal(declared('"money balance: ledger: ; jobs bull:"').hash, groups.hash);
  assert.notEqual(declared('money balance:', 'jobs bull: ledger:').hash, groups.hash);
  assert.deepEqual([declared().hash, declared('jobs bull:', '""').isEmpty], [0, true]);
});

test('a prefix matches its bytes in UTF-8, and CONFIG REWRITE keeps it', () => {
  const lines = ['linearizable-keys a é: "#x" "y\\"z"', 'linearizable-keys b 鍵 😀'].map(utf8);
  const text = configOf(...lines).get('linearizable-keys');
  const keys = ['é:1', '#x', 'y"z', '鍵1', '{😀}', 'è:', '😁'].map(utf8);
  assert.deepEqual(
    [...keys, '\xe9:'].map((key) => groupOf(new KeyGroups(text), key)),
    ['a', 'a', 'a', 'b', 'b', null, null, null],
  );
  assert.equal(configOf(configOf(...lines).rewrite('')).get('linearizable-keys'), text);
});

test('a list that makes no sense is refused, with the reason', () => {
  const many = (length: number) => Array.from({ length }, (_, i) => `g${i} p${i}:`);
  const refusals: [string[], RegExp][] = [
    [['jobs'], /expected a name .* and then its prefixes/],
    [['bull: lock:'], /expected a name/],
    [[`${'n'.repeat(65)} a`], /expected a name/],
    [['jobs a ;'], /expected a name/],
    [['jobs bull:*'], /prefixes, not patterns: write bull:$/],
    [['jobs ""'], /must not be empty or have a space/],
    [['jobs "a b"'], /must not be empty or have a space/],
    [['a lock:', 'b lock:x'], /a prefix of a and one of b match the same keys/],
    [['a lock:', 'b *'], /match the same keys/],
    [['jobs a', `${nameWithSlot(slotOf('jobs'))} b`], /would share a slot/],
    [['jobs a', `${nameWithSlot(slotOf('jobs') ^ 1)} b`], /would share a slot/],
    [many(MAX_GROUPS + 1), /at most 64 groups/],
  ];
  for (const [lines, message] of refusals) assert.throws(() => declared(...lines), { code: 'CONFIG', message });
  assert.equal(declared(...many(MAX_GROUPS)).list.length, MAX_GROUPS);
});
