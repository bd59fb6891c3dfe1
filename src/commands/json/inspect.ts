/** Implements the JSON commands that report the types, lengths, member names and sizes of values. */
import { formatDouble } from '../../base/double.ts';
import { INT64_MAX } from '../../base/integer.ts';
import type { Document } from '../../crdt/documents/document.ts';
import type { Value } from '../../crdt/documents/value.ts';
import { isFloat } from '../../json/numbers.ts';
import type { Path } from '../../json/path.ts';
import { canonical } from '../../json/scanner.ts';
import { Selection } from '../../json/select.ts';
import { isContainer, isEqual, type Kind, kindOf, unquote } from '../../json/text.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { integer } from '../core/args.ts';
import type { CommandContext, Handler } from '../core/command.ts';
import { documentIn, hasKind, mismatch, NO_KEY, noSuchPath, pathIn, select } from './matches.ts';

/**
 * Calls `reply` for each match of the path, or only for the first match of a legacy path.
 * @param kind the kind of value that the command applies to, or null for any kind
 * @param reply writes the reply for one match, and returns how many bytes of text it has processed
 */
function replyAbout(
  { out }: CommandContext,
  document: Document | null,
  path: Path,
  kind: Kind | null,
  reply: (document: Document, value: Value) => number,
): void {
  if (document === null) {
    if (!path.isLegacy && kind !== null) throw NO_KEY;
    out.nil();
    return;
  }
  const selection = new Selection(document);
  const matches = selection.all(path.steps);
  if (!path.isLegacy) out.array(matches.length);
  else if (matches.length === 0 && kind === 'object') out.nil();
  else if (matches.length === 0) throw noSuchPath(path);
  else if (kind !== null && !hasKind(matches[0], kind)) throw mismatch(path, matches[0], kind);
  let read = 0;
  for (const value of path.isLegacy ? matches.slice(0, 1) : matches) {
    selection.countText(read);
    read = 0;
    if (kind === null || hasKind(value, kind)) read = reply(document, value);
    else out.nil();
  }
}

export function jsonType(c: CommandContext): void {
  const { out } = c;
  const path = pathIn(c, 2, 3);
  const document = documentIn(c, 1);
  const matches = document === null ? [] : select(document, path.steps);
  if (out.resp3) out.array(1);
  if (document === null || (path.isLegacy && matches.length === 0)) out.nil();
  else if (!path.isLegacy) out.array(matches.length);
  for (const { text } of path.isLegacy ? matches.slice(0, 1) : matches) out.bulk(kindOf(text));
}

/** Returns the handler of `JSON.STRLEN`, which counts bytes, of `JSON.ARRLEN` or of `JSON.OBJLEN`. */
export function lengthCommand(kind: Kind): Handler {
  return (c) =>
    replyAbout(c, documentIn(c, 1), pathIn(c, 2, 3), kind, (document, value) => {
      const length = kind === 'string' ? unquote(value.text).length : document.lengthOf(value);
      c.out.int(length);
      return kind === 'object' ? length : 0;
    });
}

export function jsonObjKeys(c: CommandContext): void {
  const { out } = c;
  replyAbout(c, documentIn(c, 1), pathIn(c, 2, 3), 'object', (document, object) => {
    const start = out.pos;
    const members = document.list(object);
    out.array(members.length);
    for (const { name } of members) out.bulk(unquote(name));
    return out.pos - start;
  });
}

export function jsonArrIndex(c: CommandContext): void {
  const { argv } = c;
  const path = pathIn(c, 2, 6);
  const wanted = canonical(argv.str(3));
  const [start, stop] = [4, 5].map((i) => (i < argv.argc ? integer(argv, i) : 0));
  const found = documentIn(c, 1);
  if (found === null) throw NO_KEY;
  replyAbout(c, found, path, 'array', (document, array) => {
    const elements = document.elements(array);
    const { length } = elements;
    const to = stop <= 0 ? length + stop : Math.min(stop, length);
    let i = Math.max(0, start < 0 ? length + start : Math.min(start, length - 1));
    let read = 0;
    for (; i < to; i++) {
      const element = elements.at(i);
      const text = element.text[0] === wanted[0] ? document.print(element) : element.text;
      read += text.length + 1;
      if (isEqual(text, wanted)) break;
    }
    c.out.int(i < to ? i : -1);
    return read;
  });
}

/** Replies with a JSON number. RESP's integers are signed, so a larger one is sent as a double with all its digits. */
export function replyNumber(out: ReplyWriter, text: string): void {
  if (isFloat(text)) out.double(formatDouble(Number(text)));
  else if (BigInt(text) > INT64_MAX) out.double(text);
  else out.bigint(BigInt(text));
}

function replyAsResp(out: ReplyWriter, document: Document, value: Value): void {
  const { text } = value;
  const kind = kindOf(text);
  if (kind === 'null') out.nil();
  else if (kind === 'boolean') out.simple(text);
  else if (kind === 'string') out.bulk(unquote(text));
  else if (!isContainer(text)) replyNumber(out, text);
  else {
    const members = document.list(value);
    out.array(1 + members.length * (kind === 'object' ? 2 : 1));
    out.simple(text[0]);
    for (const member of members) {
      if (kind === 'object') out.bulk(unquote(member.name));
      replyAsResp(out, document, member);
    }
  }
}

export function jsonResp(c: CommandContext): void {
  const { out } = c;
  replyAbout(c, documentIn(c, 1), pathIn(c, 2, 3), null, (document, value) => {
    const start = out.pos;
    replyAsResp(out, document, value);
    return out.pos - start;
  });
}

/** Replies with the bytes of all stored items for the root, and with the length of the text for any other value. */
export function jsonDebugMemory(c: CommandContext): void {
  const path = pathIn(c, 3, 4);
  const found = documentIn(c, 2);
  if (found === null && path.isLegacy) c.out.int(0);
  else if (found === null) c.out.array(0);
  else
    replyAbout(c, found, path, null, (document, value) => {
      const bytes = value.parent === null ? document.bytes : document.print(value).length;
      c.out.int(bytes);
      return bytes;
    });
}
