// @isolation simulated @quick
/**
 * Tests that a group's messages and saves are read back as written, and that malformed bytes throw only
 * `TruncatedError`.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { runs, scaledTest, test } from '../../sim/effort.ts';
import { MessageWriter, PART_BYTES } from '../bus/fragments.ts';
import type { Link } from '../bus/link.ts';
import {
  type DiskReport,
  readDiskReport,
  readMessage,
  readSave,
  writeDiskReport,
  writeMessage,
  writeSave,
} from './encoding.ts';
import {
  type Body,
  type Configuration,
  type Entry,
  type Message,
  NO_CONFIGURATION,
  newHead,
  type Receipt,
  type Save,
} from './protocol.ts';
import { TAKES_ALL } from './voter-disks.ts';

const record = <T>(fields: { [K in keyof T]: fc.Arbitrary<T[K]> }) => fc.record(fields).map((x) => ({ ...x }) as T);
const is = <const T>(kind: T) => fc.constant(kind);
const few = <T>(item: fc.Arbitrary<T>) => fc.array(item, { maxLength: 3 });
const bytes = (maxLength: number) => fc.uint8Array({ maxLength, size: 'max' }).map((x) => Buffer.from(x));

const n = fc.oneof(fc.nat(300), fc.maxSafeNat());
const id = bytes(40).map((x) => x.latin1Slice());
const configuration = record<Configuration>({ n, list: n, voters: few(record({ id, disk: n })) });
const savedEntry = fc.oneof(
  record({ kind: is('records'), bytes: bytes(200) }),
  record({ kind: is('floors'), floors: few(n) }),
  record({ kind: is('configuration'), configuration }),
);
const u32 = fc.nat(0xffff_ffff);
const receipt = record<Receipt>({
  tag: u32,
  sequence: n,
  connection: u32,
  reply: id.map((text) => text || null),
  published: few(record({ kind: fc.nat(2), channel: id, message: id })),
});
const entryWithReceipts = record({ kind: is('records'), bytes: bytes(200), receipts: few(receipt) });
const entries = few<Entry>(fc.oneof(savedEntry, entryWithReceipts));
const BODIES: { [K in Body['kind']]: fc.Arbitrary<Body & { kind: K }> } = {
  announcement: fc.oneof(
    record({ kind: is('announcement'), serves: n }),
    record({ kind: is('announcement'), serves: n, decided: n }),
  ),
  ask: record({ kind: is('ask') }),
  willing: record({ kind: is('willing'), promised: n }),
  prepare: record({ kind: is('prepare'), ballot: n, isInvited: fc.boolean() }),
  promise: record({ kind: is('promise'), ballot: n, tail: record({ ballot: n, first: n, entries }) }),
  append: record({ kind: is('append'), ballot: n, round: n, first: n, start: n, decided: n, entries }),
  appended: record({ kind: is('appended'), ballot: n, round: n, last: n.map((x) => x - 1), stored: n }),
  gap: record({ kind: is('gap'), ballot: n, round: n, held: n }),
  outvoted: record({ kind: is('outvoted'), promised: n }),
  invite: record({ kind: is('invite'), ballot: n }),
};
const message = record<Message>({
  configuration,
  disk: n,
  body: fc.oneof(...Object.values<fc.Arbitrary<Body>>(BODIES)),
});
const head = record({
  disk: n,
  configuration,
  promised: n,
  ballot: n,
  first: n,
  isWhole: fc.boolean(),
  keeps: fc.boolean(),
});
const save = record<Save>({ head, start: n, entries: few<Entry>(savedEntry) });

function encode<T>(write: (w: ByteWriter, value: T) => void, value: T): Buffer {
  const w = new ByteWriter(16);
  write(w, value);
  return w.toBuffer();
}

function testForm<T>(
  name: string,
  values: fc.Arbitrary<T>,
  write: (w: ByteWriter, value: T) => void,
  read: (r: ByteReader) => T,
): void {
  scaledTest(`a ${name} is read as it was written, and not if its end is missing`, async () => {
    const property = fc.property(values, fc.nat(), (value, cut) => {
      const all = encode(write, value);
      const r = new ByteReader(all);
      assert.deepEqual(read(r), value);
      assert.equal(r.pos, all.length);
      for (const end of [cut % all.length, all.length - 1])
        assert.throws(() => read(new ByteReader(all, 0, end)), TruncatedError);
    });
    await fc.assert(property, { numRuns: runs(1500) });
  });

  scaledTest(`a ${name} with wrong bytes is refused, or is another ${name}`, async () => {
    const property = fc.property(values, fc.nat(), bytes(9), (value, at, wrong) => {
      const all = encode(write, value);
      wrong.copy(all, at % all.length);
      let other: T;
      try {
        other = read(new ByteReader(all));
      } catch (error) {
        assert.ok(error instanceof TruncatedError, String(error));
        return;
      }
      assert.deepEqual(read(new ByteReader(encode(write, other))), other);
    });
    await fc.assert(property, { numRuns: runs(1500) });
  });
}

/** Writes the bytes that a link gets for a message. */
function writeAsSent(w: ByteWriter, value: Message): void {
  const out = new MessageWriter();
  writeMessage(out, value);
  const send: Link['send'] = (_, buf, start, end) => {
    w.copy(buf, start, end);
    return true;
  };
  out.sendOn({ send } as Link, 0, 'prompt');
}

test('a message carries large entries without copying them', () => {
  const entries = [PART_BYTES + 1, 9, 2 * PART_BYTES].map(
    (n): Entry => ({ kind: 'records', bytes: Buffer.alloc(n, n) }),
  );
  const body = { kind: 'append', ballot: 1, round: 1, first: 1, start: 1, decided: 0, entries } as const;
  const sent = { configuration: NO_CONFIGURATION, disk: 1, body };
  assert.deepEqual(readMessage(new ByteReader(encode(writeAsSent, sent))), sent);
  const out = new MessageWriter();
  writeMessage(out, sent);
  assert.ok(out.w.pos < 1000);
});

testForm('message', message, writeAsSent, readMessage);
function writeAsSaved(w: ByteWriter, value: Save): void {
  const out = new MessageWriter();
  writeSave(out, value);
  for (const piece of out.pieces()) w.bytes(piece);
}

testForm('save', save, writeAsSaved, readSave);

const diskReport = record<DiskReport>({
  run: n,
  savesAtStart: n,
  counts: few(record({ disk: n, run: n, saves: n })),
  state: record({ takes: fc.nat(TAKES_ALL), freeBytes: n, isWhole: fc.boolean() }),
});
testForm('disk report', diskReport, writeDiskReport, readDiskReport);

test('receipts are not written to disk', () => {
  const plain: Entry = { kind: 'records', bytes: Buffer.from('records') };
  const receipts = [{ tag: 1, sequence: 2, connection: 3, reply: '+OK\r\n', published: [] }];
  const saveOf = (entry: Entry) => encode(writeAsSaved, { head: newHead(1), start: 1, entries: [entry] });
  assert.deepEqual(saveOf({ ...plain, receipts }), saveOf(plain));
});

test('unknown kinds are refused, and so are counts and lengths that the bytes do not bear out', () => {
  const empty = { configuration: NO_CONFIGURATION, disk: 1 };
  const append = { kind: 'append', ballot: 1, round: 1, first: 1, start: 1, decided: 0, entries: [] } as const;
  const beforeKind = encode(writeAsSent, { ...empty, body: { kind: 'ask' } }).subarray(0, -1);
  const beforeCount = encode(writeAsSent, { ...empty, body: append }).subarray(0, -1);
  const huge = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
  const wrong: [Buffer, number[]][] = [
    [beforeKind, [11, 0, 0, 0, 0, 0, 0, 0]],
    [beforeCount, [1, 4, 0]],
    [beforeCount, [...huge, 0, 0]],
    [beforeCount, [1, 0, ...huge, 0]],
    [beforeCount, [1, 1, ...huge, 0]],
  ];
  for (const [start, rest] of wrong)
    assert.throws(() => readMessage(new ByteReader(Buffer.from([...start, ...rest]))), TruncatedError);
});
