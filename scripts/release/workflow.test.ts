// @isolation shared
/** The workflows are valid, and the release's steps work as far as they need neither a token nor a container engine. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { parse } from 'yaml';
import { Child } from '../../compat-tests/harness/child.ts';
import { temporaryDirectory } from '../../compat-tests/harness/directories.ts';
import { needs } from '../../compat-tests/harness/programs.ts';
import { ROOT } from '../../compat-tests/harness/project.ts';
import type { Scope } from '../../compat-tests/harness/scope.ts';
import { DEADLINE_MS } from '../../compat-tests/harness/waiting.ts';
import { VERSION } from '../../src/base/version.ts';
import { longTest, releaseTest } from '../../src/sim/effort.ts';

const WORKFLOWS = path.join(ROOT, '.github/workflows');
const STEPS: { name?: string; run?: string }[] = parse(fs.readFileSync(`${WORKFLOWS}/release.yml`, 'utf8')).jobs.publish
  .steps;

/** Runs a step as GitHub does, with the variables that earlier steps have written. */
function runStep(scope: Scope, name: string, cwd: string, tag = `v${VERSION}`) {
  const { run } = STEPS.find((step) => step.name === name)!;
  const inherited = Object.entries(process.env).filter(([variable]) => !/^(npm_|NODE_TEST)/.test(variable));
  const given = { GITHUB_REF_NAME: tag, GITHUB_REPOSITORY_OWNER: 'Some-Team', GITHUB_ENV: `${cwd}/variables` };
  const script = `touch variables; set -a; . ./variables; set +a\n${run}`;
  const env = { ...Object.fromEntries(inherited), ...given };
  return new Child(scope, ['bash', '-ec', script], { name, cwd, env }).exited(5 * DEADLINE_MS);
}

async function succeeds(...args: Parameters<typeof runStep>): Promise<void> {
  const { code, output } = await runStep(...args);
  assert.equal(code, 0, output);
}

longTest('actionlint accepts the workflows', { skip: needs('actionlint') }, () => {
  execFileSync('actionlint', fs.readdirSync(WORKFLOWS), { cwd: WORKFLOWS });
});

longTest('a tag is refused unless its commit was prepared for that version', async (t) => {
  const cwd = temporaryDirectory(t);
  fs.writeFileSync(`${cwd}/package.json`, '{ "version": "1.2.3" }');
  for (const [tag, date, code] of [
    ['v1.2.4', '2030-01-01', 1],
    ['v1.2.3', 'unreleased', 1],
    ['v1.2.3', '2030-01-01', 0],
  ] as const) {
    fs.writeFileSync(`${cwd}/CHANGELOG.md`, `## 1.2.3 (${date})\n`);
    assert.equal((await runStep(t, 'Check the tag', cwd, tag)).code, code, `${tag}, ${date}`);
  }
  assert.equal(fs.readFileSync(`${cwd}/variables`, 'utf8'), 'VERSION=1.2.3\nREGISTRY=ghcr.io/some-team\n');
});

releaseTest('the steps pack what the last ones publish', { skip: needs('helm') || needs('git') }, async (t) => {
  const cwd = temporaryDirectory(t);
  execFileSync('git', ['checkout-index', '--all', `--prefix=${cwd}/`], { cwd: ROOT });
  for (const step of ['Check the tag', 'Pack the npm packages', 'Pack the chart']) await succeeds(t, step, cwd);
  for (const name of ['gramme', 'gramme-client']) {
    const manifest = execFileSync('tar', ['xzOf', `${name}-${VERSION}.tgz`, 'package/package.json'], { cwd });
    assert.equal(JSON.parse(String(manifest)).name, name);
  }
  const rendered = execFileSync('helm', ['template', 'x', `chart/gramme-${VERSION}.tgz`], { cwd, encoding: 'utf8' });
  assert.ok(rendered.includes(`image: ghcr.io/some-team/gramme:${VERSION}\n`));
});
