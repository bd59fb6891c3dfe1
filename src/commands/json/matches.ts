/**
 * The common loop of most JSON commands: apply one operation to each match of a path, and format the reply according to
 * the path's syntax (JSONPath or legacy).
 */
import { ReplyError, wrongArity } from '../../base/errors.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { Document } from '../../crdt/documents/document.ts';
import type { Value } from '../../crdt/documents/value.ts';
import { type Path, parsePath, type Step } from '../../json/path.ts';
import { Selection } from '../../json/select.ts';
import { type Kind, kindOf } from '../../json/text.ts';
import type { CommandContext } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { Editor } from './editor.ts';

export const NO_KEY = new ReplyError("ERR could not perform this operation on a key that doesn't exist");
export const OUT_OF_BOUNDS = new ReplyError('ERR index out of bounds');
/** An error quotes at most this many bytes of a path. */
const SHOWN_PATH_BYTES = 128;

export const LEGACY_ROOT = parsePath('.');
const ROOT_PATH = parsePath('$');

export function noSuchPath({ text }: Path): ReplyError {
  const full = text === '.' ? '$' : /^[.[]/.test(text) ? `$${text}` : `$.${text}`;
  return new ReplyError(`ERR Path '${full.slice(0, SHOWN_PATH_BYTES)}' does not exist`);
}

/**
 * Parses the path in argument i. A missing path is the root, in legacy syntax.
 * @param most the most arguments that the command accepts, including its name
 */
export function pathIn({ argv }: CommandContext, i: number, most = argv.argc): Path {
  if (argv.argc > most) throw wrongArity(argv.lower(0));
  const text = i < argv.argc ? argv.str(i) : '.';
  return text === '$' ? ROOT_PATH : text === '.' ? LEGACY_ROOT : parsePath(text);
}

export function documentIn(c: CommandContext, i: number): Document | null {
  const items = c.read(i, DOCUMENT);
  return items === null ? null : new Document(items);
}

export function select(document: Document, steps: readonly Step[]): Value[] {
  return new Selection(document).all(steps);
}

/** Returns the matches without duplicates, so that a write changes a value that is matched twice only once. */
export function distinct(matches: Value[]): Value[] {
  return matches.length < 2 ? matches : [...new Map(matches.map((value) => [value.field, value])).values()];
}

/** Like `distinct`, but also leaves out the matches that lie inside other matches. */
export function outermost(matches: Value[]): Value[] {
  if (matches.length < 2) return matches;
  const fields = new Set(matches.map(({ field }) => field));
  const isInside = ({ parent }: Value): boolean => parent !== null && (fields.has(parent.field) || isInside(parent));
  return distinct(matches).filter((value) => !isInside(value));
}

export function hasKind({ text }: Value, wanted: Kind): boolean {
  const kind = kindOf(text);
  return kind === wanted || (kind === 'integer' && wanted === 'number');
}

/** Returns the error for a legacy path that has matched no value of the wanted kind. */
export function mismatch(path: Path, first: Value | undefined, wanted: Kind): ReplyError {
  // Clients look for these words in the error of `JSON.TOGGLE`.
  if (wanted === 'boolean') return new ReplyError(`${noSuchPath(path).message} or not a bool`);
  if (first === undefined) return noSuchPath(path);
  return new ReplyError(`WRONGTYPE wrong type of path value - expected ${wanted} but found ${kindOf(first.text)}`);
}

type Change<T> = (editor: Editor, value: Value) => T | null;

/**
 * Changes each match of the given kind in the document in argument 1. Returns a result for each match, which is null
 * for a match of another kind. A legacy path also changes all its matches, but returns only the last result.
 */
export function changeEach<T>(c: CommandContext, path: Path, kind: Kind, change: Change<T>): (T | null)[] {
  const editor = new Editor(c, 1);
  if (!editor.exists) throw NO_KEY;
  const matches = distinct(select(editor.document, path.steps));
  const chosen = path.isLegacy ? matches.filter((value) => hasKind(value, kind)) : matches;
  if (path.isLegacy && chosen.length === 0) throw mismatch(path, matches[0], kind);
  const results = editor.forEach(chosen, (value) => (hasKind(value, kind) ? change(editor, value) : null));
  editor.done(c.argv.lower(0));
  return path.isLegacy ? results.slice(-1) : results;
}

/** Runs `changeEach`, and replies with its results. */
export function changeAndReply(c: CommandContext, path: Path, kind: Kind, change: Change<string | number>): void {
  const results = changeEach(c, path, kind, change);
  replyValue(c.out, path.isLegacy ? results[0] : results);
}
