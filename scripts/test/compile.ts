/**
 * Compiles the tests into `.tests`, which looks like the project. A loader that compiles on import would cost each file
 * more processor time than most tests do.
 */
import { exec } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { promisify } from 'node:util';

const COMPILED = '.tests';

/** The absolute path of a source file's compiled form. */
export const compiled = (file: string) => path.resolve(COMPILED, file.replace(/\.ts$/, '.js'));

async function shell(command: string): Promise<void> {
  await promisify(exec)(command).catch(({ stdout, stderr }) => {
    throw new Error(`${command} has failed\n${stdout}${stderr}`);
  });
}

/** Says whether `dist` is newer than all that it is built from, as it is after `npm install`. */
function isBuilt(): boolean {
  const changedAt = (file: string) => fs.statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const sources = (fs.readdirSync('src', { recursive: true, withFileTypes: true }) as fs.Dirent[])
    .filter((entry) => entry.isFile() && !entry.name.endsWith('.test.ts'))
    .map((entry) => path.join(entry.parentPath, entry.name));
  const inputs = [...sources, 'scripts/build.ts', 'scripts/constant-names.ts', 'tsconfig.json', 'tsconfig.build.json'];
  // The build makes this folder last.
  const builtAt = changedAt('dist/console');
  return inputs.every((file) => changedAt(file) < builtAt);
}

/**
 * Compiles the tests with all that they import, beside a copy of the sources and links to the project's other files.
 * @param needsBuild some test may start `bin/gramme-server`, which runs `dist`
 */
export async function compile(needsBuild: boolean): Promise<void> {
  fs.rmSync(COMPILED, { recursive: true, force: true });
  const commands = ['npx tsc -p tsconfig.tests.json --noCheck'];
  if (needsBuild && !isBuilt()) commands.push('npm run --silent build');
  await Promise.all(commands.map(shell));
  for (const name of fs.readdirSync('.')) {
    const copy = path.join(COMPILED, name);
    if (fs.existsSync(copy)) fs.cpSync(name, copy, { recursive: true });
    else if (!name.startsWith('.')) fs.symlinkSync(path.join('..', name), copy);
  }
}
