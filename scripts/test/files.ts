/**
 * Finds the test files, and reads what each of them declares. The first line of a test file names its isolation, and
 * may add the file to `npm run test:quick`:
 *
 *     // @isolation simulated @quick
 */
import * as fs from 'node:fs';
import * as path from 'node:path';

export type Effort = 'usual' | 'long' | 'release' | 'search';

/**
 * - `simulated`: the file runs in simulated time, or in none. It shares a process of a lower priority with other
 *   files, and can't use `describe` or hooks.
 * - `shared`: the file runs in real time, as a suite in a process that it shares with other files. Servers and clients
 *   are then loaded and optimised once. It must leave nothing behind.
 * - `process`: the file has a process of its own, beside other files.
 * - `exclusive`: the file has a process of its own, and nothing else runs meanwhile.
 */
const ISOLATIONS = ['simulated', 'shared', 'process', 'exclusive'] as const;
export type Isolation = (typeof ISOLATIONS)[number];

export interface TestFile {
  path: string;
  isolation: Isolation;
  isQuick: boolean;
  /** Its source, with that of the files that it includes by `import './part.ts'`. */
  text: string;
}

const DECLARATION = new RegExp(`^// @isolation (${ISOLATIONS.join('|')})( @quick)?\r?\n`);

/** Throws if the file declares no isolation. */
export function readTestFile(file: string): TestFile {
  const own = fs.readFileSync(file, 'utf8');
  const declared = DECLARATION.exec(own);
  if (declared === null)
    throw new Error(
      `${file} must begin with "// @isolation" and one of: ${ISOLATIONS.join(', ')} (docs/internals/TESTING.md)`,
    );
  const parts = [...own.matchAll(/^import '(\.[^']+)';/gm)].map(([, part]) => path.join(path.dirname(file), part));
  const text = [own, ...parts.map((part) => fs.readFileSync(part, 'utf8'))].join('\n');
  return { path: file, isolation: declared[1] as Isolation, isQuick: declared[2] !== undefined, text };
}

export function testFiles(): TestFile[] {
  return ['src', 'compat-tests', 'scripts']
    .flatMap((folder) => fs.globSync(`${folder}/**/*.test.ts`).sort())
    .map(readTestFile);
}

export const hasProperties = ({ text }: TestFile) => text.includes("from 'fast-check'");

/** The generator that applies `TEST_SEED` to every seed. */
const GENERATOR = path.normalize('src/sim/world/random.ts');
const RELATIVE_IMPORT = /^(?:import|export) (?!type )(?:[^;']*from )?'(\.[^']+\.ts)';/gm;
const importsByFile = new Map<string, string[]>();

function importsOf(file: string): string[] {
  if (!importsByFile.has(file)) {
    const found = [...fs.readFileSync(file, 'utf8').matchAll(RELATIVE_IMPORT)];
    importsByFile.set(
      file,
      found.map(([, name]) => path.join(path.dirname(file), name)),
    );
  }
  return importsByFile.get(file)!;
}

/** True if the file imports the simulator's generator, directly or by way of other files. */
function usesGenerator(file: TestFile): boolean {
  const reached = new Set([file.path]);
  for (const next of reached) for (const imported of importsOf(next)) reached.add(imported);
  return reached.has(GENERATOR);
}

/** Says whether the file has any test for a run of this effort (`src/sim/effort.ts`). */
export function belongsTo(effort: Effort, file: TestFile): boolean {
  const { text } = file;
  if (effort === 'long') return /\b(longTest|scaledTest|tieredTest|laterTest)\b/.test(text);
  if (effort === 'release') return /\b(releaseTest|tieredTest|laterTest)\b/.test(text);
  if (effort === 'search')
    return hasProperties(file) || /\bSEED\b|\b(seeds|bulkSeeds|scaled|effort)\(/.test(text) || usesGenerator(file);
  // The hooks of a file that has only tests of other suites would start servers for nothing.
  const hasUsualTests = /^import \{[^}]*\b(test|scaledTest|tieredTest)\b[^}]*\} from '[^']*effort\.ts/m.test(text);
  return hasUsualTests || !/\b(longTest|releaseTest|laterTest)\b/.test(text);
}
