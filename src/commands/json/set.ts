/** Implements the JSON commands that write or remove values of any kind. */

import { ReplyError, SYNTAX_ERROR, wrongArity } from '../../base/errors.ts';
import { DOCUMENT, eventClassOf } from '../../crdt/core/kinds.ts';
import type { Value } from '../../crdt/documents/value.ts';
import { isNumber } from '../../json/numbers.ts';
import { isStatic, type Path } from '../../json/path.ts';
import { isContainer, isObject } from '../../json/text.ts';
import type { CommandContext } from '../core/command.ts';
import { Editor } from './editor.ts';
import { type Input, inputOf, inputsIn } from './input.ts';
import { NO_KEY, outermost, pathIn, select } from './matches.ts';
import { NO_FPHA, refuseFormat } from './unsupported.ts';

export const NOT_AT_ROOT = new ReplyError('ERR new objects must be created at the root');
const NOT_STATIC = new ReplyError('ERR wrong static path');
const NO_ELEMENT = new ReplyError('ERR array index out of range');
/** From this many items on, replacing the whole key is cheaper than replacing its items. */
const MANY_ITEMS = 64;
const ZERO = inputOf('0');

/**
 * Returns where a path without matches would add a member, or null if it leads to no object. Only a name can be added,
 * so a path that ends in an index is an error, whatever its parent is.
 */
export function placeToAdd({ document }: Editor, { steps }: Path): { object: Value; name: string } | null {
  if (!steps.every(isStatic)) throw NOT_STATIC;
  const [last] = steps.at(-1)!.selectors;
  if (last.is !== 'name') throw NO_ELEMENT;
  const [parent] = select(document, steps.slice(0, -1));
  return parent !== undefined && isObject(parent.text) ? { object: parent, name: last.name } : null;
}

/**
 * Writes a value at a path. Returns true if anything was written.
 * @param i the position of the key
 * @param only the condition: 'nx', 'xx', or '' for none
 */
function set(c: CommandContext, i: number, path: Path, input: Input, only: string, event: string): boolean {
  let editor = new Editor(c, i);
  editor.makesWeak = only === 'nx';
  if (path.steps.length === 0) {
    if (only === (editor.exists ? 'nx' : 'xx')) return false;
    const isLarge = editor.exists && editor.itemCount + input.parts.length >= MANY_ITEMS;
    if (isLarge && c.keys.peek(c.db, c.argv.str(i), c.slot(i))!.deadline === 0) editor = new Editor(c, i, true);
    editor.setRoot(input);
  } else if (!editor.exists) {
    if (only === 'xx') return false;
    throw NOT_AT_ROOT;
  } else {
    const matches = outermost(select(editor.document, path.steps));
    if (only === (matches.length > 0 ? 'nx' : 'xx')) return false;
    editor.forEach(matches, (value) => editor.replace(value, input), input.bytes);
    if (matches.length === 0) {
      const place = placeToAdd(editor, path);
      if (place === null) return false;
      editor.add(place.object, place.name, input);
    }
  }
  editor.done(event);
  return true;
}

export function jsonSet(c: CommandContext): void {
  const { argv } = c;
  let only = '';
  for (let i = 4; i < argv.argc; i++) {
    if (argv.is(i, 'FPHA')) throw NO_FPHA;
    refuseFormat(argv, i);
    if (only !== '' || !(argv.is(i, 'NX') || argv.is(i, 'XX'))) throw SYNTAX_ERROR;
    only = argv.lower(i);
  }
  if (set(c, 1, pathIn(c, 2), inputsIn(c, 3, 4)[0], only, 'json.set')) c.out.ok();
  else c.out.nil();
}

/**
 * Returns, for each write of JSON.MSET, whether it may only replace values. Redis resolves all paths before it writes.
 * So a path is no error there if it has matched at first, and only an earlier write of the command has removed its
 * matches.
 */
function onlyReplacing(c: CommandContext, paths: readonly Path[]): boolean[] {
  const written = new Set<string>();
  return paths.map(({ steps }, k) => {
    const key = c.argv.str(1 + 3 * k);
    const isRepeated = written.has(key);
    written.add(key);
    if (!isRepeated || steps.length === 0 || (steps.every(isStatic) && steps.at(-1)!.selectors[0].is === 'name'))
      return false;
    const editor = new Editor(c, 1 + 3 * k);
    return editor.exists && select(editor.document, steps).length > 0;
  });
}

export function jsonMset(c: CommandContext): void {
  const { argv, keys, db } = c;
  if (argv.argc % 3 !== 1) throw wrongArity('json.mset');
  // All keys are looked up first, because no lookup may throw MISS once a key has been written.
  for (let i = 1; i < argv.argc; i += 3) keys.peekForWrite(db, argv.str(i), c.slot(i));
  const inputs = inputsIn(c, 3, argv.argc, 3);
  const paths = inputs.map((_, k) => pathIn(c, 2 + 3 * k));
  const replacing = onlyReplacing(c, paths);
  let isComplete = true;
  // A later path may lead into a value that this command writes, so the paths cannot all be checked first. The writes
  // are undone if one fails.
  keys.undo.allOrNothing(() => {
    for (const [k, input] of inputs.entries())
      if (!set(c, 1 + 3 * k, paths[k], input, replacing[k] ? 'xx' : '', 'json.mset')) isComplete = false;
  });
  if (isComplete) c.out.ok();
  else c.out.nil();
}

// ---------------------------------------------------------------------- removals

export function jsonDel(c: CommandContext): void {
  const { argv, keys, db } = c;
  const { steps } = pathIn(c, 2, 3);
  const editor = new Editor(c, 1);
  const matches = editor.exists ? outermost(select(editor.document, steps)) : [];
  if (steps.length > 0) {
    const byParent = Map.groupBy(matches, (value) => value.parent!.prefix);
    for (const members of byParent.values()) editor.remove(members);
    editor.done('json.del');
  } else if (editor.exists) {
    keys.writer.remove(db, keys.peekForWrite(db, argv.str(1), c.slot(1))!);
    keys.listener.notify?.(db, 'json.del', argv.str(1), eventClassOf(DOCUMENT));
  } else keys.writer.removeHidden(db, keys.objectOf(db, argv.str(1), c.slot(1)));
  c.out.int(matches.length);
}

export function jsonClear(c: CommandContext): void {
  const { steps } = pathIn(c, 2, 3);
  const editor = new Editor(c, 1);
  if (!editor.exists) throw NO_KEY;
  const { document } = editor;
  const cleared = outermost(select(document, steps)).filter((value) =>
    isContainer(value.text) ? document.lengthOf(value) > 0 : isNumber(value.text) && Number(value.text) !== 0,
  );
  editor.forEach(cleared, (value) => (isNumber(value.text) ? editor.replace(value, ZERO) : editor.clear(value)));
  editor.done('json.clear');
  c.out.int(cleared.length);
}
