// @isolation simulated @quick
/** A row's position divides the records that it has from those that it lacks, whatever becomes of the journal. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { JournalRow, RowBatch } from '../../ports/engine.ts';
import { Side } from '../../sim/sides.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { MISS } from '../keyspace/command-scope.ts';

/** Its checkpoints end before they drop a batch. */
class Disk extends MemoryEngine {
  appended = 0;
  synced = 0;
  /** Called before the keys of a checkpoint are encoded, and after that. */
  duringCheckpoint = () => {};

  override append(seq: number, bytes: Buffer, length: number): Promise<void> {
    this.appended = seq;
    return super.append(seq, bytes, length);
  }

  override async syncJournal(): Promise<void> {
    this.synced = this.appended;
  }

  override async dropJournal(): Promise<void> {}

  override beginRows(): Promise<void> {
    this.duringCheckpoint();
    return super.beginRows();
  }

  override writeRows(batch: RowBatch): Promise<void> {
    this.duringCheckpoint();
    return super.writeRows(batch);
  }

  /** What a crash leaves, with only some of the batches. */
  async left(keeps: (seq: number) => boolean): Promise<Disk> {
    const copy = copyAfterCrash(this, new Disk());
    const batches: JournalRow[] = [];
    await copy.readJournal(async (row) => void batches.push(row));
    await MemoryEngine.prototype.dropJournal.call(copy, Number.POSITIVE_INFINITY);
    for (const { seq, bytes } of batches) if (keeps(seq)) await copy.append(seq, bytes, bytes.length);
    return copy;
  }
}

async function start(disk: Disk) {
  const time = new VirtualTime();
  const during = <T>(work: Promise<T>) => time.until(work, 10_000);
  const side = await during(Side.open(1, time, true, disk));
  const { store } = side;
  const ask = async (line: string): Promise<unknown> => {
    try {
      return side.reply(line);
    } catch (error) {
      if (error !== MISS) throw error;
      await during(store.keyCache.load([store.keys.scope.missing!]));
      return ask(line);
    }
  };
  const write = async (line: string) => {
    await ask(line);
    await during(store.journal.flush());
  };
  return { side, store, during, ask, write, checkpoint: () => during(store.checkpointer.drain()) };
}

test('records that a row has are not applied, so its key is not written again', async () => {
  const disk = new Disk();
  const first = await start(disk);
  for (const line of ['SADD k a', 'SADD k b']) await first.write(line);
  await first.checkpoint();
  await first.write('DEL k');
  await first.write('SADD k c');
  await first.checkpoint();
  const second = await start(await disk.left(() => true));
  const applied: unknown[] = [];
  second.store.keys.remoteChanges.onChange = (slot) => void applied.push(slot);
  assert.deepEqual(await second.ask('SMEMBERS k'), ['c']);
  await second.checkpoint();
  assert.deepEqual([applied, second.store.checkpointer.rows], [[], 0]);
  const [{ position }] = await disk.range(0, 0, Number.MAX_SAFE_INTEGER, 1);
  assert.deepEqual(position, { batch: 5, offset: 0 });
});

test('a row that was encoded in the middle of a batch gets the rest of it', async () => {
  const disk = new Disk();
  const first = await start(disk);
  await first.write('RPUSH k a');
  const lines = ['RPUSH k before', 'RPUSH k after'];
  disk.duringCheckpoint = () => void first.side.reply(lines.shift() ?? 'LLEN k');
  await first.checkpoint();
  const [{ position }] = await disk.range(0, 0, Number.MAX_SAFE_INTEGER, 1);
  assert.ok(position?.batch === 2 && position.offset > 0 && disk.appended === 2);
  const second = await start(await disk.left(() => true));
  assert.deepEqual(await second.ask('LRANGE k 0 -1'), ['a', 'before', 'after']);
});

for (const [what, keeps] of [
  ['is set aside', () => false],
  ['loses its end', (seq: number) => seq < 2],
] as const)
  test(`when the journal ${what}, new batches are behind all positions`, async () => {
    const disk = new Disk();
    const first = await start(disk);
    for (const line of ['RPUSH k a', 'RPUSH k b', 'RPUSH k c']) await first.write(line);
    const lines = ['RPUSH k d'];
    disk.duringCheckpoint = () => void first.side.reply(lines.shift() ?? 'LLEN k');
    await first.checkpoint();
    const next = await disk.left(keeps);
    await (await start(next)).write('RPUSH k e');
    const third = await start(await next.left(() => true));
    assert.deepEqual(await third.ask('LRANGE k 0 -1'), [...'abcde']);
  });

test('a power cut leaves no part of a key whose row was deleted', async () => {
  const disk = new Disk();
  const first = await start(disk);
  await first.write('RPUSH k a');
  await first.checkpoint();
  await first.write('RPUSH k b');
  await first.during(first.store.journal.sync(true));
  await first.write('DEL k');
  await first.checkpoint();
  const second = await start(await disk.left((seq) => seq > 1 && seq <= disk.synced));
  assert.deepEqual(await second.ask('LRANGE k 0 -1'), []);
});
