/** The operations that the measurement goes through, in their order. Each follows the manual, and checks its result. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { sleep } from '../../../compat-tests/harness/waiting.ts';
import { maxOf } from '../../../src/base/lists.ts';
import type { Found } from '../../../src/cli/console/search.ts';
import type { Top } from '../../../src/cli/top/gather.ts';
import * as data from './data.ts';
import { secondsOf } from './meter.ts';
import { HOSTS, type Rehearsal, until } from './rehearsal.ts';

const CALM_MS = 10_000;
/** A node that is stopped or killed stays down for this long, in ms. */
const DOWN_MS = 4000;
const NEW_HOST = '127.0.0.14';
const SCAN_COUNT = 1000;
/** The step `expiry` times this share of its writes, and allows all of them that time multiplied by the margin. */
const TRIAL_SHARE = 0.1;
const WRITE_MARGIN = 1.5;
const MIN_WRITE_MS = 5000;

/** What a step works with. */
export interface Run {
  readonly cluster: Rehearsal;
  readonly shape: data.Shape;
  /** A directory for the files of the steps. */
  readonly work: string;
  /** Measures an operation, and prints its row. With `hasTool`, the row also has the memory of `gramme`. */
  row(name: string, work: () => Promise<unknown>, hasTool?: boolean): Promise<void>;
  /** Prints a row that has only a duration. */
  timeRow(name: string, seconds: number): void;
  /** Replaces the cluster with a new and empty one, whose clients only read. */
  replaceCluster(): Promise<void>;
}

export interface Step {
  /** The earlier step that this one can't do without. */
  needs?: string;
  run(run: Run): Promise<void>;
}

const hostOf = (address: string) => address.split(':')[0];
const backupIn = (work: string) => join(work, 'backup');

async function status({ cluster, row }: Run): Promise<void> {
  await row('`status`', () => cluster.tool('status', '--check'), true);
}

async function top({ cluster, row }: Run): Promise<void> {
  const work = async () => {
    const { hot, sizes } = await cluster.json<Top>('top');
    assert.equal(hot?.keys[0].key, data.COLLECTIONS.hash);
    assert.ok(sizes?.prefixes.some(({ prefix }) => prefix === data.SESSION_PREFIX));
  };
  await row('`top`', work, true);
}

/** Sends the requests of a page that shows the cluster, lists keys, searches for one, and opens the collections. */
async function browse({ cluster, shape, row }: Run): Promise<void> {
  const work = async () => {
    const tool = cluster.launchTool('console', '--listen', '0');
    await tool.printed(/key=\S+\n/);
    const url = new URL(/http:\S+/.exec(tool.log)![0]);
    const ask = async <T>(name: string, question: object): Promise<T> => {
      const request = {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify(question),
      };
      const response = await fetch(`${url.origin}/${url.searchParams.get('key')}/api/${name}`, request);
      const text = await response.text();
      assert.ok(response.ok, `the console has answered ${name} with ${text}`);
      return JSON.parse(text);
    };
    const search = (text: string) => ask<Found>('search', { db: 0, text, siblings: false, cursor: '0' });
    await ask('about', {});
    await ask('overview', { after: 0 });
    await ask('activity', {});
    await ask('facts', { db: 0, keys: (await search('')).keys.slice(0, 100) });
    const last = data.sessionKey(shape.sessions - 1);
    assert.ok((await search(last)).keys.includes(last));
    for (const key of Object.values(data.COLLECTIONS)) {
      await ask('read', { db: 0, key });
      await ask('where', { db: 0, key });
      const { items } = await ask<{ items: unknown[] }>('page', { db: 0, key, match: '', from: '' });
      assert.ok(items.length > 0, `the console shows no item of ${key}`);
    }
    await tool.terminate();
  };
  await row('the console', work, true);
}

async function scan({ cluster, shape, row }: Run): Promise<void> {
  const client = cluster.admin(HOSTS[0]);
  const isSeen = new Uint8Array(shape.sessions);
  const others = new Set<string>();
  await row('a whole `SCAN`', async () => {
    for await (const keys of client.scanStream({ count: SCAN_COUNT }) as AsyncIterable<string[]>)
      for (const key of keys)
        if (key.startsWith(data.SESSION_PREFIX)) isSeen[Number(key.slice(data.SESSION_PREFIX.length))] = 1;
        else others.add(key);
  });
  assert.equal(isSeen.indexOf(0), -1, 'SCAN has missed a session');
  assert.equal(others.size, shape.keys - shape.sessions);
}

async function backUp({ cluster, work, row }: Run): Promise<void> {
  await row('a backup', () => cluster.tool('backup', backupIn(work), '--cluster'), true);
}

/** The group's coordinator goes second, so that it hands over while another voter has just restarted. */
async function restart({ cluster, row, timeRow }: Run): Promise<void> {
  const coordinator = hostOf((await cluster.status()).groups![0].coordinator);
  const [first, last] = HOSTS.filter((host) => host !== coordinator);
  const order = [first, coordinator, last];
  const readyAfter: number[] = [];
  const yesAfter: number[] = [];
  await row('a rolling restart', async () => {
    await cluster.mayStop(first);
    for (const [i, host] of order.entries()) {
      await cluster.stop(host);
      await sleep(DOWN_MS);
      const ready = await secondsOf(() => cluster.start(host));
      readyAfter.push(ready);
      yesAfter.push(ready + (await secondsOf(() => cluster.mayStop(order[(i + 1) % order.length]))));
    }
    await cluster.allIsWell();
  });
  timeRow('... from a start to `/ready`', maxOf(readyAfter));
  timeRow('... to the yes of `may-stop`', maxOf(yesAfter));
}

async function kill({ cluster, row }: Run): Promise<void> {
  const lead = hostOf((await cluster.status()).singleCoordinator!);
  await row('a kill of the lead', async () => {
    await cluster.stop(lead, 'SIGKILL');
    await sleep(DOWN_MS);
    await cluster.start(lead);
    await cluster.mayStop(HOSTS.find((host) => host !== lead)!);
    await cluster.allIsWell();
  });
}

/** The join has ended when the other nodes have dropped the keys that they no longer hold. */
async function addNode({ cluster, row, timeRow }: Run): Promise<void> {
  await cluster.tool('init', '--add', NEW_HOST, '--out', cluster.folder);
  const transfer = async () => {
    await cluster.start(NEW_HOST);
    await until(async () => (await cluster.fields('cluster', 'cluster_size')).every((size) => size === '4'));
    await cluster.untilZero('dynamo', 'partitions_moving');
  };
  let movedAfter = 0;
  await row('a fourth node joins', async () => {
    movedAfter = await secondsOf(transfer);
    await cluster.untilZero('dynamo', 'partitions_stray');
    await cluster.allIsWell();
  });
  timeRow('... until it has its keys', movedAfter);
}

async function removeNode({ cluster, row }: Run): Promise<void> {
  const id = String(await cluster.admin(NEW_HOST).call('CLUSTER', 'MYID'));
  await row('it leaves', async () => {
    await cluster.tool('leave', '--host', NEW_HOST);
    await cluster.stop(NEW_HOST);
    await cluster.admin(HOSTS[0]).call('CLUSTER', 'FORGET', id);
    await cluster.allIsWell();
  });
  rmSync(join(cluster.folder, NEW_HOST), { recursive: true });
}

/** Writes further keys that all have the same expiry time. The second row begins at that time. */
async function expire({ cluster, shape, row }: Run): Promise<void> {
  const client = await data.atLead(cluster);
  const write = (count: number, ...expiry: (string | number)[]) =>
    data.inBatches(count, (numbers) => {
      const pairs = numbers.flatMap((n) => [`expiring:${n}`, data.longValue(n)]);
      return client.call('MSETEX', [numbers.length, ...pairs, ...expiry]);
    });
  const reaped = async () => (await cluster.fields('dynamo', 'tombstones_reaped')).map(Number);
  const reapedBefore = await reaped();
  let deadline = 0;
  await row('writing keys with a TTL', async () => {
    const trialMs = 1000 * (await secondsOf(() => write(Math.ceil(shape.expiring * TRIAL_SHARE), 'EX', 86_400)));
    deadline = Date.now() + Math.ceil(Math.max(MIN_WRITE_MS, (trialMs / TRIAL_SHARE) * WRITE_MARGIN));
    await write(shape.expiring, 'PXAT', deadline);
  });
  const counts = await data.keysHeld(cluster);
  assert.ok(Date.now() < deadline, 'the keys have expired before all were written');
  assert.equal(maxOf(counts), shape.keys + shape.expiring);
  await sleep(deadline - Date.now());
  await row('they expire at once', () =>
    until(async () => (await data.keysHeld(cluster)).every((count) => count === shape.keys)),
  );
  await row('their tombstones go', () =>
    until(async () => (await reaped()).every((count, i) => count >= reapedBefore[i] + shape.expiring)),
  );
}

async function restore(run: Run): Promise<void> {
  await run.replaceCluster();
  const { cluster, shape, work, row } = run;
  const restoreAll = async () => {
    const told = await cluster.json<{ keys: number }>('restore', backupIn(work), '--host', HOSTS[0], '--work', work);
    assert.equal(told.keys, shape.keys);
  };
  await row('a restore', restoreAll, true);
  await until(async () => (await data.keysHeld(cluster)).every((count) => count >= shape.keys));
}

export const STEPS: Readonly<Record<string, Step>> = {
  calm: { run: ({ row }) => row('only the load', () => sleep(CALM_MS)) },
  status: { run: status },
  top: { run: top },
  console: { run: browse },
  scan: { run: scan },
  backup: { run: backUp },
  restart: { run: restart },
  kill: { run: kill },
  join: { run: addNode },
  leave: { needs: 'join', run: removeNode },
  expiry: { run: expire },
  restore: { needs: 'backup', run: restore },
};
