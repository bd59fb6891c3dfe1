/**
 * Encodes and decodes a key group's consensus messages, and the saves of its log (docs/internals/STORAGE.md). The
 * readers throw `TruncatedError` for any malformed input.
 */
import { type ByteReader, type ByteWriter, readList, TruncatedError, writeList } from '../../base/bytes.ts';
import { LOG_PART_BYTES } from '../../ports/engine.ts';
import { type MessageWriter, PART_BYTES } from '../bus/fragments.ts';
import { type Hang, HUNG_PARTS } from './disk-watch.ts';
import type { Body, Configuration, Entry, Message, Receipt, Save } from './protocol.ts';
import type { CountReport, SaveCount } from './save-counts.ts';
import { type DiskState, TAKES_ALL } from './voter-disks.ts';

/** A kind is encoded as its index in one of these two lists, so their order must not change. */
const ENTRY_KINDS = ['records', 'floors', 'configuration'] as const;
const BODY_KINDS = [
  'announcement',
  'ask',
  'willing',
  'prepare',
  'promise',
  'append',
  'appended',
  'gap',
  'outvoted',
  'invite',
] as const;
/** The kind of an entry that carries receipts. It is never written to disk. */
const RECORDS_WITH_RECEIPTS = 3;
/** The kind of an announcement that carries `decided`. */
const ANNOUNCEMENT_WITH_DECIDED = 10;

function writeNumbers(w: ByteWriter, ...numbers: number[]): void {
  for (const n of numbers) w.u53(n);
}

export function writeFloors(w: ByteWriter, floors: readonly number[]): void {
  writeList(w, floors, (floor) => w.u53(floor));
}

export function readFloors(r: ByteReader): number[] {
  return readList(r, () => r.u53());
}

function writeConfiguration(w: ByteWriter, { n, list, voters }: Configuration): void {
  writeNumbers(w, n, list);
  writeList(w, voters, ({ id, disk }) => {
    w.str(id);
    w.u53(disk);
  });
}

function readConfiguration(r: ByteReader): Configuration {
  return { n: r.u53(), list: r.u53(), voters: readList(r, () => ({ id: r.str(), disk: r.u53() })) };
}

function writeReceipt(w: ByteWriter, { tag, sequence, connection, reply, published }: Receipt): void {
  w.u32(tag);
  w.u53(sequence);
  w.u32(connection);
  // No reply is empty, so the empty string can stand for a missing one.
  w.str(reply ?? '');
  writeList(w, published, ({ kind, channel, message }) => {
    w.u8(kind);
    w.str(channel);
    w.str(message);
  });
}

function readReceipt(r: ByteReader): Receipt {
  return {
    tag: r.u32(),
    sequence: r.u53(),
    connection: r.u32(),
    reply: r.str() || null,
    published: readList(r, () => ({ kind: r.u8(), channel: r.str(), message: r.str() })),
  };
}

/** @param isSave true if the entry goes to the log's file, which has no receipts */
function writeEntry(out: MessageWriter, entry: Entry, isSave: boolean): void {
  const { w } = out;
  const receipts = !isSave && entry.kind === 'records' ? entry.receipts : undefined;
  w.u8(receipts === undefined ? ENTRY_KINDS.indexOf(entry.kind) : RECORDS_WITH_RECEIPTS);
  if (entry.kind === 'floors') writeFloors(w, entry.floors);
  else if (entry.kind === 'configuration') writeConfiguration(w, entry.configuration);
  else {
    w.varint(entry.bytes.length);
    if (entry.bytes.length > (isSave ? LOG_PART_BYTES : PART_BYTES)) out.refer(entry.bytes);
    else w.bytes(entry.bytes);
    if (receipts !== undefined) writeList(w, receipts, (receipt) => writeReceipt(w, receipt));
  }
}

/** Reads one entry. The entry's journal records are a view of the reader's buffer, not a copy. */
function readEntry(r: ByteReader, mayHaveReceipts = true): Entry {
  const code = r.u8();
  const hasReceipts = mayHaveReceipts && code === RECORDS_WITH_RECEIPTS;
  const kind = hasReceipts ? 'records' : ENTRY_KINDS[code];
  if (kind === undefined) throw new TruncatedError();
  if (kind === 'floors') return { kind, floors: readFloors(r) };
  if (kind === 'configuration') return { kind, configuration: readConfiguration(r) };
  const length = r.varint();
  const at = r.skip(length);
  const bytes = r.buf.subarray(at, at + length);
  return hasReceipts ? { kind, bytes, receipts: readList(r, readReceipt) } : { kind, bytes };
}

export function writeMessage(out: MessageWriter, { configuration, disk, body }: Message): void {
  const { w } = out;
  writeConfiguration(w, configuration);
  w.u53(disk);
  const decided = body.kind === 'announcement' ? body.decided : undefined;
  w.u8(decided === undefined ? BODY_KINDS.indexOf(body.kind) : ANNOUNCEMENT_WITH_DECIDED);
  writeNumbers(w, ...numbersOf(body));
  if (decided !== undefined) w.u53(decided);
  const entries = entriesOf(body);
  if (entries !== null) writeList(w, entries, (entry) => writeEntry(out, entry, false));
}

export function entriesOf(body: Body): readonly Entry[] | null {
  return body.kind === 'promise' ? body.tail.entries : body.kind === 'append' ? body.entries : null;
}

/** Writes the attachments of entries. They end a message or a save. */
export function writeAttachments(w: ByteWriter, entries: readonly Entry[] | null): void {
  entries?.forEach((entry, i) => {
    if (entry.kind !== 'records' || entry.attachment === undefined) return;
    w.varint(i);
    w.str(entry.attachment.latin1Slice());
  });
}

export function readAttachments(r: ByteReader, entries: readonly Entry[] | null): void {
  while (!r.done) {
    const entry = entries?.[r.varint()];
    if (entry?.kind !== 'records') throw new TruncatedError();
    entry.attachment = Buffer.from(r.str(), 'latin1');
  }
}

function numbersOf(body: Body): number[] {
  switch (body.kind) {
    case 'announcement':
      return [body.serves];
    case 'ask':
      return [];
    case 'willing':
    case 'outvoted':
      return [body.promised];
    case 'prepare':
      return [body.ballot, Number(body.isInvited)];
    case 'promise':
      return [body.ballot, body.tail.ballot, body.tail.first];
    case 'append':
      return [body.ballot, body.round, body.first, body.start, body.decided];
    case 'appended':
      return [body.ballot, body.round, body.last + 1, body.stored];
    case 'gap':
      return [body.ballot, body.round, body.held];
    case 'invite':
      return [body.ballot];
  }
}

export function readMessage(r: ByteReader): Message {
  return { configuration: readConfiguration(r), disk: r.u53(), body: readBody(r) };
}

function readBody(r: ByteReader): Body {
  const code = r.u8();
  const kind = BODY_KINDS[code];
  const n = () => r.u53();
  if (code === ANNOUNCEMENT_WITH_DECIDED) return { kind: 'announcement', serves: n(), decided: n() };
  switch (kind) {
    case 'announcement':
      return { kind, serves: n() };
    case 'ask':
      return { kind };
    case 'willing':
    case 'outvoted':
      return { kind, promised: n() };
    case 'prepare':
      return { kind, ballot: n(), isInvited: n() === 1 };
    case 'promise':
      return { kind, ballot: n(), tail: { ballot: n(), first: n(), entries: readList(r, readEntry) } };
    case 'append':
      return { kind, ballot: n(), round: n(), first: n(), start: n(), decided: n(), entries: readList(r, readEntry) };
    case 'appended':
      return { kind, ballot: n(), round: n(), last: n() - 1, stored: n() };
    case 'gap':
      return { kind, ballot: n(), round: n(), held: n() };
    case 'invite':
      return { kind, ballot: n() };
    default:
      throw new TruncatedError();
  }
}

export function writeSaveCounts(w: ByteWriter, counts: readonly SaveCount[]): void {
  writeList(w, counts, ({ disk, run, saves }) => writeNumbers(w, disk, run, saves));
}

export function readSaveCounts(r: ByteReader): SaveCount[] {
  return readList(r, () => ({ disk: r.u53(), run: r.u53(), saves: r.u53() }));
}

/** The sender's save counts and disk state, which follow each message. */
export interface DiskReport extends CountReport {
  readonly state: DiskState;
}

export function writeDiskReport(w: ByteWriter, { run, savesAtStart, counts, state }: DiskReport): void {
  writeNumbers(w, run, savesAtStart);
  writeSaveCounts(w, counts);
  w.u8(state.takes);
  w.u53(state.freeBytes);
  w.u8(Number(state.isWhole));
}

export function readDiskReport(r: ByteReader): DiskReport {
  const saves = { run: r.u53(), savesAtStart: r.u53(), counts: readSaveCounts(r) };
  const state = { takes: r.u8(), freeBytes: r.u53(), isWhole: r.u8() === 1 };
  if (state.takes > TAKES_ALL) throw new TruncatedError();
  return { ...saves, state };
}

export function writeHang(w: ByteWriter, { part, isRecent }: Hang): void {
  w.u8(HUNG_PARTS.indexOf(part));
  w.u8(Number(isRecent));
}

export function readHang(r: ByteReader): Hang {
  const part = HUNG_PARTS[r.u8()];
  if (part === undefined) throw new TruncatedError();
  return { part, isRecent: r.u8() === 1 };
}

export function writeSave(out: MessageWriter, { head, start, entries }: Save): void {
  const { w } = out;
  writeConfiguration(w, head.configuration);
  writeNumbers(w, head.disk, head.promised, head.ballot, head.first, start);
  w.u8((head.isWhole ? 1 : 0) | (head.keeps ? 2 : 0));
  writeList(w, entries, (entry) => writeEntry(out, entry, true));
}

export function readSave(r: ByteReader): Save {
  const head = {
    configuration: readConfiguration(r),
    disk: r.u53(),
    promised: r.u53(),
    ballot: r.u53(),
    first: r.u53(),
  };
  const [start, flags] = [r.u53(), r.u8()];
  return {
    head: { ...head, isWhole: (flags & 1) !== 0, keeps: (flags & 2) !== 0 },
    start,
    entries: readList(r, () => readEntry(r, false)),
  };
}
