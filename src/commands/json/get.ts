/**
 * Implements `JSON.GET` and `JSON.MGET`, which return the text of the values that paths match. A long text is built in
 * time slices, so that other clients are served in between.
 */
import { longReply, SYNTAX_ERROR } from '../../base/errors.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { Document, type Printer } from '../../crdt/documents/document.ts';
import { type Indentation, indenter } from '../../json/indent.ts';
import type { Path } from '../../json/path.ts';
import { Selection } from '../../json/select.ts';
import { quote } from '../../json/text.ts';
import { readIfOfType, waiterOf } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';
import { replyParts } from '../core/long-replies.ts';
import { checkRepeats } from '../core/size-limits.ts';
import { LEGACY_ROOT, noSuchPath, pathIn, select } from './matches.ts';
import { refuseFormat, refuseProjection } from './unsupported.ts';

/** Pieces of text are joined whenever this many have been collected. */
const JOINED_PIECES = 128;
/** Writing a piece takes about as long as copying this much text. */
const PIECE_BYTES = 16;

/** Collects the text of a reply, up to a limit. */
class Output implements Printer {
  cost = 0;
  bytes = 0;
  readonly write: (piece: string) => void;
  private pieces: string[] = [];
  private readonly joined: Buffer[] = [];

  constructor(limit: number, indentation: Indentation | null) {
    const add = (piece: string) => {
      this.bytes += piece.length;
      this.cost += PIECE_BYTES;
      if (this.bytes > limit) throw longReply(limit);
      if (piece !== '' && this.pieces.push(piece) === JOINED_PIECES) this.join();
    };
    this.write = indentation === null ? add : indenter(indentation, add);
  }

  private join(): void {
    this.joined.push(Buffer.from(this.pieces.join(''), 'latin1'));
    this.pieces = [];
  }

  text(): string {
    return this.joined.reduce((text, part) => text + part.latin1Slice(), '') + this.pieces.join('');
  }

  /** Returns the collected text as a RESP bulk string. */
  reply(): Buffer[] {
    this.join();
    return [Buffer.from(`$${this.bytes}\r\n`), ...this.joined, Buffer.from('\r\n')];
  }
}

/**
 * Prints the matches of the paths. Several paths give an object with a member for each path. Each path gives an array
 * of its matches, unless all paths are legacy paths, which give their first match.
 */
function* print(document: Document, paths: readonly Path[], output: Output): Work<Output> {
  const selection = new Selection(document);
  const isLegacy = paths.every((path) => path.isLegacy);
  const printed = paths.length > 1 ? new Set<string>() : null;
  for (const path of paths) {
    if (printed?.has(path.text)) continue;
    if (printed !== null) output.write(`${printed.add(path.text).size === 1 ? '{' : ','}${quote(path.text)}:`);
    const matches = yield* selection.select(path.steps);
    if (matches.length === 0) refuseProjection(path);
    if (isLegacy && matches.length === 0) throw noSuchPath(path);
    if (!isLegacy) output.write('[');
    for (let i = 0; i < (isLegacy ? 1 : matches.length); i++) {
      if (i > 0) output.write(',');
      yield* document.printTo(output, matches[i]);
    }
    if (!isLegacy) output.write(']');
  }
  if (printed !== null) output.write('}');
  return output;
}

function readOptions(c: CommandContext): { paths: Path[]; indentation: Indentation | null } {
  const { argv } = c;
  const paths: Path[] = [];
  let indentation: Indentation | null = null;
  for (let i = 2; i < argv.argc; i++) {
    refuseFormat(argv, i);
    const word = argv.lower(i);
    if (word === 'indent' || word === 'newline' || word === 'space') {
      if (++i === argv.argc) throw SYNTAX_ERROR;
      (indentation ??= { indent: '', newline: '', space: '' })[word] = argv.str(i);
    } else if (word !== 'noescape') paths.push(pathIn(c, i));
  }
  return { paths: paths.length === 0 ? [LEGACY_ROOT] : paths, indentation };
}

export function jsonGet(c: CommandContext): void {
  const { paths, indentation } = readOptions(c);
  const { limit } = c.out;
  const items = c.read(1, DOCUMENT);
  if (items === null) {
    c.out.nil();
    return;
  }
  const work = print(new Document(items), paths, new Output(limit, indentation));
  const first = work.next();
  if (first.done || waiterOf(c) === null) {
    c.out.bulk((first.done ? first.value : atOnce(work)).text());
    return;
  }
  const make = function* () {
    return (yield* print(new Document(items.snapshot()), paths, new Output(limit, indentation))).reply();
  };
  replyParts(c, 1, items, make, Number.POSITIVE_INFINITY);
}

export function jsonMget(c: CommandContext): void {
  const { argv, out } = c;
  const last = argv.argc - 1;
  const path = pathIn(c, last);
  checkRepeats(c, 1, last);
  out.array(last - 1);
  for (let i = 1; i < last; i++) {
    const items = readIfOfType(c, i, DOCUMENT);
    const document = items && new Document(items);
    if (document === null) out.nil();
    else if (path.isLegacy && select(document, path.steps).length === 0) {
      refuseProjection(path);
      out.nil();
    } else out.bulk(atOnce(print(document, [path], new Output(out.limit, null))).text());
  }
}
