// @isolation shared
// The generated pages agree with their sources, and whatever names a page or a heading finds it.

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { ERROR_TOPICS } from '../../scripts/docs/errors-page.ts';
import { INFO_TOPICS } from '../../scripts/docs/metrics-page.ts';
import { GENERATED_PAGES } from '../../scripts/docs.ts';
import * as errors from '../../src/base/errors.ts';
import { Config, parseConfigText } from '../../src/config/config.ts';
import { contradictions } from '../../src/config/contradictions.ts';
import { weakGuards } from '../../src/config/weak-guards.ts';
import { allMetrics } from '../../src/status/metrics.ts';
import { ROOT } from '../harness/project.ts';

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

for (const [file, generate] of Object.entries(GENERATED_PAGES)) {
  test(`${file} is up to date (npm run docs rewrites it)`, async () => {
    assert.equal(read(file), await generate());
  });
}

/** The names that running nodes report. `public-names.test.ts` compares this list with a node, a cluster and sites. */
const REPORTED = read('compat-tests/public-names/names.txt')
  .split('\n')
  .map((line) => line.split(' '));

test('docs/reference/TOOL.md has a section for each command and subcommand of the tool', () => {
  const names = REPORTED.filter(([kind, program]) => kind === 'program' && program === 'gramme')
    .map(([, ...words]) => words.join(' '))
    .filter((name) => !name.includes(' -'));
  const commands = names.filter((name) => !names.some((other) => other.startsWith(`${name} `)));
  const sections = [...read('docs/reference/TOOL.md').matchAll(/^## (gramme .*)/gm)].map(([, name]) => name);
  assert.deepEqual(sections.sort(), commands.sort());
});

test('docs/reference/METRICS.md has the metrics and labels that nodes report', () => {
  const documented = allMetrics().flatMap(({ name, labels }) => [name, ...labels.map((x) => `${name} ${x}`)]);
  const reported = REPORTED.filter(([kind, , label]) => kind === 'metric' && label !== 'le').map(([, ...words]) =>
    words.join(' ').replace(/_seconds_(bucket|count|sum)\b/, '_seconds'),
  );
  const isOfProxy = (name: string) => name.startsWith('gramme_proxy_');
  assert.deepEqual(new Set(documented), new Set(reported.filter((name) => !isOfProxy(name))));
  for (const name of reported.filter(isOfProxy))
    assert.ok(read('docs/PROXY.md').includes(`\`${name.replace('gramme_proxy_', '')}\``), name);
});

test('docs/reference/METRICS.md has exactly one row for each metric', () => {
  const rows = [...read('docs/reference/METRICS.md').matchAll(/\| `(gramme_(?!version)[\w<>]+)/g)].map(
    ([, name]) => name,
  );
  const names = allMetrics().map(({ name }) => name.replace(/_[2-9]_siblings/, '_<n>_siblings'));
  assert.deepEqual(rows.sort(), [...new Set(names)].sort());
});

test('docs/reference/METRICS.md explains the fields of INFO that nodes report and Redis lacks, and no others', () => {
  const ofRedis = new Set(read('compat-tests/server/redis-info-fields.txt').replace(/^#.*/, '').split(/\s+/));
  const reported = REPORTED.filter(
    ([kind, , section, field]) => kind === 'info' && (section === 'dynamo' || !ofRedis.has(field)),
  ).map(([, , section, field]) => `${section} ${field.replace(/(?<=^site)\d+$|(?<=_)[2-9](?=_siblings)/, '<n>')}`);
  // The surveyed nodes have no weak guard, and are not asked for their events.
  const unsurveyed = ['dynamo weak_guard<n>', 'events event<n>'];
  const documented = INFO_TOPICS.flatMap(({ section, fields }) => Object.keys(fields).map((x) => `${section} ${x}`));
  assert.deepEqual(new Set(documented), new Set([...reported, ...unsurveyed]));
});

/** The relative links of all pages. `file` is the link's target, relative to the root. */
const LINKS = FILES.filter((file) => file.endsWith('.md')).flatMap((from) =>
  [...proseOf(from).matchAll(/\]\((?!\w+:)([^)\s]+)\)/g)].map(([, link]) => {
    const [file, anchor] = link.split('#');
    return { from, file: file === '' ? from : path.join(path.dirname(from), file), anchor };
  }),
);

test('relative links in the pages lead to a file, and to a heading of it', () => {
  assert.ok(LINKS.length > 0);
  assert.deepEqual(
    LINKS.filter(({ file, anchor }) => !leadsSomewhere(file, anchor)),
    [],
  );
});

test('the pages of the npm package link only to files of the package', () => {
  const entries: string[] = JSON.parse(read('package.json')).files;
  const isShipped = (file: string) =>
    entries.findLast((entry) => `${file}/`.startsWith(`${entry.replace(/^!/, '')}/`))?.startsWith('!') === false;
  const links = LINKS.filter(({ from }) => isShipped(from));
  assert.ok(links.length > 0 && !isShipped('docs/internals/README.md'));
  assert.deepEqual(
    links.filter(({ file }) => !isShipped(file)),
    [],
  );
});

test('the index of the manual, or that of the internals, lists every page', () => {
  const pages = FILES.filter((file) => /^docs\/.*\.md$/.test(file) && !file.endsWith('/README.md'));
  const indexOf = (page: string) =>
    page.startsWith('docs/internals/') ? 'docs/internals/README.md' : 'docs/README.md';
  assert.deepEqual(
    pages.filter((page) => !LINKS.some(({ from, file }) => from === indexOf(page) && file === page)),
    [],
  );
});

test('the README and the guide have less than 310,000 bytes', () => {
  const pages = FILES.filter((file) => /^(README|docs\/[^/]*)\.md$/.test(file));
  const bytes = pages.reduce((sum, file) => sum + Buffer.byteLength(read(file)), 0);
  assert.ok(bytes < 310_000, `they have ${bytes} bytes; "The manual" in CONTRIBUTING.md says what to remove`);
});

test('the README has at most 170 lines, and the move from Sentinel at most 2,000 words', () => {
  assert.ok(read('README.md').trimEnd().split('\n').length <= 170);
  assert.ok(read('docs/FROM-SENTINEL.md').trim().split(/\s+/).length <= 2000);
});

test('the pages that sources and configuration files name are there', () => {
  const mentions = FILES.filter((file) => /\.(ts|conf|service|yaml)$|^Dockerfile$/.test(file)).flatMap((from) =>
    [...read(from).matchAll(/(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)].map(([, file, anchor]) => ({ from, file, anchor })),
  );
  assert.ok(mentions.length > 0);
  assert.deepEqual(
    mentions.filter(({ file, anchor }) => !leadsSomewhere(file, anchor)),
    [],
  );
});

const GLOSSARY = 'docs/reference/GLOSSARY.md';
const SOURCES = FILES.filter((file) => /^(src|compat-tests|scripts)\/.*\.ts$/.test(file));

test('the example of a command in CONTRIBUTING.md is the real one', () => {
  const [, file, example] = /```ts\n\/\/ (\S+)\n(.*?)```/s.exec(read('CONTRIBUTING.md'))!;
  const bare = (code: string) => code.replace(/\s/g, '');
  for (const part of example.split('\n\n')) assert.ok(bare(read(file)).includes(bare(part)), part);
});

test('the files, classes and methods that the pages for contributors name exist', () => {
  const internals = 'ARCHITECTURE CONSENSUS PAPER REPLICATION TESTING'.split(' ');
  const pages = ['CONTRIBUTING.md', GLOSSARY, ...internals.map((name) => `docs/internals/${name}.md`)];
  const names = new Set(pages.flatMap((file) => [...proseOf(file).matchAll(/`([^`]+)`/g)].map(([, name]) => name)));
  const code = SOURCES.filter((file) => !file.endsWith('.test.ts')).map(read);
  const exists = (name: string) => {
    if (/^[\w./-]+\.ts$/.test(name)) return SOURCES.some((file) => `/${file}`.endsWith(`/${name}`));
    const [, type, member] = /^([A-Z]\w+)\.(\w+)$/.exec(name) ?? [];
    const declares = (text: string) =>
      new RegExp(`(class|interface) ${type}\\b[^]*?\\n  (\\w+ )*${member}\\b`).test(text);
    if (type !== undefined) return code.some(declares);
    const path = /^((c|cluster|config|keys)(\.\w+)+|[a-z]+[A-Z]\w+)(\(|$)/.exec(name)?.[1].split('.') ?? [];
    return path.every((word) =>
      code.some((text) => new RegExp(`^(export )?( {2}| {0}function )?(\\w+ )*${word}\\b`, 'm').test(text)),
    );
  };
  assert.deepEqual(
    [...names].filter((name) => !exists(name)),
    [],
  );
});

test("the pages for users have Redis's words, and not those of our source", () => {
  const pages = FILES.filter(
    (file) => /^(README.md|docs\/(?!internals).*\.md|conf\/gramme.conf)$/.test(file) && file !== GLOSSARY,
  );
  const found = pages.flatMap((file) => {
    const words = proseOf(file)
      .replace(/^ {4}.*/gm, '')
      .replace(/`[^`]*`/g, '')
      .match(/\b(homes?|deadlines?|(un)?fold(s|ed|ing)?|ticks?|news)\b/gi);
    return words === null ? [] : [`${file}: ${words}`];
  });
  assert.deepEqual(found, []);
});

const QUOTED_ERRORS = Object.values(ERROR_TOPICS).flatMap((entries) => entries.flatMap(({ quotes }) => quotes));

test('docs/reference/ERRORS.md has each error of src/base/errors.ts that Redis lacks', () => {
  const ofRedis =
    /^(WRONG_TYPE|SYNTAX_ERROR|TIMEOUT_\w+|NOT_AN?_\w+|NO_SUCH_KEY|INCR_\w+|(OUT_OF|DB)_RANGE|STRING_TOO_LONG|NO_AUTH)$/;
  const missing = Object.entries(errors).filter(
    ([name, error]) => error instanceof errors.ReplyError && !ofRedis.test(name) && !QUOTED_ERRORS.includes(error),
  );
  assert.deepEqual(missing, []);
});

test('docs/reference/ERRORS.md quotes the errors of other files as they are, and has all that speak of the cluster', () => {
  const server = SOURCES.filter((file) => /^src\/(?!cli\/(?!proxy)|sim)/.test(file) && !file.endsWith('.test.ts')).map(
    read,
  );
  const literals = server.flatMap((source) =>
    [...source.matchAll(/(['`])([A-Z]{3,} .*?)\1/g)].map(([, , text]) => text.replace(/\$\{.*?\}/g, '<>')),
  );
  const page = read('docs/reference/ERRORS.md').replace(/<[\w ]+>/g, '<>');
  const gone = QUOTED_ERRORS.filter(
    (quote) => typeof quote === 'string' && !literals.includes(quote.replace(/<.*?>/g, '<>')),
  );
  assert.deepEqual(gone, []);
  const ofCluster = literals.filter((text) =>
    /^(TRYAGAIN|NOREPLICAS|CLUSTERDOWN|LOADING|DATALOSS|ABORTED) /.test(text),
  );
  assert.deepEqual(
    ofCluster.filter((text) => !page.includes(text)),
    [],
  );
});

test('the configuration files of the package have no contradictions', () => {
  for (const file of ['conf/gramme.conf', 'conf/container.conf'])
    assert.deepEqual(contradictions(new Config(parseConfigText(read(file), () => []))), [], file);
});

test('the configuration in docs/CLUSTER.md is taken, and all its guards hold on three machines', () => {
  const [, text] = /```conf\n(.*?)```/s.exec(read('docs/CLUSTER.md'))!;
  const config = new Config(parseConfigText(text, () => []));
  assert.deepEqual([...config.warnings, ...config.idle, ...contradictions(config)], []);
  assert.deepEqual(weakGuards(config, { copies: 3, hosts: 3, isDefaultOpen: false, sites: [] }), []);
});
