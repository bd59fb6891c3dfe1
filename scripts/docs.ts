/** Writes the generated pages and conf/gramme.conf (`npm run docs`). A test checks that they are up to date. */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { commandsPage } from './docs/commands-page.ts';
import { directivesPage } from './docs/directives-page.ts';
import { errorsPage } from './docs/errors-page.ts';
import { exampleConfig } from './docs/example-config.ts';
import { limitsPage } from './docs/limits-page.ts';
import { metricsPage } from './docs/metrics-page.ts';
import { toolPage } from './docs/tool-page.ts';

export const GENERATED_PAGES: Readonly<Record<string, () => string | Promise<string>>> = {
  'conf/gramme.conf': exampleConfig,
  'docs/reference/COMMANDS.md': commandsPage,
  'docs/reference/DIRECTIVES.md': directivesPage,
  'docs/reference/ERRORS.md': errorsPage,
  'docs/reference/LIMITS.md': limitsPage,
  'docs/reference/METRICS.md': metricsPage,
  'docs/reference/TOOL.md': toolPage,
};

if (import.meta.filename === process.argv[1]) {
  for (const [file, generate] of Object.entries(GENERATED_PAGES))
    fs.writeFileSync(path.join(import.meta.dirname, '..', file), await generate());
}
