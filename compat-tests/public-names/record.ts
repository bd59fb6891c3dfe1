/**
 * The recorded list of public names, and the command that adds new ones to it:
 *   node compat-tests/public-names/record.ts
 * It never takes a name out. Programs rely on these names, so one that has to go is deleted by hand, and the changelog
 * says so.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { ROOT } from '../harness/project.ts';
import { declaredNames } from './declared.ts';
import { servedNames } from './served.ts';

export const LIST = 'compat-tests/public-names/names.txt';
export const HOW_TO_RECORD = 'node compat-tests/public-names/record.ts';

const recordedNames = () => fs.readFileSync(path.join(ROOT, LIST), 'utf8').split(/\r?\n/).filter(Boolean);

/** Names that are recorded and not there any more, and names that are there and not recorded yet. */
export async function differences(): Promise<{ lost: string[]; added: string[] }> {
  const present = new Set([...(await servedNames()), ...(await declaredNames())]);
  const recorded = new Set(recordedNames());
  return {
    lost: [...recorded].filter((name) => !present.has(name)),
    added: [...present].filter((name) => !recorded.has(name)),
  };
}

if (import.meta.filename === process.argv[1]) {
  const { lost, added } = await differences();
  fs.writeFileSync(path.join(ROOT, LIST), `${[...recordedNames(), ...added].sort().join('\n')}\n`);
  for (const name of added) console.log(`recorded: ${name}`);
  for (const name of lost) console.error(`gone, and still in the list: ${name}`);
  process.exitCode = lost.length === 0 ? 0 : 1;
}
