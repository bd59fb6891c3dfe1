// The generated pages agree with their sources, and whatever names a page or a heading finds it.

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { page } from '../scripts/commands-doc.ts';
import { toolPage } from '../scripts/tool-doc.ts';

/** The project itself, not the copy of it in which compiled tests run. */
const ROOT = path.dirname(fs.realpathSync(path.join(import.meta.dirname, '..', 'package.json')));
const FILES = [
  ...fs.readdirSync(ROOT),
  ...['compat-tests', 'conf', 'docs', 'scripts', 'src'].flatMap((folder) =>
    fs.readdirSync(path.join(ROOT, folder), { recursive: true, encoding: 'utf8' }).map((file) => `${folder}/${file}`),
  ),
];

const read = (file: string) => fs.readFileSync(path.join(ROOT, file), 'utf8');
const proseOf = (file: string) => read(file).replace(/^```.*?^```/gms, '');

/** The anchors of a page's headings, as GitHub makes them. */
function anchorsOf(file: string): string[] {
  return [...proseOf(file).matchAll(/^#+ (.*)$/gm)].map(([, title]) =>
    title
      .toLowerCase()
      .replace(/[^\w -]/g, '')
      .replaceAll(' ', '-'),
  );
}

function leadsSomewhere(file: string, anchor: string | undefined): boolean {
  return fs.existsSync(path.join(ROOT, file)) && (anchor === undefined || anchorsOf(file).includes(anchor));
}

test('docs/COMMANDS.md is up to date (npm run docs rewrites it)', () => {
  assert.equal(read('docs/COMMANDS.md'), page());
});

test('docs/TOOL.md is up to date (npm run docs rewrites it)', async () => {
  assert.equal(read('docs/TOOL.md'), await toolPage());
});

test('relative links in the pages lead to a file, and to a heading of it', () => {
  const links = FILES.filter((file) => file.endsWith('.md')).flatMap((from) =>
    [...proseOf(from).matchAll(/\]\((?!\w+:)([^)\s]+)\)/g)].map(([, link]) => ({ from, link })),
  );
  assert.ok(links.length > 0);
  const broken = links.filter(({ from, link }) => {
    const [file, anchor] = link.split('#');
    return !leadsSomewhere(file === '' ? from : path.join(path.dirname(from), file), anchor);
  });
  assert.deepEqual(broken, []);
});

test('the pages that sources and configuration files name are there', () => {
  const mentions = FILES.filter((file) => /\.(ts|conf|service|yaml)$|^Dockerfile$/.test(file)).flatMap((from) =>
    [...read(from).matchAll(/(docs\/[A-Z]+\.md)(?:#([\w-]+))?/g)].map(([, file, anchor]) => ({ from, file, anchor })),
  );
  assert.ok(mentions.length > 0);
  assert.deepEqual(
    mentions.filter(({ file, anchor }) => !leadsSomewhere(file, anchor)),
    [],
  );
});
