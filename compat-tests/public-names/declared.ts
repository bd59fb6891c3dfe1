/** The names that no running server shows: those of the two programs and of the package, and some directives. */
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { Command } from 'commander';
import { tool } from '../../scripts/docs/tool-page.ts';
import { METRICS } from '../../src/cli/proxy/metrics.ts';
import { Config, parseArguments, parseConfigText } from '../../src/config/config.ts';
import { FOREIGN, RENAMED } from '../../src/config/ignored-directives.ts';
import * as exported from '../../src/index.ts';
import { ROOT } from '../harness/project.ts';

const read = (file: string) => fs.readFileSync(path.join(ROOT, file), 'utf8');

function toolNames(command: Command, name: string): string[] {
  const flags = command
    .createHelp()
    .visibleOptions(command)
    .concat(command.options)
    .flatMap(({ short, long }) => [short ?? [], long ?? []].flat());
  return [
    name,
    ...flags.map((flag) => `${name} ${flag}`),
    ...command.commands.flatMap((sub) => [sub.name(), ...sub.aliases()].flatMap((n) => toolNames(sub, `${name} ${n}`))),
  ];
}

/** All its other flags are directives. */
function serverFlags(): string[] {
  return ['-h', '--help', '-v', '--version', '-'].filter((flag) => {
    const { help, version, file } = parseArguments([flag]);
    return help || version || file !== null;
  });
}

/** Directives that a file may have, and that `CONFIG GET *` does not list. */
function unlistedDirectives(): string[] {
  const isAccepted = (line: string) => {
    try {
      return new Config(parseConfigText(line, () => [], 'gramme.conf')) !== null;
    } catch {
      return false;
    }
  };
  const special = ['include *.conf', 'rename-command get fetch', 'user somebody on'].filter(isAccepted);
  return [...special.map((line) => line.split(' ')[0]), ...FOREIGN, ...Object.keys(RENAMED)];
}

/** Types leave nothing to ask at run time, so they are read from the source. */
function exportedTypes(): string[] {
  const source = read('src/index.ts') + read('src/embed/api.ts');
  return [
    ...[...source.matchAll(/^export type (\w+)/gm)].map(([, name]) => name),
    ...[...source.matchAll(/^export interface (\w+).*?^}/gms)].flatMap(([body, name]) => [
      name,
      ...[...body.matchAll(/^ {2}(?:readonly )?(\w+)\??[:(]/gm)].map(([, member]) => `${name} ${member}`),
    ]),
  ];
}

export async function declaredNames(): Promise<string[]> {
  const { bin, exports } = JSON.parse(read('package.json')) as Record<string, object>;
  const kinds = {
    directive: unlistedDirectives(),
    export: [...Object.keys(exported), ...exportedTypes()],
    metric: Object.keys(METRICS).map((name) => `gramme_proxy_${name}`),
    package: Object.keys({ ...bin, ...exports }),
    program: [...toolNames(await tool(), 'gramme'), ...serverFlags().map((flag) => `gramme-server ${flag}`)],
  };
  return Object.entries(kinds).flatMap(([kind, names]) => names.map((name) => `${kind} ${name}`));
}
