// @isolation shared
/**
 * Whatever a power cut makes of unsynced bytes, the engine opens with all that was fsynced and reports no loss. Damage
 * to fsynced bytes is reported.
 */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { whenMarked } from '../../../compat-tests/durability/journal-files.ts';
import {
  afterCut,
  FATES,
  type Fate,
  type Files,
  firstIsMissing,
  readFiles,
  writeFiles,
} from '../../../compat-tests/durability/power-cut.ts';
import { temporaryDirectory } from '../../../compat-tests/harness/directories.ts';
import { atEnd, type Scope } from '../../../compat-tests/harness/scope.ts';
import type { SyncPolicy } from '../../ports/engine.ts';
import { effort, longTest, test } from '../../sim/effort.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { SqliteEngine } from './engine.ts';
import { Handle } from './files.ts';

/** A log's file has a random name, so the tests call it by the name of its log. */
const [JOURNAL_LOG, GROUPS_LOG, DATA_LOG] = ['journal-1-', 'groups.db-1-', 'data.db-wal'];
const nameIn = (files: Files, log: string) => [...files.keys()].find((name) => name.startsWith(log))!;
const bytesIn = (files: Files, log: string) => files.get(nameIn(files, log))!;
const withBytes = (files: Files, log: string, bytes: Buffer): Files => new Map(files).set(nameIn(files, log), bytes);
const contentOf = (n: number, bytes = 3000) => Buffer.alloc(bytes, `<content ${n}>`);
const isSideFile = (name: string) => /-(synced|shm)$|\.syncedEnd$/.test(name);
let starts = 0;

/** An engine that is used as a store uses it. */
class Node {
  readonly engine: SqliteEngine;
  readonly directory: string;
  batches = 0;
  steps = 0;

  private constructor(directory: string) {
    this.directory = directory;
    this.engine = new SqliteEngine({ directory, log: new QuietLog(), cacheBytes: 1 << 20 });
  }

  static async start(t: Scope, policy: SyncPolicy, files: Files = new Map()): Promise<Node> {
    const node = new Node(writeFiles(temporaryDirectory(t), files));
    const { engine } = node;
    atEnd(t, () => engine.close());
    await engine.open();
    await engine.setSync(policy);
    await engine.setMeta('identity', Buffer.from(`session ${++starts}`));
    await engine.readJournal(async ({ seq, bytes }) => {
      assert.ok(bytes.equals(contentOf(seq, bytes.length)));
      assert.equal(seq, ++node.batches);
    });
    node.steps = (await engine.readLogs()).length;
    return node;
  }

  get files(): Files {
    return readFiles(this.directory);
  }

  async append(count: number, bytes?: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      const content = contentOf(++this.batches, bytes);
      await this.engine.append(this.batches, content, content.length);
    }
  }

  async commit(...numbers: number[]): Promise<void> {
    for (const n of numbers) {
      await this.engine.beginRows();
      await this.engine.commitRows({ [`rows.${n}`]: contentOf(n) });
    }
  }

  /** Fsyncs the journal, and returns the files. */
  async sync(): Promise<Files> {
    await this.engine.syncJournal();
    for (const log of ['journal', 'groups.db']) await whenMarked(this.directory, log);
    return this.files;
  }

  expectNoDamage(): void {
    assert.deepEqual([...this.engine.losses.findings, ...this.engine.losses.setAside], []);
  }
}

/** Returns the files with a hole at the beginning of a log's unsynced part. */
function withHole(synced: Files, written: Files, log = JOURNAL_LOG, fateOf = firstIsMissing): Files {
  return withBytes(written, log, afterCut(bytesIn(synced, log), bytesIn(written, log), fateOf));
}

function withFlip(files: Files, log: string, where: number | string): Files {
  const bytes = Buffer.from(bytesIn(files, log));
  const at = typeof where === 'number' ? where : bytes.indexOf(where);
  assert.ok(at >= 0);
  bytes[at] ^= 1;
  return withBytes(files, log, bytes);
}

const withoutSideFiles = (files: Files): Files => new Map([...files].filter(([name]) => !isSideFile(name)));

/** Returns the files after cuts that give each fate to a log's first unsynced block, and after random cuts. */
function* cutsOf(early: Files, synced: Files, written: Files, log: string): Generator<Files> {
  const random = new SeededRandom(1);
  const anyFate = () => (random.int(3) === 0 ? FATES[random.int(FATES.length)] : 'stored');
  const first = FATES.slice(1).map(
    (fate) =>
      (n: number): Fate =>
        n === 0 ? fate : 'stored',
  );
  for (const [i, fateOf] of [...first, ...Array(effort(4, 200)).fill(anyFate)].entries()) {
    const files = withHole(synced, written, log, fateOf);
    for (const [name, latest] of [...written].filter(([name]) => isSideFile(name))) {
      const states = [latest, early.get(name), undefined, latest.subarray(0, 20), Buffer.alloc(4096, 'garbage')];
      const state = states[i % states.length];
      if (state === undefined) files.delete(name);
      else files.set(name, state);
    }
    yield files;
  }
}

async function expectDamage(t: Scope, files: Files, log: string): Promise<Node> {
  const node = await Node.start(t, 'everysec', files);
  const { findings, setAside } = node.engine.losses;
  assert.ok(fs.readFileSync(path.join(node.directory, setAside[0])).equals(bytesIn(files, log)));
  if (log === JOURNAL_LOG) assert.match(findings.join(), /^the journal (is damaged|has lost its end)/);
  else if (log !== DATA_LOG) assert.match(findings.join(), new RegExp(`${log} was damaged`));
  return node;
}

/** Returns the files of a new node, and those after three fsynced batches and after four more. */
async function journalOf(t: Scope, policy: SyncPolicy): Promise<[early: Files, synced: Files, written: Files]> {
  const node = await Node.start(t, policy);
  await node.append(1);
  const early = await node.sync();
  await node.append(2);
  const synced = await node.sync();
  await node.append(4);
  return [early, synced, node.files];
}

test('a hole behind the last fsync ends the journal, and a flipped bit before it is damage', async (t) => {
  const [, synced, written] = await journalOf(t, 'everysec');
  const cut = withHole(synced, written);
  const node = await Node.start(t, 'everysec', cut);
  node.expectNoDamage();
  assert.equal(node.batches, 3);
  const copies = [...node.files].filter(([name]) => name.includes('.log.unsynced-'));
  assert.ok(copies[0][1].equals(bytesIn(cut, JOURNAL_LOG)), 'the batches behind the hole are kept');
  await expectDamage(t, withFlip(written, JOURNAL_LOG, '<content 3>'), JOURNAL_LOG);
});

for (const [from, to] of [
  ['everysec', 'everysec'],
  ['always', 'no'],
] as const)
  longTest(`unsynced batches may be in any state: appendfsync ${from}, then ${to}`, async (t) => {
    const node = await Node.start(t, from);
    await node.append(1);
    const early = await node.sync();
    await node.append(2);
    const synced = await node.sync();
    await node.engine.setSync(to);
    await node.append(5);
    for (const files of cutsOf(early, synced, node.files, JOURNAL_LOG)) {
      const next = await Node.start(t, from, files);
      next.expectNoDamage();
      assert.ok(next.batches >= 3);
    }
  });

longTest('unsynced transactions of data.db may be in any state, and fsynced ones may not', async (t) => {
  const node = await Node.start(t, 'always');
  await node.engine.syncRows();
  const early = node.files;
  await node.commit(1, 2);
  await node.engine.syncRows();
  const synced = node.files;
  await node.commit(3, 4, 5);
  for (const files of cutsOf(early, synced, node.files, 'data.db-wal')) {
    const next = await Node.start(t, 'always', files);
    next.expectNoDamage();
    assert.deepEqual(await next.engine.getMeta('rows.2'), contentOf(2));
  }
  await expectDamage(t, withFlip(node.files, 'data.db-wal', '<content 2>'), 'data.db-wal');
});

const stepOf = (seq: number) => ({ group: 'g', seq, bytes: contentOf(seq) });

for (const [log, write, count] of [
  [JOURNAL_LOG, (node) => node.append(1), async (node) => node.batches],
  [
    'node.db-wal',
    (node, n) => node.engine.setMeta(`value ${n}`, contentOf(n)),
    async (node) => (await Promise.all([1, 2, 3].map((n) => node.engine.getMeta(`value ${n}`)))).filter(Boolean).length,
  ],
  [GROUPS_LOG, (node, n) => node.engine.appendLog(stepOf(n), 1), async (node) => node.steps],
] as [string, (node: Node, n: number) => Promise<void>, (node: Node) => Promise<number>][])
  longTest(`${log} with an fsync for each commit: only the transaction in flight may be in any state`, async (t) => {
    const node = await Node.start(t, 'always');
    const after: Files[] = [];
    for (const n of [1, 2, 3]) after.push(await write(node, n).then(() => node.sync()));
    const [early, synced, written] = after;
    // The side files are written after the fsync, which the cut has interrupted.
    const inFlight = withBytes(synced, log, bytesIn(written, log));
    for (const files of cutsOf(early, synced, inFlight, log)) {
      const next = await Node.start(t, 'always', files);
      assert.ok((await count(next)) >= 2);
      next.expectNoDamage();
    }
    for (const files of [
      withFlip(written, log, '<content 3>'),
      withoutSideFiles(withFlip(written, log, '<content 2>')),
      withoutSideFiles(withFlip(written, log, 17)),
    ]) {
      if (log !== GROUPS_LOG) await expectDamage(t, files, log);
      else assert.equal(await count(await Node.start(t, 'always', files)), 0);
    }
  });

longTest('damage anywhere before the last fsync is reported, and only once', async (t) => {
  const [, synced, written] = await journalOf(t, 'everysec');
  const log = bytesIn(written, JOURNAL_LOG);
  const end = bytesIn(synced, JOURNAL_LOG).length;
  const harmed = [
    Buffer.from(log).fill(0x55, 0, 512),
    Buffer.from(log).fill(0, end - 5000, end),
    log.subarray(0, end - 1),
  ];
  for (const files of [
    ...[0, 9, 19, 23, 43, end - 1].map((at) => withFlip(written, JOURNAL_LOG, at)),
    ...harmed.map((bytes) => withBytes(written, JOURNAL_LOG, bytes)),
  ]) {
    const node = await expectDamage(t, files, JOURNAL_LOG);
    await node.engine.losses.clear();
    (await Node.start(t, 'everysec', node.files)).expectNoDamage();
  }
});

longTest('a second cut right after the recovery is no damage, and brings nothing back', async (t) => {
  const [, synced, written] = await journalOf(t, 'no');
  for (const policy of ['no', 'always'] as const) {
    const node = await Node.start(t, policy, withHole(synced, written));
    const recovered = node.files;
    await node.append(policy === 'no' ? 3 : 1);
    const inFlight = withBytes(recovered, JOURNAL_LOG, bytesIn(node.files, JOURNAL_LOG));
    const next = await Node.start(t, policy, withHole(recovered, inFlight));
    next.expectNoDamage();
    assert.equal(next.batches, 3);
  }
});

longTest(
  'damage to what a start has found, or to what precedes a batch under appendfsync always, is reported',
  async (t) => {
    const running = await Node.start(t, 'no');
    await running.append(1);
    const restarted = await Node.start(t, 'no', running.files);
    await running.engine.setSync('always');
    await whenMarked(restarted.directory);
    await running.append(1);
    for (const { files } of [running, restarted])
      await expectDamage(t, withFlip(files, JOURNAL_LOG, '<content 1>'), JOURNAL_LOG);
  },
);

longTest('a new generation of a write-ahead log may be in any state, even its header', async (t) => {
  const node = await Node.start(t, 'everysec');
  const sync = () => node.engine.syncRows().then(() => node.files);
  await node.commit(1, 2);
  const early = await sync();
  await node.commit(3, 4, 5, 6, 7, 8, 9, 10);
  await sync();
  // After a WAL checkpoint, SQLite begins the log again.
  await node.engine['data'].exec('PRAGMA wal_checkpoint(PASSIVE)');
  const synced = node.files;
  await node.commit(11, 12, 13, 14);
  const written = node.files;
  assert.notDeepEqual(bytesIn(written, DATA_LOG).subarray(0, 32), bytesIn(synced, DATA_LOG).subarray(0, 32));
  const earlyFramesAreOld = withHole(synced, written, DATA_LOG, (n) => (n < 4 ? 'missing' : 'stored'));
  for (const files of [earlyFramesAreOld, ...cutsOf(early, synced, written, DATA_LOG)]) {
    const next = await Node.start(t, 'everysec', files);
    next.expectNoDamage();
    assert.deepEqual(await next.engine.getMeta('rows.10'), contentOf(10));
  }
  await expectDamage(t, withHole(synced, await sync(), DATA_LOG), DATA_LOG);
});

test('the synced end is the same if SQLite does not tell the length of the log', async (t) => {
  const node = await Node.start(t, 'everysec');
  const { all } = Handle.prototype;
  const stored = async () => {
    await node.commit(1, 2, 3);
    await node.engine.syncRows();
    const { files } = node;
    assert.equal(Number(String(files.get('data.db-synced')).split(' ')[1]), files.get(DATA_LOG)!.length);
  };
  await stored();
  t.mock.method(Handle.prototype, 'all', function (this: Handle, sql: string, ...params: unknown[]) {
    return sql.includes('NOOP') ? Promise.reject(new Error('SQLITE_LOCKED')) : all.call(this, sql, ...params);
  });
  await stored();
});
