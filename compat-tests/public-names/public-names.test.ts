// @isolation shared
/** No name that programs may rely on goes unnoticed, and every new one is recorded. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { shared } from '../harness/scope.ts';
import { differences, HOW_TO_RECORD, LIST } from './record.ts';

const found = shared(differences);

test('every recorded name is still there', async () => {
  const { lost } = await found();
  const what = `Programs rely on these names. Bring them back, or delete them from ${LIST} and say so in CHANGELOG.md`;
  assert.ok(lost.length === 0, `${what}:\n${lost.join('\n')}`);
});

test('every public name is recorded', async () => {
  const { added } = await found();
  assert.ok(added.length === 0, `These names are new. Record them with '${HOW_TO_RECORD}':\n${added.join('\n')}`);
});
