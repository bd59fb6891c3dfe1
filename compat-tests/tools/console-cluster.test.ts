// @isolation shared
/** The console's page claims only what it knows of a cluster, and changes its members. */

import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import { longTest } from '../../src/sim/effort.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { confirm, consoleOf, openKey, openTab, PHONE, press, says, skip } from './console-page.ts';

const UNKNOWN = 'This is not known, because no node could be asked.';

const card = (tab: Page, title: string) => tab.locator('.card', { has: tab.getByRole('heading', { name: title }) });
const visit = (tab: Page, view: string) => tab.getByRole('link', { name: view, exact: true }).click();

longTest('a reader is told what is withheld, and a restarted console says so', { skip }, async (t) => {
  const node = await startNode(t);
  await node.call('ACL', 'SETUSER', 'reader', 'on', '>reader', '~*', '+@read', '+info');
  await node.call('SET', 'k', 'v', 'EX', 9001);
  const page = await consoleOf(t, node, 'reader');
  const { tab } = await openTab(t, page.url);
  await openKey(tab, 'k');
  await tab.getByText(/TTL [89],\d{3} s/).waitFor();
  await tab.getByText('The user reader may read this key but may not edit it, set its TTL, or delete it').waitFor();
  await visit(tab, 'Activity');
  await tab.getByText('The user reader may not run the command slowlog|get.').waitFor();
  for (const title of ['Slow commands', 'Clients']) await card(tab, title).getByText(UNKNOWN).waitFor();

  page.stop();
  await tab.locator('#lost', { hasText: /^The console does not answer/ }).waitFor();
  await consoleOf(t, node, 'reader', Number(new URL(page.url).port));
  await tab.locator('#lost', { hasText: /^The console has been started again/ }).waitFor();
});

longTest(
  'the slow log has a typed command and none of the polls, and dead nodes are not counted',
  { skip },
  async (t) => {
    const cluster = await startNodes(t, { count: 3 });
    const keys = Array.from({ length: 30_000 }, (_, i) => [`k${i}`, 'v']);
    for (let i = 0; i < keys.length; i += 1000) await cluster.node(0).call('MSET', ...keys.slice(i, i + 1000).flat());
    const { tab } = await openTab(t, (await consoleOf(t, cluster.node(0))).url);
    await tab.getByText(/^30,000 keys, /).waitFor();
    await visit(tab, 'Activity');
    await card(tab, 'Clients')
      .getByText(/connected beside the console\.$/)
      .waitFor();

    await cluster.callAll('CONFIG', 'SET', 'slowlog-log-slower-than', 0);
    await cluster.callAll('SLOWLOG', 'RESET');
    await sleep(5500);
    const logs = (await cluster.callAll('SLOWLOG', 'GET', -1)) as unknown[][][];
    assert.deepEqual(
      logs.flat().map(([, , , words]) => String(words)),
      Array(3).fill('SLOWLOG,RESET'),
    );
    await visit(tab, 'Commands');
    for (const line of ['KEYS k12345', 'EVAL "return 1" 1 k1']) {
      await tab.getByLabel('Command', { exact: true }).fill(line);
      await press(tab, 'Run');
    }
    await visit(tab, 'Activity');
    for (const words of ['KEYS k12345', 'EVAL return 1 1 k1'])
      await card(tab, 'Slow commands').getByText(words).waitFor();
    assert.equal(
      await card(tab, 'Slow commands')
        .getByText(/ALLKEYS|SETNAME/)
        .count(),
      0,
    );

    await tab.setViewportSize(PHONE);
    const events = card(tab, 'Events').getByRole('region');
    assert.equal(await events.evaluate((box) => box.scrollWidth - box.clientWidth), 0);

    await Promise.all(cluster.nodes.map((node) => node.kill()));
    for (const title of ['Slow commands', 'Clients']) await card(tab, title).getByText(UNKNOWN).waitFor();
    await visit(tab, 'Cluster');
    await tab.getByText(/^An unknown number of keys, /).waitFor();
  },
);

longTest('the cards of groups and sites follow their state', { skip }, async (t) => {
  const directives = { 'linearizable-keys': ['money', 'balance:'] };
  const cluster = await startNodes(t, { count: 3, directives });
  const { tab } = await openTab(t, (await consoleOf(t, cluster.node(0))).url);
  const group = card(tab, 'Groups of keys').getByRole('row', { name: /^money balance: / });
  await group.getByRole('cell', { name: 'serving' }).waitFor();
  await cluster.node(2).kill();
  await group.getByText(`:${cluster.node(2).port} (down)`).waitFor();
  await cluster.node(1).kill();
  await group.locator('[data-label=Majority]', { hasText: 'no' }).waitFor();

  const sites = await startNodes(t, { count: 1, sites: ['east', 'west'] });
  await tab.goto((await consoleOf(t, sites.site('east')[0])).url);
  await tab.getByRole('heading', { name: 'Other sites (this is site east)' }).waitFor();
  await tab.getByRole('row', { name: /^west in step 1 / }).waitFor();
  await sites.site('west')[0].kill();
  await tab.getByRole('row', { name: /^west unreachable/ }).waitFor();
});

longTest('a lost node is replaced and another removed, with a warning of fewer copies', { skip }, async (t) => {
  const cluster = await startNodes(t, { mode: 'process', count: 3 });
  const [first, second, third] = cluster.nodes;
  await first.call('SET', 'kept', 'yes');
  const { tab, wrong } = await openTab(t, (await consoleOf(t, first)).url);
  const dialog = tab.getByRole('dialog');
  const FEWER = 'Every key would have fewer copies, 2 instead of 3';
  await press(tab, `Leave … 127.0.0.1:${third.port}`);
  await dialog.getByText(FEWER).waitFor();
  await confirm(tab, 'Cancel');

  await cluster.remove(third);
  const spare = await cluster.add('', { 'cluster-auto-join': false });
  await tab.getByRole('row', { name: new RegExp(`:${spare.port} up, no member`) }).waitFor();
  await says(tab, /1 of 3 nodes has been down/);
  await press(tab, `Replace … 127.0.0.1:${third.port}`);
  await dialog.getByRole('button', { name: 'Replace it' }).waitFor();
  assert.equal(await dialog.getByText(FEWER).count(), 0);
  await confirm(tab, 'Replace it');
  await says(tab, /All 3 nodes are up and every key has its copies/);
  await eventually(async () =>
    assert.deepEqual(((await spare.call('DYNAMO', 'PEEK', 'kept')) as unknown[])[1], ['yes']),
  );

  await cluster.remove(second);
  await press(tab, `Remove … 127.0.0.1:${second.port}`);
  await dialog.getByText(FEWER).waitFor();
  await confirm(tab, 'Remove it');
  await says(tab, /^.Both nodes are up/);
  assert.equal(await spare.call('GET', 'kept'), 'yes');
  assert.deepEqual(wrong, []);
});
