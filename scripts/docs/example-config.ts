/** Generates conf/gramme.conf from the table of directives. */
import { DIRECTIVES, SECTIONS } from '../../src/config/directives.ts';
import { type Directive, outputLimits } from '../../src/config/value-forms.ts';
import { paragraph } from './markdown.ts';

const INTRODUCTION = `# Gramme: every directive with its default. What is commented out is the default; uncomment to change it.
#
# Directives are Redis's where Redis has them, and are written as in redis.conf: a name and its values, with
# quotes around what has blanks in it. Memory: 1k is 1000 bytes, 1kb is 1024, and so on with m, mb, g, gb.
# \`include other.conf\` reads another file in place. Later lines win over earlier ones, and the command line wins
# over both: \`gramme-server gramme.conf --port 6380\`.
#
# In Gramme's repository, \`npm run docs\` rewrites this file, so keep your own settings in a copy.`;

/** The directives that are not commented out, as in redis.conf. */
const ACTIVE = ['bind', 'port'];
const UNITS = { gb: 2 ** 30, mb: 2 ** 20, kb: 2 ** 10 };

/** Writes a number of bytes with the largest unit that divides it. */
function withUnit(digits: string): string {
  const bytes = Number(digits);
  for (const [unit, size] of Object.entries(UNITS))
    if (bytes > 0 && bytes % size === 0) return `${bytes / size}${unit}`;
  return digits;
}

/** Returns a directive's default as people write it, with one value for each line. */
function valuesOf({ initial, schema, memory, words }: Directive): string[] {
  if (schema === outputLimits)
    return [...initial.matchAll(/(\w+) (\d+) (\d+) (\d+)/g)].map(
      ([, kind, hard, soft, seconds]) => `${kind} ${withUnit(hard)} ${withUnit(soft)} ${seconds}`,
    );
  if (initial === '' || (initial.includes(' ') && !words)) return [`"${initial}"`];
  return [memory ? withUnit(initial) : initial];
}

function commentOf({ about, aliases }: Directive): string {
  return paragraph(about, '# ', '# ') + (aliases.length > 0 ? `\n# (Also: ${aliases.join(', ')}.)` : '');
}

export function exampleConfig(): string {
  const lines = [INTRODUCTION];
  for (const [title, rows] of Object.entries(SECTIONS)) {
    lines.push('', `# ---------------- ${title}`);
    let previous = '';
    for (const [name] of rows) {
      const directive = DIRECTIVES.find((other) => other.name === name)!;
      // Neighbours with the same description share one comment.
      const comment = commentOf(directive);
      if (comment !== previous) lines.push('', comment);
      previous = comment;
      for (const value of valuesOf(directive)) lines.push(`${ACTIVE.includes(name) ? '' : '#'}${name} ${value}`);
    }
  }
  return `${lines.join('\n')}\n`;
}
