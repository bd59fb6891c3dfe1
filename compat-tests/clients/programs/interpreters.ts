/** Runs the programs in `elsewhere/`, which are written in Python, Ruby and PHP. */
import { execFile, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { promisify } from 'node:util';
import { needs } from '../../harness/programs.ts';
import { DEADLINE_MS } from '../../harness/waiting.ts';
import { type Target, urlOf } from './targets.ts';

export const FOLDER = join(import.meta.dirname, 'elsewhere');

/**
 * Returns a function that finds an interpreter for which these arguments succeed. The packages of the system belong to
 * its own interpreter, which may not be the first on the PATH. The search takes time, so it is made at the first call.
 */
export function interpreter(name: string, ...args: string[]): () => string | undefined {
  let found: string[] | undefined;
  const works = (file: string) => spawnSync(file, args, { stdio: 'ignore' }).status === 0;
  return () => (found ??= [[name, `/usr/bin/${name}`].find(works) ?? []].flat())[0];
}

export const pythonWith = (...modules: string[]) =>
  interpreter(
    'python3',
    '-c',
    'import importlib.util as u, sys; exit(None in map(u.find_spec, sys.argv[1:]))',
    ...modules,
  );

/** Returns the body of a test, which is skipped if `find` finds no interpreter. */
export function needing(
  what: string,
  find: () => string | undefined,
  body: (program: string, t: TestContext) => Promise<void>,
): (t: TestContext) => Promise<void> {
  return async (t) => {
    const program = find();
    if (program === undefined) t.skip(String(needs(what, false)));
    else await body(program, t);
  };
}

/** The directory and the environment of a program that uses this server. */
export const optionsFor = (server: Target['others'][number]) => ({
  cwd: FOLDER,
  env: { ...process.env, SERVER_URL: `${urlOf(server)}/0`, PYTHONDONTWRITEBYTECODE: '1' },
});

/** Runs a program, and resolves with the JSON in its last line of output. */
export async function resultOf(server: Target, program: string, file: string): Promise<unknown> {
  const { stdout } = await promisify(execFile)(program, [file], { ...optionsFor(server), timeout: 3 * DEADLINE_MS });
  return JSON.parse(stdout.trim().split('\n').at(-1)!);
}
