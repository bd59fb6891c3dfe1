/**
 * Checks a release and prepares it (CONTRIBUTING.md). It commits, tags, pushes and publishes nothing. After a failure
 * or a signal, it puts back the files that it has changed.
 *   npm run release -- X.Y.Z
 */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { ROOT } from '../compat-tests/harness/project.ts';
import { packClient } from './release/client-package.ts';
import { Project, pack } from './release/installation.ts';
import { missingRuns } from './release/passed-runs.ts';
import { CHANGELOG, PLACES, versionsIn, withRelease, withVersion } from './release/versions.ts';

/** These run with the new version in place. `.ci/run` has run all other tests on the commit. */
const TESTS = ['test:image', 'check'];

process.chdir(ROOT);
const read = (file: string) => fs.readFileSync(file, 'utf8');
const git = (...args: string[]) => execFileSync('git', args, { encoding: 'utf8' }).trimEnd();
const status = () => git('status', '--porcelain', '--untracked-files=all');
const step = (what: string) => console.log(`\nrelease: ${what}`);

/** Returns the new text of each file that holds the version. Throws if the release can't be made. */
function editsFor(version: string): Map<string, string> {
  const edits = new Map([[CHANGELOG, withRelease(read(CHANGELOG), version, new Date())]]);
  for (const file of Object.keys(PLACES)) {
    if (versionsIn(file, read(file)).length === 0)
      throw new Error(`${file} holds no version; mend the list in scripts/release/versions.ts`);
    edits.set(file, withVersion(file, read(file), version));
  }
  return edits;
}

/** Writes the edits. Returns a function that undoes them, except in a file that somebody has changed since. */
function apply(edits: Map<string, string>): () => void {
  const originals = new Map([...edits.keys()].map((file) => [file, read(file)]));
  for (const [file, text] of edits) fs.writeFileSync(file, text);
  return () => {
    for (const [file, text] of originals)
      if (fs.existsSync(file) && read(file) === edits.get(file)) fs.writeFileSync(file, text);
  };
}

/** Installs each tarball in an empty project, without compiling anything, and uses it there. */
async function tryOut(tarball: string, clientTarball: string, folder: string): Promise<void> {
  const project = new Project(folder, process.env['PATH']!);
  project.install(tarball, '--ignore-scripts');
  await project.check(clientTarball);
}

async function release(version: string): Promise<void> {
  if (status() !== '') throw new Error(`the tree is not clean; commit or remove these changes first:\n${status()}`);
  const edits = editsFor(version);
  const missing = missingRuns(git('rev-parse', '--git-common-dir'), git('rev-parse', 'HEAD'));
  if (missing.length > 0) throw new Error(`these must first pass on this commit:\n  ${missing.join('\n  ')}`);
  const state = () => [git('rev-parse', 'HEAD'), status(), git('diff', 'HEAD')].join('\n');

  const work = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-release-'));
  const undo = apply(edits);
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));
  process.on('exit', (code) => {
    fs.rmSync(work, { recursive: true, force: true, maxRetries: 3 });
    if (code === 0) return;
    undo();
    const left = status() === '' ? 'The tracked files are as they were.' : `These files differ:\n${status()}`;
    console.error(`release: nothing is prepared. ${left}\nRun "npm run build", because dist/ may hold ${version}.`);
  });
  const prepared = state();

  step('packing the tarballs, and using each in an empty project');
  const tarball = pack(work);
  const clientTarball = packClient(work);
  await tryOut(tarball, clientTarball, path.join(work, 'project'));
  for (const script of TESTS) {
    step(`npm run ${script}`);
    execFileSync('npm', ['run', script], { stdio: 'inherit' });
  }
  if (state() !== prepared) throw new Error('the tree has changed during the checks');

  const names = [tarball, clientTarball].map((file) => path.basename(file));
  for (const name of names) fs.copyFileSync(path.join(work, name), name);
  step(`${version} is prepared, and ${names.join(' and ')} are the checked tarballs. These files have changed:`);
  console.log(`${status()}\n\nTo finish:\n  git commit -am "Release ${version}"\n  git tag v${version}`);
}

try {
  if (process.argv.length !== 3) throw new Error('name the version: npm run release -- X.Y.Z');
  await release(process.argv[2]);
} catch (error) {
  console.error(`release: ${(error as Error).message}`);
  process.exit(1);
}
