// @isolation simulated @quick
/** An error has the same effect on a script, whether it was thrown on this node or has arrived as text. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { errorFromText } from './error-codes.ts';
import { KEY_IS_FULL, KEYS_MOVING, MAY_HAVE_RUN, WRONG_TYPE } from './errors.ts';

test('an error that arrives as text gets its class back', () => {
  for (const error of [KEYS_MOVING, KEY_IS_FULL, MAY_HAVE_RUN, WRONG_TYPE])
    assert.deepEqual(errorFromText(error.message), error);
});

test('each error in the source has the class that its code calls for', () => {
  const root = path.dirname(import.meta.dirname);
  const files = fs.globSync('**/*.ts', { cwd: root });
  let checked = 0;
  for (const file of files) {
    const text = fs.readFileSync(path.join(root, file), 'utf8');
    for (const [, name, code] of text.matchAll(/new ((?:Reply|Own|Retryable)Error)\(\s*['"`]([A-Z]+) /g)) {
      // Both Redis's errors and Gramme's own have this code.
      if (code === 'ERR' && name === 'OwnError') continue;
      assert.equal(name, errorFromText(`${code} `).constructor.name, `${code} in ${file}`);
      checked++;
    }
  }
  assert.ok(checked > 100, `only ${checked} errors were found`);
});
