// @isolation shared
/**
 * The console's page in a real browser, beside three nodes: one is killed and comes back, and somebody finds and
 * settles two versions, makes a key and types commands, also on a phone.
 */

import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import type { Scope } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { consoleOf, DESKTOP, openTab, PHONE, says, skip } from './console-page.ts';

const EVIL = '<img src=x onerror=alert(1)>';

async function hasNoSideScroll(tab: Page): Promise<void> {
  assert.equal(await tab.evaluate('document.documentElement.scrollWidth'), PHONE.width);
}

/** The buttons of a node that is down make the table as wide as it gets. */
async function seesAllColumns(tab: Page): Promise<void> {
  await tab.getByRole('button', { name: /Replace/ }).waitFor();
  for (const width of [1120, 1200, 1360, 1440, 1920]) {
    await tab.setViewportSize({ ...DESKTOP, width });
    const table = tab.locator('.split .scroll').first();
    assert.equal(await table.evaluate((box) => box.scrollWidth - box.clientWidth), 0, `at ${width} pixels`);
  }
}

async function readsTheNodesOnAPhone(tab: Page, down: string): Promise<void> {
  await tab.setViewportSize(PHONE);
  const row = tab.locator('#cluster tr', { hasText: down });
  await row.getByRole('button', { name: /Remove/ }).waitFor();
  assert.deepEqual(await row.getByRole('button').allTextContents(), ['Replace …', 'Remove …']);
  await row.getByRole('button', { name: /Replace/ }).click();
  await tab.getByRole('dialog').getByText('Start the new node on an empty data directory.').waitFor();
  await tab.getByRole('dialog').getByRole('button', { name: 'Close' }).click();
  const state = row.locator('[data-label=State]');
  // this fails if something else lies over it
  await state.click({ trial: true });
  const [words, button] = [(await state.boundingBox())!, (await row.getByRole('button').first().boundingBox())!];
  assert.ok(words.x + words.width <= PHONE.width && button.y >= words.y + words.height);
  await hasNoSideScroll(tab);
  await tab.setViewportSize(DESKTOP);
}

/** Writes 150 keys `user:N:name`. */
const writeUsers = (node: TestNode) =>
  node.call('MSET', ...Array.from({ length: 150 }, (_, i) => [`user:${i}:name`, 'Ada']).flat());

/** The page shows the keys of `writeUsers`, and no other key has a separator. */
async function browsesAndMakesKeys(tab: Page): Promise<void> {
  await tab.locator('summary', { hasText: 'user: 150 keys' }).click();
  await tab.getByRole('button', { name: 'Show more (50 left)' }).click();
  await tab.getByRole('link', { name: /^149:name string/ }).click();
  await tab.getByRole('heading', { name: 'user:149:name' }).waitFor();

  await tab.getByRole('button', { name: 'New key …' }).click();
  const dialog = tab.getByRole('dialog');
  await dialog.getByLabel('Name').fill('user:1:name');
  await dialog.getByLabel('Type').selectOption('hash');
  await dialog.getByLabel('First field').fill('colour');
  await dialog.getByLabel('Value').fill(EVIL);
  await dialog.getByLabel('Seconds to live').fill('36000');
  await dialog.getByRole('button', { name: 'Create' }).click();
  await dialog.getByText('there is a key of that name already').waitFor();
  await dialog.getByLabel('Name').fill('user:1:likes');
  await dialog.getByRole('button', { name: 'Create' }).click();
  await tab.getByRole('cell', { name: EVIL, exact: true }).waitFor();
  await tab.locator('a[aria-current]', { hasText: /^likeshash.*expires in 10 h/ }).waitFor();
}

async function makesAndEditsADocument(tab: Page): Promise<void> {
  const text = `{"b":9007199254740993,"1":["${EVIL}ü"]}`;
  await tab.getByRole('button', { name: 'New key …' }).click();
  const dialog = tab.getByRole('dialog');
  await dialog.getByLabel('Name').fill('order');
  await dialog.getByLabel('Type').selectOption('JSON');
  await dialog.getByLabel('Document').fill(text);
  await dialog.getByRole('button', { name: 'Create' }).click();
  await tab.locator('a[aria-current]', { hasText: /^orderJSON/ }).waitFor();
  const card = tab.getByRole('region', { name: 'Document' });
  const shown = `{\n  "b": 9007199254740993,\n  "1": [\n    "${EVIL}ü"\n  ]\n}`;
  assert.equal(await card.locator('pre').textContent(), shown);
  await card.getByRole('button', { name: 'Edit' }).click();
  await card.getByLabel('New document').fill(shown.replace('993', '995'));
  await card.getByRole('button', { name: 'Save' }).click();
  await card.locator('pre', { hasText: '995' }).waitFor();
  await card.getByLabel('Path').fill('$.b');
  await card.getByRole('button', { name: 'Show' }).click();
  await card.locator('pre', { hasText: /^\[\s+9007199254740995\s+]$/ }).waitFor();
}

async function looksAtABloomFilter(tab: Page, node: TestNode): Promise<void> {
  await node.call('BF.MADD', 'seen', 'a', 'b');
  await tab.getByRole('button', { name: 'Find', exact: true }).click();
  await tab.getByRole('link', { name: /^seen Bloom filter/ }).click();
  await tab.getByRole('row', { name: 'Number of items inserted 2' }).waitFor();
}

/** One node is down, and 151 keys begin with `user:`. */
async function findsTheLargestKey(tab: Page, node: TestNode): Promise<void> {
  await node.call('SET', `${EVIL}:large`, 'x'.repeat(50_000));
  await tab.setViewportSize(PHONE);
  await tab.getByRole('link', { name: 'Top' }).click();
  await tab.getByRole('button', { name: 'Measure' }).click();
  await tab.getByText(/ is left out: /).waitFor();
  await tab.getByRole('row', { name: /^user: 151 / }).waitFor();
  await hasNoSideScroll(tab);
  await tab.getByRole('region', { name: 'Large keys' }).getByRole('link').first().click();
  await tab.getByRole('heading', { name: `${EVIL}:large` }).waitFor();
}

async function typesCommands(tab: Page, node: TestNode): Promise<void> {
  await node.call('HSET', 'user:1:likes', 'colour', EVIL);
  await tab.setViewportSize(PHONE);
  await tab.getByRole('link', { name: 'Commands' }).click();
  const line = tab.getByLabel('Command', { exact: true });
  const lines = ['HGETALL "user:1:likes"', 'SELECT 1', 'EXISTS user:1:likes', 'SUBSCRIBE news'];
  for (const text of lines) {
    await line.fill(text);
    await line.press('Enter');
  }
  await tab.getByText(/SUBSCRIBE is for a connection that keeps listening/).waitFor();
  const replies = await tab.getByRole('log').locator('pre').allTextContents();
  assert.deepEqual(replies.slice(0, 3), [`1) "colour"\n2) "${EVIL}"`, 'OK', '(integer) 0']);
  await line.fill('half typed');
  const brought: string[] = [];
  for (const key of ['ArrowUp', 'ArrowUp', 'ArrowDown', 'ArrowDown']) {
    await line.press(key);
    brought.push(await line.inputValue());
  }
  assert.deepEqual(brought, [lines[3], lines[2], lines[3], 'half typed']);
  await hasNoSideScroll(tab);
}

/** Starts three nodes, and opens their console. `wrong` collects the errors of the page. */
async function openConsole(scope: Scope) {
  const cluster = await startNodes(scope, { count: 3 });
  const { tab, wrong } = await openTab(scope, (await consoleOf(scope, cluster.node(0))).url);
  await says(tab, /All 3 nodes are up and every key has its copies/);
  return { cluster, node: cluster.node(0), tab, wrong };
}

test('a person sees that all is well, and types commands on a phone', { skip }, async (t) => {
  const { node, tab, wrong } = await openConsole(t);
  await typesCommands(tab, node);
  assert.deepEqual(wrong, []);
});

longTest('a person looks after a cluster', { skip }, async (t) => {
  const { cluster, node, tab, wrong } = await openConsole(t);
  const lost = cluster.node(2);
  await tab.locator('.chart canvas').nth(6).waitFor();

  await lost.kill();
  await cluster.settled();
  await says(tab, /1 of 3 nodes has been down since \d\d:\d\d/);
  for (const value of ['<script>alert(1)</script> pen', '<script>alert(1)</script> cup'])
    await node.call('DSET', EVIL, value);
  await says(tab, /1 key is waiting for it; every key still has a replica that is up/);
  assert.match((await tab.locator('.ring .mark').allTextContents()).join(' '), /node \d is down/);
  await seesAllColumns(tab);
  await readsTheNodesOnAPhone(tab, `:${lost.port}`);

  await writeUsers(node);
  await tab.getByRole('link', { name: 'Keys' }).click();
  await tab.getByLabel('Only keys with siblings').check();
  await tab.getByText('1 key with siblings', { exact: true }).waitFor();
  await tab.getByRole('link', { name: EVIL }).click();
  await tab.getByRole('heading', { name: 'Version 2' }).waitFor();
  assert.deepEqual(await tab.locator('mark').allTextContents(), ['cup', 'pen']);
  await tab.getByRole('button', { name: 'Where is it?' }).click();
  await tab.getByText(/keeps a hint for/).waitFor();

  // Another client writes before the person saves.
  await node.call('DSET', EVIL, 'hat');
  await tab.getByLabel('Or write a new value that replaces them all').fill('pen, cup');
  await tab.getByRole('button', { name: 'Save in place of all' }).click();
  await tab.getByText(/Somebody else wrote the key at the same time/).waitFor();
  assert.deepEqual(await tab.locator('.version pre').allTextContents(), ['pen, cup', 'hat']);
  await tab.getByRole('button', { name: 'Keep this one' }).first().click();
  await tab.getByText('Saved.').waitFor();
  assert.deepEqual(((await node.call('DGET', EVIL)) as unknown[])[1], ['pen, cup']);
  await tab.getByText('No key has siblings.').waitFor();

  await tab.getByLabel('Only keys with siblings').uncheck();
  await browsesAndMakesKeys(tab);
  await makesAndEditsADocument(tab);
  await looksAtABloomFilter(tab, node);
  await findsTheLargestKey(tab, node);

  await cluster.recover();
  await says(tab, /All 3 nodes are up and every key has its copies/);
  await eventually(async () =>
    assert.equal(((await lost.call('DYNAMO', 'PEEK', EVIL)) as string[][])[1][0], 'pen, cup'),
  );
  assert.deepEqual(wrong, []);
});
