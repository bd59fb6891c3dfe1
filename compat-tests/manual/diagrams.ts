/**
 * Finds the Mermaid diagrams of the manual, and renders them in a browser. To look at them, run:
 *
 *     node compat-tests/manual/diagrams.ts DIRECTORY [PAGE ...]
 *
 * That writes one PNG file for each diagram into the directory.
 */
import { globSync, mkdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { findProgram } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';

const MERMAID = join(ROOT, 'node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js');
/** About the width of a page's text on GitHub, in pixels. */
const PAGE_WIDTH = 900;

export const BROWSER = process.env['GRAMME_BROWSER'] || findProgram('chromium');

export interface Diagram {
  /** The page's name and the diagram's number in it, such as `GROUPS-1`. */
  name: string;
  source: string;
}

const allPages = () => ['README.md', ...globSync('docs/**/*.md', { cwd: ROOT })];

export function diagramsOf(pages = allPages()): Diagram[] {
  return pages
    .filter((page) => page.endsWith('.md'))
    .flatMap((page) =>
      [...readFileSync(join(ROOT, page), 'utf8').matchAll(/^```mermaid\n(.*?)^```/gms)].map(([, source], i) => ({
        name: `${basename(page, '.md')}-${i + 1}`,
        source,
      })),
    );
}

/**
 * Resolves with one line for each diagram that Mermaid rejects.
 * @param directory receives a picture of each diagram
 */
export async function render(diagrams: readonly Diagram[], directory?: string): Promise<string[]> {
  const { chromium } = await import('playwright-core');
  const browser = await chromium.launch({ executablePath: BROWSER!, args: ['--disable-background-networking'] });
  const problems: string[] = [];
  try {
    const tab = await browser.newPage({ viewport: { width: PAGE_WIDTH, height: PAGE_WIDTH } });
    await tab.setContent('<main></main>');
    await tab.addScriptTag({ path: MERMAID });
    for (const [i, { name, source }] of diagrams.entries()) {
      const draw = `mermaid.render('diagram${i}', ${JSON.stringify(source)})`;
      try {
        await tab.evaluate(`${draw}.then(({ svg }) => { document.querySelector('main').innerHTML = svg; })`);
      } catch (error) {
        problems.push(`${name}: ${(error as Error).message}`);
        continue;
      }
      if (directory !== undefined) await tab.locator('main').screenshot({ path: join(directory, `${name}.png`) });
    }
  } finally {
    await browser.close();
  }
  return problems;
}

if (process.argv[1] === import.meta.filename) {
  const [directory, ...pages] = process.argv.slice(2);
  mkdirSync(directory, { recursive: true });
  const problems = await render(diagramsOf(pages.length > 0 ? pages : undefined), directory);
  for (const problem of problems) console.error(problem);
  process.exitCode = problems.length === 0 ? 0 : 1;
}
