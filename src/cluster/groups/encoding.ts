/** The bytes of a group's messages (docs/BUS.md) and of its saves (docs/STORAGE.md). Reading throws `TruncatedError`. */
import { type ByteReader, type ByteWriter, TruncatedError } from '../../base/bytes.ts';
import type { Body, Entry, Message, Save, Term } from './terms.ts';

const ENTRY_KINDS = ['records', 'floors', 'term'] as const;
const BODY_KINDS = [
  'news',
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

function writeList<T>(w: ByteWriter, list: readonly T[], write: (w: ByteWriter, item: T) => void): void {
  w.varint(list.length);
  for (const item of list) write(w, item);
}

function readList<T>(r: ByteReader, read: (r: ByteReader) => T): T[] {
  const list: T[] = [];
  for (let n = r.varint(); n > 0; n--) list.push(read(r));
  return list;
}

function writeNumbers(w: ByteWriter, ...numbers: number[]): void {
  for (const n of numbers) w.u53(n);
}

export function writeFloors(w: ByteWriter, floors: readonly number[]): void {
  writeList(w, floors, writeNumbers);
}

export function readFloors(r: ByteReader): number[] {
  return readList(r, () => r.u53());
}

function writeTerm(w: ByteWriter, { n, list, voters }: Term): void {
  writeNumbers(w, n, list);
  writeList(w, voters, (_, { id, disk }) => {
    w.str(id);
    w.u53(disk);
  });
}

function readTerm(r: ByteReader): Term {
  return { n: r.u53(), list: r.u53(), voters: readList(r, () => ({ id: r.str(), disk: r.u53() })) };
}

function writeEntry(w: ByteWriter, entry: Entry): void {
  w.u8(ENTRY_KINDS.indexOf(entry.kind));
  if (entry.kind === 'floors') writeFloors(w, entry.floors);
  else if (entry.kind === 'term') writeTerm(w, entry.term);
  else {
    w.varint(entry.bytes.length);
    w.bytes(entry.bytes);
  }
}

/** Records share the reader's bytes. */
function readEntry(r: ByteReader): Entry {
  const kind = ENTRY_KINDS[r.u8()];
  if (kind === undefined) throw new TruncatedError();
  if (kind === 'floors') return { kind, floors: readFloors(r) };
  if (kind === 'term') return { kind, term: readTerm(r) };
  const length = r.varint();
  const at = r.skip(length);
  return { kind, bytes: r.buf.subarray(at, at + length) };
}

export function writeMessage(w: ByteWriter, { term, disk, body }: Message): void {
  writeTerm(w, term);
  w.u53(disk);
  w.u8(BODY_KINDS.indexOf(body.kind));
  writeNumbers(w, ...numbersOf(body));
  if (body.kind === 'promise') writeList(w, body.tail.entries, writeEntry);
  if (body.kind === 'append') writeList(w, body.entries, writeEntry);
}

function numbersOf(body: Body): number[] {
  switch (body.kind) {
    case 'news':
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
  return { term: readTerm(r), disk: r.u53(), body: readBody(r) };
}

function readBody(r: ByteReader): Body {
  const kind = BODY_KINDS[r.u8()];
  const n = () => r.u53();
  switch (kind) {
    case 'news':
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

export function writeSave(w: ByteWriter, { head, start, entries }: Save): void {
  writeTerm(w, head.term);
  writeNumbers(w, head.disk, head.promised, head.ballot, head.first, start);
  w.u8((head.isWhole ? 1 : 0) | (head.keeps ? 2 : 0));
  writeList(w, entries, writeEntry);
}

export function readSave(r: ByteReader): Save {
  const head = { term: readTerm(r), disk: r.u53(), promised: r.u53(), ballot: r.u53(), first: r.u53() };
  const [start, flags] = [r.u53(), r.u8()];
  return {
    head: { ...head, isWhole: (flags & 1) !== 0, keeps: (flags & 2) !== 0 },
    start,
    entries: readList(r, readEntry),
  };
}
