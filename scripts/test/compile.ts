/**
 * Compiles the tests into `.tests`, which looks like the project. A loader that compiles on import would cost each file
 * more processor time than most tests do.
 */
import { exec } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { promisify } from 'node:util';
import { build } from 'esbuild';

const COMPILED = '.tests';
const FOLDERS = ['src', 'compat-tests', 'scripts'];
/** A relative import in esbuild's output. Replacing its extension keeps the source map valid. */
const IMPORTED_TS = /((?:from |import |import\()"\.[^"]*)\.ts"/g;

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

/** Compiles each TypeScript file by itself, without checking types. */
async function transpile(): Promise<void> {
  const below = (folder: string) =>
    (fs.readdirSync(folder, { recursive: true }) as string[]).map((file) => path.join(folder, file));
  const { outputFiles } = await build({
    entryPoints: FOLDERS.flatMap(below).filter((file) => /(?<!\.d)\.ts$/.test(file)),
    outbase: '.',
    outdir: COMPILED,
    target: 'node26',
    sourcemap: true,
    sourcesContent: false,
    write: false,
    logLevel: 'silent',
  });
  for (const { path: file, text } of outputFiles)
    fs.writeFileSync(file, file.endsWith('.js') ? text.replace(IMPORTED_TS, '$1.js"') : text);
}

/**
 * Compiles the tests and the sources beside a copy of their folders, and links to the project's other files.
 * @param needsBuild some test may start `bin/gramme-server`, which runs `dist`
 */
export async function compile(needsBuild: boolean): Promise<void> {
  fs.rmSync(COMPILED, { recursive: true, force: true });
  for (const folder of FOLDERS) fs.cpSync(folder, path.join(COMPILED, folder), { recursive: true });
  await Promise.all([transpile(), needsBuild && !isBuilt() && shell('npm run --silent build')]);
  for (const name of fs.readdirSync('.'))
    if (!FOLDERS.includes(name) && !name.startsWith('.'))
      fs.symlinkSync(path.join('..', name), path.join(COMPILED, name));
}
