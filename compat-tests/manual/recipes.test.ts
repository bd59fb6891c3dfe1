// @isolation shared
// The code of docs/RECIPES.md works, and does in a network partition what the page says.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { connect, startCluster } from '../../src/index.ts';
import { joinGroups } from '../../src/ring/key-groups.ts';
import { longTest } from '../../src/sim/effort.ts';
import { HOST } from '../harness/clients.ts';
import { atEnd, type Scope, shared } from '../harness/scope.ts';
import { eventually } from '../harness/waiting.ts';
import { blocksOf, scratchProject } from './pages.ts';

const PAGE = 'docs/RECIPES.md';
/** A TTL that no test outlasts. */
const HOUR_SECONDS = 3600;
const HOUR_MS = 1000 * HOUR_SECONDS;

/** Imports the block whose first line names this file. */
function recipe(scope: Scope, name: string) {
  const code = blocksOf(PAGE, 'js').find((block) => block.startsWith(`// ${name}\n`));
  assert.ok(code !== undefined, `${PAGE} has no ${name}`);
  const file = join(scratchProject(scope), name);
  writeFileSync(file, code);
  return import(pathToFileURL(file).href);
}

/** Three nodes with the page's configuration. `minority` is a client of the node that `split` cuts off. */
const threeNodes = shared(async (scope) => {
  const groups = [...blocksOf(PAGE, 'conf')[0].matchAll(/^linearizable-keys (.*)$/gm)].map(([, group]) => group);
  const cluster = await startCluster(3, { 'linearizable-keys': joinGroups(groups) });
  atEnd(scope, () => cluster.stop());
  /** Each client has only the hosts of its side. */
  const [minority, majority] = [cluster.nodes.slice(0, 1), cluster.nodes.slice(1)].map((side) =>
    connect(
      side.map(({ port }) => `${HOST}:${port}`),
      { maxRetriesPerRequest: null },
    ),
  );
  for (const client of [minority, majority]) atEnd(scope, () => client.disconnect());

  async function split(): Promise<void> {
    await cluster.settled();
    cluster.cut([0], [1, 2]);
    await cluster.settled();
  }

  async function heal(): Promise<void> {
    cluster.heal();
    await cluster.settled();
  }

  /** Waits until both sides know whether they serve the group of this key. */
  async function elected(key: string): Promise<void> {
    await eventually(() => assert.rejects(minority.exists(key), /TRYAGAIN/));
    await eventually(() => majority.exists(key));
  }

  return { minority, majority, split, heal, elected };
});

longTest('sessions work on both sides, and a logout wins after healing', async (t) => {
  const { logIn, logOut, userOf } = await recipe(t, 'sessions.mjs');
  const { minority, majority, split, heal } = await threeNodes();
  const ada = await logIn(majority, { name: 'Ada' });

  await split();
  for (const side of [minority, majority]) assert.deepEqual(await userOf(side, ada), { name: 'Ada' });
  const grace = await logIn(minority, { name: 'Grace' });
  assert.equal(await userOf(majority, grace), null);
  await logOut(majority, ada);
  assert.deepEqual(await userOf(minority, ada), { name: 'Ada' });

  await heal();
  for (const side of [minority, majority]) {
    assert.equal(await userOf(side, ada), null);
    assert.deepEqual(await userOf(side, grace), { name: 'Grace' });
  }
});

longTest('each side allows the rest of a rate limit, and the counts add up', async (t) => {
  const { isAllowed } = await recipe(t, 'limiter.mjs');
  const { minority, majority, split, heal } = await threeNodes();
  const ask = async (user: string, ...clients: unknown[]) => {
    const answers: boolean[] = [];
    for (const client of clients) answers.push(await isAllowed(client, user, 2, HOUR_SECONDS));
    return answers;
  };
  assert.deepEqual(await ask('grace', minority, majority, minority), [true, true, false]);
  assert.deepEqual(await ask('ada', majority), [true]);

  await split();
  for (const side of [minority, majority]) assert.deepEqual(await ask('ada', side, side), [true, false]);

  await heal();
  assert.equal(await minority.get('rate:ada'), '5');
  assert.ok((await minority.ttl('rate:ada')) > 0);
});

longTest('only the majority adds and processes jobs', async (t) => {
  const { openQueue, queueReceipt, startWorker } = await recipe(t, 'mail.mjs');
  const { minority, majority, split, heal, elected } = await threeNodes();
  const [cutOff, reachable] = [minority, majority];
  const [cutOffQueue, queue] = [openQueue(cutOff), openQueue(reachable)];
  for (const each of [cutOffQueue, queue]) atEnd(t, () => each.close());
  await eventually(() => minority.exists('bull:mail:meta'));
  await queueReceipt(cutOffQueue, 1, 'ada');

  await split();
  await elected('bull:mail:meta');
  await assert.rejects(queueReceipt(cutOffQueue, 2, 'grace'), /TRYAGAIN/);
  const sent: string[] = [];
  const errors = t.mock.method(console, 'error', () => {});
  const cutOffWorker = startWorker(cutOff, (to: string) => sent.push(`${to} by the minority`));
  atEnd(t, () => cutOffWorker.close(true));
  await eventually(() => assert.match(errors.mock.calls.map((call) => call.arguments).join(), /TRYAGAIN/));
  const worker = startWorker(reachable, (to: string) => sent.push(to));
  atEnd(t, () => worker.close(true));
  await queueReceipt(queue, 2, 'grace');
  await eventually(async () => assert.equal(await queue.getCompletedCount(), 2));

  await heal();
  await eventually(() => queueReceipt(cutOffQueue, 2, 'grace'));
  assert.deepEqual(await queue.getJobCounts('waiting', 'active', 'completed'), { waiting: 0, active: 0, completed: 2 });
  assert.deepEqual(sent, ['ada', 'grace']);
});

longTest('a lock keeps its owner, and the minority refuses it', async (t) => {
  const { acquire, release } = await recipe(t, 'lock.mjs');
  const { minority, majority, split, heal, elected } = await threeNodes();
  await eventually(() => minority.exists('lock:report'));
  const token = await acquire(minority, 'report', HOUR_MS);
  assert.equal(await release(majority, 'report', 'another token'), false);

  await split();
  await elected('lock:report');
  assert.equal(await acquire(majority, 'report', HOUR_MS), null);
  await assert.rejects(release(minority, 'report', token), /TRYAGAIN/);
  await assert.rejects(acquire(minority, 'invoice', HOUR_MS), /TRYAGAIN/);
  assert.equal(await release(majority, 'invoice', await acquire(majority, 'invoice', HOUR_MS)), true);

  await heal();
  await eventually(() => minority.exists('lock:report'));
  assert.equal(await release(minority, 'report', token), true);
  assert.notEqual(await acquire(majority, 'report', HOUR_MS), null);
});

longTest('a cart keeps the additions and removals of both sides', async (t) => {
  const { readCart, setQuantity } = await recipe(t, 'cart.mjs');
  const { minority, majority, split, heal } = await threeNodes();
  const countSiblings = async () => ((await majority.call('DGET', 'cart:ada')) as [string, string[]])[1].length;
  assert.deepEqual(await readCart(majority, 'ada'), {});
  await setQuantity(majority, 'ada', 'book', 1);

  await split();
  await setQuantity(majority, 'ada', 'book', 0);
  await setQuantity(majority, 'ada', 'cup', 3);
  await setQuantity(minority, 'ada', 'cup', 1);
  await setQuantity(minority, 'ada', 'pen', 2);
  assert.deepEqual(await readCart(minority, 'ada'), { book: 1, cup: 1, pen: 2 });

  await heal();
  assert.equal(await countSiblings(), 2);
  assert.deepEqual(await readCart(minority, 'ada'), { cup: 3, pen: 2 });
  await setQuantity(minority, 'ada', 'hat', 1);
  assert.equal(await countSiblings(), 1);
  assert.deepEqual(await readCart(majority, 'ada'), { cup: 3, pen: 2, hat: 1 });
});
