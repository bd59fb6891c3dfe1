// @isolation simulated
/**
 * Tests the slab allocator: records never overlap, freed memory is reused, and sparsely used chunks can be emptied and
 * released.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { longTest, runs, scaledTest, test } from '../../sim/effort.ts';
import { MAX_RECORD_BYTES, Slab } from './slab.ts';

const MIB = 1024 * 1024;

/** A test fixture that fills each record with a marker byte, so that overlapping records are detected. */
class Records {
  readonly slab = new Slab();
  readonly live = new Map<number, { bytes: number; mark: number }>();
  private marks = 0;

  take(bytes: number): number {
    const a = this.slab.allocate(bytes);
    assert.ok(a > 0 && !this.live.has(a), 'a new record has an unused address');
    assert.ok(this.slab.room(a) >= bytes);
    this.marks = (this.marks + 1) & 0xff;
    this.live.set(a, { bytes, mark: this.marks });
    this.span(a).fill(this.marks);
    return a;
  }

  /** Returns the record's whole capacity, which may exceed the size that was requested. */
  span(a: number): Buffer {
    const memory = this.slab.bytes[Slab.chunk(a)];
    const at = Slab.byte(a);
    assert.ok(at + this.slab.room(a) <= memory.length, 'a record extends beyond its chunk');
    return memory.subarray(at, at + this.slab.room(a));
  }

  check(a: number): void {
    const { mark } = this.live.get(a)!;
    const span = this.span(a);
    // All bytes are equal if the span equals itself shifted by one byte.
    if (span[0] !== mark || span.compare(span, 1, span.length, 0, span.length - 1) !== 0)
      assert.fail(`another record has written to ${a}`);
  }

  give(a: number): void {
    this.check(a);
    this.live.delete(a);
    this.slab.release(a);
  }

  checkSums(): void {
    let records = 0;
    for (const a of this.live.keys()) records += this.slab.room(a);
    assert.equal(this.slab.recordBytes, records);
    let chunks = 0;
    for (const memory of this.slab.bytes) chunks += memory.length;
    assert.equal(this.slab.chunkBytes, chunks);
    assert.ok(records <= chunks);
  }

  /** Moves a chunk's records to other chunks, except for the records for which `stays` returns true. */
  vacate(chunk: number, stays: (a: number) => boolean = () => false): void {
    this.slab.close(chunk);
    for (const a of this.slab.addressesIn(chunk)) {
      assert.ok(this.slab.bytes[chunk].length > 0, 'an address belongs to a freed chunk');
      const record = this.live.get(a);
      if (record === undefined || stays(a)) continue;
      const b = this.take(record.bytes);
      assert.notEqual(Slab.chunk(b), chunk, 'moved into the chunk that is being emptied');
      this.give(a);
    }
  }
}

const bytes = fc.oneof(
  fc.constantFrom(1, 56, 57, 63, 64, 65, 255, 256, 257, 511, 512, 1023, 1024, 2047, 2048),
  fc.integer({ min: 1, max: 2048 }),
);

scaledTest('records never overlap, and all memory is freed except one chunk per size class', async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.record({ give: fc.boolean(), which: fc.nat(), bytes, times: fc.constantFrom(1, 1, 3, 700) }), {
        maxLength: 60,
        size: 'max',
      }),
      (list) => {
        const records = new Records();
        for (const { give, which, bytes, times } of list) {
          for (let n = 0; n < times; n++) {
            if (!give) records.take(bytes);
            else if (records.live.size > 0) {
              const all = [...records.live.keys()];
              records.give(all[which % all.length]);
              if (times > 3) for (const a of all.slice(0, 100)) if (records.live.has(a)) records.give(a);
            }
          }
          records.checkSums();
        }
        for (const a of records.live.keys()) {
          records.check(a);
          assert.ok([...records.slab.addressesIn(Slab.chunk(a))].includes(a), 'the chunk lists the address');
        }
        for (const a of [...records.live.keys()]) records.give(a);
        assert.equal(records.slab.recordBytes, 0);
        const begun = records.slab.bytes.filter((memory) => memory.length > 0).length;
        const rooms = new Set(
          list.filter((x) => !x.give).map((x) => records.slab.room(records.slab.allocate(x.bytes))),
        );
        assert.ok(begun <= rooms.size, `${begun} chunks are left of ${rooms.size} classes`);
      },
    ),
    { numRuns: runs(60) },
  );
});

test('freeing large records releases all their memory', () => {
  const records = new Records();
  const sizes = [2049, 5000, 65_000, 70_000, 100_000, 300_000, 524_289, MIB - 1, MAX_RECORD_BYTES];
  for (const bytes of sizes) {
    const all = Array.from({ length: 12 }, () => records.take(bytes));
    records.checkSums();
    assert.ok(records.slab.room(all[0]) <= bytes * 1.126, `${bytes} bytes have ${records.slab.room(all[0])}`);
    for (const a of all) records.give(a);
  }
  assert.equal(records.slab.chunkBytes, 0);
});

test('a size class keeps one empty chunk and frees the others', () => {
  const records = new Records();
  const all = Array.from({ length: 100_000 }, () => records.take(64));
  assert.ok(records.slab.chunkBytes >= 100_000 * 64);
  for (const a of all) records.give(a);
  assert.equal(records.slab.recordBytes, 0);
  assert.ok(records.slab.chunkBytes <= MIB, `${records.slab.chunkBytes} bytes are kept`);
  records.take(64);
  assert.ok(records.slab.chunkBytes <= MIB, 'the next record reuses the kept chunk');
});

test('sparse chunks are emptied one by one while records are allocated and freed', () => {
  const records = new Records();
  const { slab } = records;
  assert.equal(slab.sparsestChunk(), 0, 'an empty slab needs no defragmentation');
  const all = Array.from({ length: 20_000 }, (_, i) => records.take(i % 2 === 0 ? 640 : 1000));
  assert.equal(slab.sparsestChunk(), 0, 'a full slab needs no defragmentation');
  const before = slab.chunkBytes;
  for (let i = 0; i < all.length; i++) if (i % 10 > 1) records.give(all[i]);
  assert.equal(slab.chunkBytes, before, 'no chunk is empty yet');
  let rounds = 0;
  for (let chunk = slab.sparsestChunk(); chunk !== 0; chunk = slab.sparsestChunk()) {
    assert.ok(++rounds < 100, 'defragmentation terminates');
    records.vacate(chunk);
    const a = records.take(640);
    records.give(a);
  }
  assert.ok(rounds > 5);
  records.checkSums();
  assert.ok(slab.chunkBytes - slab.recordBytes < 6 * MIB, `${slab.chunkBytes - slab.recordBytes} bytes are still free`);
  for (const a of records.live.keys()) records.check(a);
});

longTest('a closed chunk takes no record until it is opened again, and is chosen again after that', () => {
  const records = new Records();
  const { slab } = records;
  const all = Array.from({ length: 150_000 }, () => records.take(64));
  for (let i = 0; i < all.length; i++) if (i % 10 !== 0) records.give(all[i]);
  const closed = new Set<number>();
  const stays = new Set<number>();
  for (let chunk = slab.sparsestChunk(); chunk !== 0; chunk = slab.sparsestChunk()) {
    assert.ok(!closed.has(chunk), 'a closed chunk is not chosen again');
    closed.add(chunk);
    // One record in each chunk is pinned, so the chunk never becomes empty.
    const fixed = [...slab.addressesIn(chunk)].find((a) => records.live.has(a))!;
    stays.add(fixed);
    records.vacate(chunk, (a) => a === fixed);
  }
  assert.ok(closed.size > 3);
  for (let i = 0; i < 1000; i++) assert.ok(!closed.has(Slab.chunk(records.take(64))), 'allocated in a closed chunk');
  slab.reopen();
  assert.ok(closed.has(slab.sparsestChunk()), 'a reopened chunk is chosen again');
  const size = slab.chunkBytes;
  for (const a of stays) records.give(a);
  assert.ok(slab.chunkBytes <= size - (closed.size - 1) * MIB, 'an empty chunk is freed');
  records.checkSums();
});
