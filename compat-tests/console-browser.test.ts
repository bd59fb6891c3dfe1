/**
 * The console's page in a real browser, beside three real nodes: one is killed and comes back, and somebody settles two versions.
 * The browser is the `chromium` that is found on PATH, or the program that GRAMME_BROWSER names; without one this is skipped.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { chromium, type Page } from 'playwright-core';
import { startConsole } from '../src/cli/console/console.ts';
import { eventually, TestCluster } from './nemesis/cluster.ts';

const EVIL = '<img src=x onerror=alert(1)>';
const WAIT_MS = 15_000;

function browser(): string {
  const named = process.env['GRAMME_BROWSER'] ?? '';
  if (named !== '') return named;
  return spawnSync('sh', ['-c', 'command -v chromium'], { encoding: 'utf8' }).stdout.trim();
}

const program = browser();

async function says(page: Page, text: RegExp): Promise<void> {
  await page.locator('h1', { hasText: text }).waitFor({ timeout: WAIT_MS });
}

test('a person looks after a cluster', { skip: program === '' && 'there is no chromium' }, async () => {
  const cluster = await TestCluster.start(3, '--cluster-partitions', '64');
  const [first, , third] = cluster.members;
  const page = await startConsole({ host: '127.0.0.1', port: first.port, user: '', password: '', isSecure: false }, 0);
  const window = await chromium.launch({ executablePath: program, args: ['--disable-background-networking'] });
  try {
    const tab = await window.newPage();
    const wrong: string[] = [];
    tab.on('pageerror', (error) => wrong.push(String(error)));
    tab.on('console', (line) => line.type() === 'error' && wrong.push(line.text()));
    tab.on('dialog', (dialog) => {
      wrong.push(`it ran what a key holds: ${dialog.message()}`);
      void dialog.dismiss();
    });
    await tab.goto(page.url);
    await says(tab, /All 3 nodes are up and every key has its copies/);
    await tab.locator('.chart canvas').nth(6).waitFor();

    await third.kill();
    await says(tab, /1 of 3 nodes has been down since \d\d:\d\d/);
    for (const value of ['<script>alert(1)</script> pen', '<script>alert(1)</script> cup'])
      await first.call('DSET', EVIL, value);
    await says(tab, /1 key is waiting for it; nothing is lost/);

    await tab.getByRole('link', { name: 'Keys' }).click();
    await tab.getByRole('link', { name: EVIL }).click();
    await tab.getByRole('heading', { name: 'Version 2' }).waitFor();
    assert.deepEqual(await tab.locator('mark').allTextContents(), ['cup', 'pen']);
    await tab.getByRole('button', { name: 'Where is it?' }).click();
    await tab.getByText(/keeps a hint for/).waitFor();

    // somebody else is faster
    await first.call('DSET', EVIL, 'hat');
    await tab.getByLabel('Or write what is to stand in their place').fill('pen, cup');
    await tab.getByRole('button', { name: 'Save in place of all' }).click();
    await tab.getByText(/Somebody else was faster/).waitFor();
    assert.deepEqual(await tab.locator('.version pre').allTextContents(), ['pen, cup', 'hat']);
    await tab.getByRole('button', { name: 'Keep this one' }).first().click();
    await tab.getByText('Saved.').waitFor();
    assert.deepEqual(((await first.call('DGET', EVIL)) as unknown[])[1], ['pen, cup']);

    await third.restart();
    await says(tab, /All 3 nodes are up and every key has its copies/);
    assert.ok(
      await eventually(
        WAIT_MS,
        async () => ((await third.call('DYNAMO', 'PEEK', EVIL)) as string[][])[1][0] === 'pen, cup',
      ),
    );
    assert.deepEqual(wrong, []);
  } finally {
    await window.close();
    page.stop();
    await cluster.end();
  }
});
