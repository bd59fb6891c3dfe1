// @isolation shared @quick
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import * as path from 'node:path';
import { type TestContext, test } from 'node:test';
import { warningAbout } from './usearch.ts';

/** Returns the warning for a project whose package `usearch` consists of these files. */
function warningWith(t: TestContext, files: Record<string, string>): string {
  const project = fs.mkdtempSync(path.join(tmpdir(), 'gramme-test-'));
  t.after(() => fs.rmSync(project, { recursive: true }));
  for (const [name, text] of Object.entries(files)) {
    const folder = path.join(project, 'node_modules', 'usearch');
    fs.mkdirSync(folder, { recursive: true });
    fs.writeFileSync(path.join(folder, name), text);
  }
  try {
    createRequire(path.join(project, 'main.js'))('usearch');
  } catch (error) {
    return warningAbout(error, path.join(project, 'main.js'));
  }
  return assert.fail('the package has loaded');
}

test('the warning advises to install usearch if it is missing', (t) => {
  assert.match(warningWith(t, {}), /Install it with 'npm install --include=optional'/);
});

const BROKEN: Record<string, Record<string, string>> = {
  'the system refuses its binary': { 'index.js': "require('./usearch.node')", 'usearch.node': 'for another system' },
  'it has no binary for the system': { 'index.js': "throw new Error('No native build was found')" },
  'a file of it is missing': { 'index.js': "require('./usearch.node')" },
};

for (const [reason, files] of Object.entries(BROKEN))
  test(`the warning does not advise to install usearch if ${reason}`, (t) => {
    const warning = warningWith(t, files);
    assert.match(warning, /It is installed, but does not run on this machine/);
    assert.match(warning, /'npm run install --prefix ".*gramme-test-\w+\/node_modules\/usearch"'/);
    assert.doesNotMatch(warning, /Install it/);
  });
