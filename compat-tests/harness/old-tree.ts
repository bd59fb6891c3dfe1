/**
 * Unpacks an earlier commit so that it runs with this clone's `node_modules`. The packages that it needs and that this
 * clone no longer has are installed into the folder above it, where Node.js looks next.
 */
import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { promisify } from 'node:util';
import { ROOT } from './project.ts';

const run = (cwd: string, program: string, ...args: string[]) => promisify(execFile)(program, args, { cwd });

/**
 * Unpacks a commit into a new folder within `parent`, and resolves with that folder.
 * @param tools the development dependencies that the caller is going to need, if the commit has them
 */
export async function unpackCommit(commit: string, parent: string, tools: readonly string[] = []): Promise<string> {
  const tree = fs.mkdtempSync(path.join(parent, `${commit}-`));
  const archive = path.join(tree, 'tree.tar');
  await run(ROOT, 'git', 'archive', '--output', archive, commit);
  await run(tree, 'tar', '-xf', archive);
  fs.rmSync(archive);
  fs.symlinkSync(path.join(ROOT, 'node_modules'), path.join(tree, 'node_modules'));

  const { dependencies, devDependencies } = JSON.parse(fs.readFileSync(path.join(tree, 'package.json'), 'utf8'));
  const ranges: Record<string, string> = { ...devDependencies, ...dependencies };
  const isInstalled = (name: string) => [ROOT, parent].some((at) => fs.existsSync(path.join(at, 'node_modules', name)));
  const missing = [...Object.keys(dependencies), ...tools].filter((name) => name in ranges && !isInstalled(name));
  const options = ['--prefix', '.', '--save', '--ignore-scripts', '--no-audit', '--no-fund'];
  if (missing.length > 0) await run(parent, 'npm', 'install', ...options, ...missing.map((x) => `${x}@${ranges[x]}`));
  return tree;
}
