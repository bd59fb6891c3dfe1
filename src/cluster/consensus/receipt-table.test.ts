// @isolation simulated @quick
/** Tests that the receipt table never reports a command as absent if the log has ever decided an entry for it. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { runs, scaledTest, test } from '../../sim/effort.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import { bytesOfReceipts, type Entry, NO_CONFIGURATION, newHead, type Receipt } from './protocol.ts';
import { KEEP_RECEIPTS_MS, ReceiptTable } from './receipt-table.ts';

const receiptOf = (sequence: number, connection = 1, tag = 1): Receipt => {
  return { tag, sequence, connection, reply: `:${sequence}\r\n`, published: [] };
};
const entryOf = (receipts?: Receipt[]): Entry => ({ kind: 'records', bytes: Buffer.alloc(0), receipts });

/** A fake log that also remembers the entries that have been trimmed from it. */
class History {
  head = newHead(1, { ...NO_CONFIGURATION, n: 1 });
  decided = 0;
  entries: Entry[] = [];

  entryAt(index: number): Entry {
    assert.ok(index >= this.head.first);
    return this.entries[index - 1];
  }

  decide(table: ReceiptTable, ...entries: Entry[]): void {
    this.decided = this.entries.push(...entries);
    table.follow(this, this.decided);
  }
}

test('a command is found by its process and number, and only its own connection overtakes it', () => {
  const [log, table] = [
    new History(),
    new ReceiptTable(
      () => 0,
      () => Infinity,
    ),
  ];
  log.decide(table, entryOf([receiptOf(5)]), entryOf([]), entryOf([receiptOf(6, 0)]), { kind: 'floors', floors: [] });
  assert.deepEqual(table.find(receiptOf(5), 1, 0), receiptOf(5));
  assert.equal(table.find(receiptOf(4), 1, 0), 'overtaken');
  for (const other of [receiptOf(7), receiptOf(4, 2), receiptOf(4, 0), receiptOf(5, 1, 2)])
    assert.equal(table.find(other, 1, 0), 'absent');
});

test('old receipts are evicted, and then only later commands can be proved absent', () => {
  const [log, table] = [
    new History(),
    new ReceiptTable(
      () => 0,
      () => Infinity,
    ),
  ];
  log.decide(table, entryOf([receiptOf(1)]));
  table.sweep(KEEP_RECEIPTS_MS + 1);
  assert.equal(table.bytes, 0);
  assert.equal(table.find(receiptOf(1), 1, 0), 'unknown');
  assert.equal(table.find(receiptOf(2), 1, 1), 'absent');
  assert.equal(table.find(receiptOf(2), 2, 1), 'unknown');
});

const STEPS = ['decide', 'propose', 'resign', 'unknown', 'miss', 'wait', 'configuration', 'find'] as const;

scaledTest('whatever happens to the log, the table stays within its size and tells no falsehood', async () => {
  const maxBytes = 5 * bytesOfReceipts([receiptOf(10)]);
  const property = fc.property(
    fc.array(fc.constantFrom('decide', 'propose', ...STEPS), { size: 'medium' }),
    (steps) => {
      const [log, table] = [
        new History(),
        new ReceiptTable(
          () => 0,
          () => Infinity,
        ),
      ];
      /** The log index of each command's entry, or null if the entry was dropped. */
      const places = new Map<number, { configuration: number; index: number } | null>();
      let now = 0;
      const add = (isKnown: boolean) => {
        const index = log.entries.push(entryOf(isKnown ? [receiptOf(places.size + 1, 0)] : undefined));
        places.set(places.size + 1, { configuration: log.head.configuration.n, index });
      };
      const resign = () => {
        table.dropUndecided();
        log.entries.length = log.decided;
        for (const [n, place] of places)
          if (place?.configuration === log.head.configuration.n && place.index > log.decided) places.set(n, null);
      };
      for (const step of [...steps, 'find']) {
        if (step === 'resign' || step === 'configuration' || step === 'miss') resign();
        if (step === 'configuration')
          Object.assign(log, new History(), {
            head: newHead(1, { ...NO_CONFIGURATION, n: log.head.configuration.n + 1 }),
          });
        if (step === 'wait') table.sweep((now += KEEP_RECEIPTS_MS / 2));
        if (step === 'decide' || step === 'propose' || step === 'unknown' || step === 'miss') add(step !== 'unknown');
        if (step === 'decide' || step === 'unknown' || step === 'miss') log.decided = log.entries.length;
        if (step === 'miss') log.head.first = log.decided + 1;
        table.follow(log, log.entries.length);
        assert.ok(table.bytes <= maxBytes);
        if (step !== 'find') continue;
        for (const [n, place] of places) {
          const found = table.find(
            receiptOf(n, 0),
            place?.configuration ?? log.head.configuration.n,
            (place?.index ?? 1) - 1,
          );
          if (place === null) assert.equal(typeof found, 'string');
          else if (found !== 'unknown') assert.deepEqual(found, receiptOf(n, 0));
        }
      }
    },
  );
  await withLimits({ 'group-receipt-table-bytes': maxBytes }, async () => fc.assert(property, { numRuns: runs(1500) }));
});
