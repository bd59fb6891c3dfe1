/** Implements the JSON commands that add or remove array elements. */
import type { Value } from '../../crdt/documents/value.ts';
import { integer } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';
import { checkReply } from '../core/size-limits.ts';
import { inputsIn } from './input.ts';
import { changeAndReply, LEGACY_ROOT, OUT_OF_BOUNDS, pathIn } from './matches.ts';
import { refuseFormat } from './unsupported.ts';

/**
 * Inserts the arguments from `first` on into each matched array.
 * @param index the index at which they are inserted, or null to append them
 */
function insert(c: CommandContext, first: number, index: number | null): void {
  const path = first === 2 ? LEGACY_ROOT : pathIn(c, 2);
  const inputs = inputsIn(c, first, c.argv.argc);
  changeAndReply(c, path, 'array', (editor, array) => {
    const { length, at } = editor.document.elements(array);
    const i = index === null ? length : index < 0 ? length + index : index;
    if (i < 0 || i > length) throw OUT_OF_BOUNDS;
    editor.insert(array, i > 0 ? at(i - 1) : null, i < length ? at(i) : null, inputs);
    return length + inputs.length;
  });
}

export function jsonArrAppend(c: CommandContext): void {
  insert(c, c.argv.argc === 3 ? 2 : 3, null);
}

export function jsonArrInsert(c: CommandContext): void {
  insert(c, 4, integer(c.argv, 3));
}

export function jsonArrPop(c: CommandContext): void {
  for (let i = 2; i < c.argv.argc; i++) refuseFormat(c.argv, i);
  const path = pathIn(c, 2, 4);
  const index = c.argv.argc > 3 ? integer(c.argv, 3) : -1;
  let bytes = 0;
  changeAndReply(c, path, 'array', (editor, array) => {
    const { length, at } = editor.document.elements(array);
    if (length === 0) return null;
    const element = at(index < 0 ? Math.max(0, length + index) : Math.min(index, length - 1));
    const text = editor.document.print(element);
    checkReply(c, (bytes += text.length));
    editor.remove([element]);
    return text;
  });
}

export function jsonArrTrim(c: CommandContext): void {
  const path = pathIn(c, 2);
  const ends = [integer(c.argv, 3), integer(c.argv, 4)];
  changeAndReply(c, path, 'array', (editor, array) => {
    const { length, at } = editor.document.elements(array);
    const [start, stop] = ends.map((i) => (i < 0 ? Math.max(0, length + i) : i));
    const from = Math.min(start, length);
    const to = Math.max(from, Math.min(stop + 1, length));
    const removed: Value[] = [];
    for (let i = 0; i < from; i++) removed.push(at(i));
    for (let i = to; i < length; i++) removed.push(at(i));
    editor.remove(removed);
    return to - from;
  });
}
