// @isolation shared
/** An edit in the console's page changes only what the user has changed, and the page shows a key as it is stored. */

import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import type { Page } from 'playwright-core';
import { longTest } from '../../src/sim/effort.ts';
import { fileScope } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { confirm, consoleOf, DESKTOP, editString, openKey, openTab, PHONE, press, skip } from './console-page.ts';

const LATER = 4_000_000_000_000;
/** A key with this TTL is renewed until the expiry time that the page has read is over. */
const RENEWED_MS = 4000;
const LARGE = 'x'.repeat(20_000);

const scope = fileScope();
let started: Promise<{ redis: Redis; tab: Page; wrong: string[] }> | undefined;

async function start() {
  const { nodes } = await startNodes(scope, { count: 3, directives: { 'linearizable-keys': ['money', 'balance:'] } });
  const redis = await nodes[1].connect();
  await eventually(() => redis.get('balance:a'));
  return { redis, ...(await openTab(scope, (await consoleOf(scope, nodes[0])).url)) };
}

function pageTest(name: string, run: (redis: Redis, tab: Page) => Promise<void>): void {
  longTest(name, { skip }, async () => {
    const { redis, tab, wrong } = await (started ??= start());
    await run(redis, tab);
    assert.deepEqual(wrong.splice(0), []);
  });
}

const valuesOf = async (redis: Redis, key: string) => ((await redis.call('DGET', key)) as string[][])[1];

/** Presses a button of the open dialog, which must then show a refusal, and closes the dialog. */
async function isRefused(tab: Page, button: string, why: RegExp): Promise<void> {
  const dialog = tab.getByRole('dialog');
  await dialog.getByRole('button', { name: button, exact: true }).click();
  await dialog.getByText(why).waitFor();
  await confirm(tab, 'Cancel');
}

for (const prefix of ['', 'balance:']) {
  const where = prefix === '' ? '' : ' in a group';

  pageTest(`a saved string${where} has the TTL that its key has by then`, async (redis, tab) => {
    const renewed = `${prefix}renewed`;
    await redis.set(renewed, 'old', 'PX', RENEWED_MS);
    const renewals = setInterval(() => void redis.getex(renewed, 'PX', RENEWED_MS), 200);
    await openKey(tab, renewed)
      .then(() => sleep(RENEWED_MS))
      .finally(() => clearInterval(renewals));
    await redis.getex(renewed, 'PXAT', LATER);
    await editString(tab, () => 'new');
    assert.deepEqual([await valuesOf(redis, renewed), await redis.pexpiretime(renewed)], [['new'], LATER]);

    for (const [name, before, after] of [
      ['persisted', ['PXAT', LATER], -1],
      ['expiring', [], LATER],
    ] as const) {
      const key = prefix + name;
      await redis.call('SET', key, 'old', ...before);
      await openKey(tab, key);
      await (after < 0 ? redis.persist(key) : redis.pexpireat(key, after));
      await editString(tab, () => 'new');
      assert.deepEqual([await valuesOf(redis, key), await redis.pexpiretime(key)], [['new'], after]);
    }
  });

  pageTest(`a key${where} that is gone stays gone`, async (redis, tab) => {
    const key = `${prefix}gone`;
    await redis.set(key, 'old');
    await openKey(tab, key);
    await redis.del(key);
    await press(tab, 'Edit');
    await press(tab, 'Save');
    await tab.getByText(/^The key is gone/).waitFor();
    assert.equal(await redis.exists(key), 0);

    for (const [button, command, ...item] of [
      ['Add a field …', 'HSET', 'f', 'v'],
      ['Add a member …', 'SADD', 'm'],
      ['Add a member …', 'ZADD', '1', 'm'],
      ['Add at the end …', 'RPUSH', 'e'],
    ]) {
      await redis.call(command, key + command, ...item);
      await openKey(tab, key + command);
      await press(tab, button);
      for (const box of await tab.getByRole('dialog').getByRole('textbox').all()) await box.fill('2');
      await redis.pexpire(key + command, 1);
      await eventually(async () => assert.equal(await redis.exists(key + command), 0));
      await isRefused(tab, 'Add', /^The key is gone/);
      assert.equal(await redis.exists(key + command), 0);
    }
  });

  pageTest(`a score or member${where} is changed only if it is as the page showed it`, async (redis, tab) => {
    const [scores, members] = [`${prefix}scores`, `${prefix}members`];
    await redis.zadd(scores, 0.1, 'a', 2, 'b', 3, 'c');
    await openKey(tab, scores);
    await tab.getByRole('button', { name: 'Edit c' }).waitFor();
    await redis.multi().zincrby(scores, 5, 'b').zrem(scores, 'c').exec();
    for (const member of ['b', 'c']) {
      await press(tab, `Edit ${member}`);
      await isRefused(tab, 'Save', /^Somebody else has changed it/);
    }
    await press(tab, 'Add a member …');
    await tab.getByLabel('Member', { exact: true }).fill('a');
    await tab.getByLabel('Score', { exact: true }).fill('9');
    await isRefused(tab, 'Add', /^That member exists already/);
    await press(tab, 'Edit a');
    await tab.getByLabel('Score', { exact: true }).fill('0.25');
    await confirm(tab, 'Save');
    assert.deepEqual(await redis.zrange(scores, 0, '-1', 'WITHSCORES'), ['a', '0.25', 'b', '7']);

    await redis.multi().sadd(members, 'only').pexpireat(members, LATER).exec();
    await openKey(tab, members);
    await press(tab, 'Edit only');
    await tab.getByLabel('Member', { exact: true }).fill('other');
    await confirm(tab, 'Save');
    await tab.getByRole('button', { name: 'Edit other' }).waitFor();
    await press(tab, 'Add a member …');
    await tab.getByLabel('Member', { exact: true }).fill('other');
    await isRefused(tab, 'Add', /^That member exists already/);
    assert.deepEqual([await redis.smembers(members), await redis.pexpiretime(members)], [['other'], LATER]);
  });
}

pageTest('each sibling shows its TTL, and keeps it when it is chosen', async (redis, tab) => {
  for (const [key, first, second] of [
    ['forever', [], ['EX', 2500]],
    ['temporary', ['EX', 2500], []],
  ] as const) {
    await redis.call('DSET', key, 'kept', ...first);
    await redis.call('DSET', key, 'dropped', ...second);
    await openKey(tab, key);
    const cards = (await tab.locator('.version').allTextContents()).map(
      (text) => /TTL 2,\d{3} s|no TTL/.exec(text)?.[0],
    );
    assert.deepEqual(
      cards.map((ttl) => ttl === 'no TTL'),
      [second.length === 0, first.length === 0],
    );
    assert.ok(!cards.includes(undefined));
    await tab.getByRole('region', { name: 'Version 2' }).getByRole('button', { name: 'Keep this one' }).click();
    await tab.getByText('Saved.', { exact: true }).waitFor();
    const ttl = await redis.ttl(key);
    assert.deepEqual(await valuesOf(redis, key), ['kept']);
    assert.ok(first.length === 0 ? ttl === -1 : ttl > 2300 && ttl <= 2500, `${key}: ${ttl}`);
  }
});

pageTest('an edit keeps the line ends of a value', async (redis, tab) => {
  const values = ['a\r\nb\r\n', 'a\rb\nc\r\n', 'a\nb', '\ufeffa\r\r\n', 'a←\n'];
  for (const [i, value] of values.entries()) {
    const changed = value.replace('a', 'z');
    await redis.set(`text:${i}`, value, 'PXAT', LATER);
    await openKey(tab, `text:${i}`);
    await editString(tab, (shown) => shown.replace('a', 'z'));
    assert.deepEqual([await redis.get(`text:${i}`), await redis.pexpiretime(`text:${i}`)], [changed, LATER]);

    await redis.multi().hset(`hash:${i}`, 'f', value).pexpireat(`hash:${i}`, LATER).exec();
    await openKey(tab, `hash:${i}`);
    await press(tab, 'Edit f');
    const box = tab.getByRole('dialog').getByRole('textbox');
    await box.fill((await box.inputValue()).replace('a', 'z'));
    await confirm(tab, 'Save');
    assert.deepEqual([await redis.hget(`hash:${i}`, 'f'), await redis.pexpiretime(`hash:${i}`)], [changed, LATER]);
  }
  await redis.set('both', '←\r');
  await openKey(tab, 'both');
  await editString(tab, (shown) => `${shown} 21`);
  assert.equal(await redis.get('both'), '←\r!');
});

pageTest('an element is removed at its index, and a large item can be removed but not edited', async (redis, tab) => {
  await redis.multi().rpush('list', 'same', 'b', 'same', `${LARGE}1`, `${LARGE}2`).pexpireat('list', LATER).exec();
  await openKey(tab, 'list');
  await press(tab, 'Remove 2');
  await confirm(tab, 'Remove');
  await tab.getByText('4 shown: that is all').waitFor();
  await redis.lset('list', 2, `${LARGE}3`);
  await press(tab, 'Remove 2');
  await isRefused(tab, 'Remove', /^Somebody else has changed it/);
  await press(tab, 'Remove 3');
  await confirm(tab, 'Remove');
  assert.deepEqual(
    [await redis.lrange('list', 0, -1), await redis.pexpiretime('list')],
    [['same', 'b', `${LARGE}3`], LATER],
  );

  for (const [count, command, ...items] of [
    ['SCARD', 'SADD', `[*${LARGE}1`, `[*${LARGE}2`],
    ['HLEN', 'HSET', 'f', LARGE, 'g', LARGE],
  ]) {
    await redis.call(command, command, ...items);
    await openKey(tab, command);
    await tab.getByText('too large to be edited here').first().waitFor();
    assert.equal(await tab.getByRole('button', { name: /^Edit/ }).count(), 0);
    await tab
      .getByRole('button', { name: /^Remove/ })
      .first()
      .click();
    await confirm(tab, 'Remove');
    assert.equal(await redis.call(count, command), 1);
  }
});

pageTest('siblings that are large or differ only in white space are told apart', async (redis, tab) => {
  const [first, second] = ['a', 'b'].map((letter) => letter.repeat(1024 * 1024 + 1));
  for (const value of [first, second]) await redis.call('DSET', 'large', value);
  await openKey(tab, 'large');
  const older = tab.getByRole('region', { name: 'Version 2' });
  await older.getByText(/only the first 64.0 KB of 1.0 MB are shown/).waitFor();
  await older.getByRole('button', { name: 'Keep this one' }).click();
  await tab.getByText('Saved.', { exact: true }).waitFor();
  assert.deepEqual(await valuesOf(redis, 'large'), [first]);

  for (const value of ['{"a":1}', '{"a": 1}', '{"a":1}\r\n']) await redis.call('DSET', 'spaces', value);
  await openKey(tab, 'spaces');
  assert.deepEqual(await tab.locator('.version pre').allTextContents(), ['{"a":1}←↵\n', '{"a":·1}', '{"a":1}']);

  await redis.set('binary', Buffer.alloc(300 * 1024, 255));
  await openKey(tab, 'binary');
  await tab.getByText(/only the first 256 KB of 300 KB are shown/).waitFor();
});

pageTest('a TTL is shown exactly, and is set with Enter or refused in a sentence', async (redis, tab) => {
  await redis.set('timed', 'v');
  await openKey(tab, 'timed');
  await press(tab, 'TTL …');
  const seconds = tab.getByLabel('Seconds from now');
  await seconds.fill('99999999999999999999');
  await seconds.press('Enter');
  await tab.getByText('Give a whole number of seconds from 1 to 3,153,600,000.').waitFor();
  await seconds.fill('9025');
  await seconds.press('Enter');
  await tab.getByText(/expires in 2 h 30 min \(TTL 9,0\d\d s, until /).waitFor();
  assert.ok((await redis.ttl('timed')) > 8900);
});

pageTest('a key is read again after a typed command, and a double click finds each item once', async (redis, tab) => {
  await redis.hset('typed', 'field', 'before');
  await openKey(tab, 'typed');
  await tab.getByRole('link', { name: 'Commands' }).click();
  await tab.getByLabel('Command', { exact: true }).fill('HSET typed field after');
  await press(tab, 'Run');
  await tab.getByText('(integer) 0').waitFor();
  await tab.goBack();
  await tab.getByRole('cell', { name: 'after', exact: true }).waitFor();

  await tab
    .locator('.items form')
    .evaluate((form: { requestSubmit(): void }) => [form.requestSubmit(), form.requestSubmit()]);
  await tab.getByText('1 shown: that is all').waitFor();
  await press(tab, 'Where is it?');
  await tab.getByText(/^Partition \d+/).waitFor();
  assert.equal(await tab.locator('.items tbody tr').count(), 1);

  await tab.getByRole('link', { name: 'Skip to content' }).press('Enter');
  assert.ok(await tab.getByRole('heading', { name: 'typed' }).isVisible());
  assert.equal(await tab.evaluate('document.activeElement.id'), 'main');

  await redis.multi().select(5).set('first', 'v').select(0).exec();
  await tab.getByRole('option', { name: 'database 5' }).waitFor({ state: 'attached' });
});

pageTest('a long value does not squeeze the names of the fields', async (redis, tab) => {
  await redis.hset('wide', 'description', 'y'.repeat(5000));
  await openKey(tab, 'wide');
  for (const size of [PHONE, DESKTOP]) {
    await tab.setViewportSize(size);
    const name = await tab.locator('.items .value', { hasText: 'description' }).boundingBox();
    assert.ok(name!.height < 30, `${name!.height} pixels high at ${size.width}`);
  }
});
