/**
 * Opens the console's page in a real browser. The browser is the `chromium` that is found on PATH, or the program that
 * GRAMME_BROWSER names. Without one, the tests are skipped.
 */
import type { Page } from 'playwright-core';
import { startConsole } from '../../src/cli/console/console.ts';
import type { TestNode } from '../harness/node.ts';
import { findProgram, needs } from '../harness/programs.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { DEADLINE_MS } from '../harness/waiting.ts';

export const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 360, height: 740 };

const program = process.env['GRAMME_BROWSER'] || findProgram('chromium');
export const skip = needs('chromium', program !== null);

export async function says(page: Page, text: RegExp): Promise<void> {
  await page.locator('h1', { hasText: text }).waitFor();
}

/** Starts a console for a node. */
export async function consoleOf(scope: Scope, { host, port }: TestNode, user = '', listen = 0) {
  const page = await startConsole({ host, port, user, password: user, isSecure: false }, listen);
  atEnd(scope, () => page.stop());
  return page;
}

/** Opens a page. `wrong` collects its errors. */
export async function openTab(scope: Scope, url: string) {
  // The library takes long to load, so a run without a browser does without it.
  const { chromium } = await import('playwright-core');
  const window = await chromium.launch({ executablePath: program!, args: ['--disable-background-networking'] });
  atEnd(scope, () => window.close());
  const tab = await window.newPage({ viewport: DESKTOP });
  tab.setDefaultTimeout(DEADLINE_MS);
  const wrong: string[] = [];
  tab.on('pageerror', (error) => wrong.push(String(error)));
  // The browser logs an error for each request that the console refuses.
  tab.on('console', (line) => line.type() === 'error' && !/status of 400/.test(line.text()) && wrong.push(line.text()));
  tab.on('dialog', (dialog) => {
    wrong.push(`it ran what a key holds: ${dialog.message()}`);
    void dialog.dismiss();
  });
  await tab.goto(url);
  await tab.locator('h1 .sign').waitFor();
  return { tab, wrong };
}

/** Opens a key that is not open yet, in database 0. */
export async function openKey(tab: Page, key: string): Promise<void> {
  await tab.evaluate(`location.hash = ${JSON.stringify(`#keys?${new URLSearchParams({ db: '0', key })}`)}`);
  await tab.getByRole('heading', { name: key, exact: true }).waitFor();
}

export const press = (tab: Page, name: string) => tab.getByRole('button', { name, exact: true }).click();

/** Presses a button of the open dialog, and waits until the dialog has closed. */
export async function confirm(tab: Page, name: string): Promise<void> {
  await tab.getByRole('dialog').getByRole('button', { name, exact: true }).click();
  await tab.getByRole('dialog').waitFor({ state: 'detached' });
}

/** Edits the open string, and waits until the page says that it is saved. */
export async function editString(tab: Page, change: (shown: string) => string): Promise<void> {
  await press(tab, 'Edit');
  const box = tab.locator('textarea');
  await box.fill(change(await box.inputValue()));
  await press(tab, 'Save');
  await tab.getByText('Saved.', { exact: true }).waitFor();
}
