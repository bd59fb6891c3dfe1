// @isolation simulated @quick
/** Random runs draw their commands from the command table, so no command can be forgotten. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../world/random.ts';
import { ENTRIES, JUDGED, LEFT_OUT, NOT_JUDGED, SENT } from './catalog.ts';
import { FORMS } from './forms.ts';
import { generate, keysOf } from './generator.ts';
import type { Scope } from './vocabulary.ts';

const namesOf = (entries: typeof ENTRIES) => entries.map(({ name }) => name);

const scope: Scope = {
  random: new SeededRandom(1),
  prefix: 'k',
  keys: ['k1', 'k2'],
  isJudged: true,
  ttlMs: () => 5000,
  nowMs: 0,
  dumps: [],
};

test('only these commands are left out, each with a reason', () => {
  assert.deepEqual(namesOf(ENTRIES.filter((entry) => !SENT.includes(entry))).sort(), [
    ...['cluster|forget', 'cluster|meet', 'debug', 'dynamo|backup', 'dynamo|commit', 'dynamo|download'],
    ...['dynamo|leave', 'dynamo|links', 'flushall', 'pfselftest', 'shutdown'],
  ]);
  for (const reason of [...Object.values(LEFT_OUT), ...Object.values(NOT_JUDGED)]) assert.match(reason, /^[A-Z].*\.$/);
});

test('every exception and every form belongs to a command of the table', () => {
  const known = namesOf(ENTRIES);
  const unknown = Object.keys({ ...LEFT_OUT, ...NOT_JUDGED, ...FORMS }).filter((name) => !known.includes(name));
  assert.deepEqual(unknown, []);
});

test('every command that is sent gets a valid number of arguments', () => {
  for (const entry of SENT) {
    const { arity } = entry.spec;
    const lengths = Array.from({ length: 30 }, () => generate(entry, scope).length);
    assert.ok(
      lengths.some((n) => (arity > 0 ? n === arity : n >= -arity)),
      entry.name,
    );
  }
});

test('a judged command names keys, and only those of its contest', () => {
  assert.ok(JUDGED.length > 200);
  for (const entry of JUDGED) {
    const keys = Array.from({ length: 50 }, () => keysOf(generate(entry, scope))).flat();
    assert.ok(keys.length > 0, entry.name);
    assert.deepEqual(
      keys.filter((key) => !scope.keys.includes(key)),
      [],
      entry.name,
    );
  }
});
