// @isolation shared
/** The step after an install compiles `sqlite3` only where that is needed, and never fails. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import { isBuiltin } from 'node:module';
import * as os from 'node:os';
import * as path from 'node:path';
import { promisify } from 'node:util';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { ROOT } from '../harness/project.ts';

const REFUSES = 'throw new Error("version GLIBC_2.38 not found")';
const COMPILES = 'echo > index.js';

/** Each case has the source of a stand-in for `sqlite3`, and the command that stands for its compiler. */
for (const [name, source, rebuild] of cases<[string, string | null, string]>(
  [['does not load', REFUSES, COMPILES]],
  [
    ['crashes', 'process.kill(process.pid, "SIGKILL")', COMPILES],
    ['can not be compiled', REFUSES, 'exit 1'],
    ['loads', '', COMPILES],
    ['is left out', null, COMPILES],
  ],
))
  scaledTest(`an install succeeds if sqlite3 ${name}`, async (t) => {
    const project = fs.mkdtempSync(path.join(os.tmpdir(), 'my project '));
    t.after(() => fs.rmSync(project, { recursive: true }));
    const [gramme, sqlite3] = ['gramme', 'sqlite3'].map((name) => path.join(project, 'node_modules', name));
    for (const file of ['package.json', 'bin/package.json', 'bin/postinstall.js'])
      fs.cpSync(path.join(ROOT, file), path.join(gramme, file), { dereference: true });
    if (source !== null) {
      fs.mkdirSync(sqlite3);
      fs.writeFileSync(path.join(sqlite3, 'index.js'), source);
      const scripts = { rebuild: `touch tried && ${rebuild}` };
      fs.writeFileSync(path.join(sqlite3, 'package.json'), JSON.stringify({ scripts }));
    }
    const env = { ...process.env, npm_config_update_notifier: 'false' };
    const { stderr } = await promisify(execFile)(process.execPath, ['bin/postinstall.js'], { cwd: gramme, env });
    const isNeeded = Boolean(source) && !isBuiltin('node:sqlite');
    assert.equal(fs.existsSync(path.join(sqlite3, 'tried')), isNeeded);
    assert.equal(stderr.includes('could not be compiled'), isNeeded && rebuild !== COMPILES);
  });
