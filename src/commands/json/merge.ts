/**
 * Implements `JSON.MERGE`, which applies a merge patch (RFC 7396) to each match of a path.
 *
 * If matches lie inside one another, the result is that of patching the inner match first. The editor can write each
 * place only once, so a value that several patches reach gets all of them in one step.
 */
import type { Value } from '../../crdt/documents/value.ts';
import { canonical } from '../../json/scanner.ts';
import { isObject, membersOf } from '../../json/text.ts';
import type { CommandContext } from '../core/command.ts';
import { Editor } from './editor.ts';
import { type Input, inputOf } from './input.ts';
import { distinct, outermost, pathIn, select } from './matches.ts';
import { NOT_AT_ROOT, placeToAdd } from './set.ts';

const EMPTY_OBJECT = inputOf('{}');

/** Returns, for each member name, the patches that a series of objects has for that member, in their order. */
function byMember(patches: readonly string[]): Map<string, string[]> {
  const members = new Map<string, string[]>();
  for (const patch of patches)
    for (const [name, value] of membersOf(patch)) if (!members.get(name)?.push(value)) members.set(name, [value]);
  return members;
}

const deletes = (patches: readonly string[]) => patches.at(-1) === 'null';

/** Returns the value that a series of patches makes when nothing of the old value remains. */
function resultOf(patches: readonly string[]): string {
  const last = patches.at(-1)!;
  if (!isObject(last)) return last;
  const objects = patches.slice(patches.findLastIndex((patch) => !isObject(patch)) + 1);
  if (objects.length === 1 && !last.includes(':null')) return last;
  const kept = [...byMember(objects)].filter(([, values]) => !deletes(values));
  return `{${kept.map(([name, values]) => `${name}:${resultOf(values)}`).join()}}`;
}

/**
 * Writes a value where none existed. In a cluster an object is written member by member, so that two concurrent merges
 * both take effect.
 */
function create(c: CommandContext, editor: Editor, text: string, write: (input: Input) => Value): void {
  if (c.keys.isSoleMember || !isObject(text)) {
    write(inputOf(text));
    return;
  }
  const object = write(EMPTY_OBJECT);
  for (const [name, value] of membersOf(text)) create(c, editor, value, (input) => editor.add(object, name, input));
}

/** @param matches the distinct matches, each of which comes before the matches inside it */
function mergeIntoEach(c: CommandContext, editor: Editor, matches: readonly Value[], patch: string): void {
  /** The fields of the matches that no patch has reached yet. */
  const pending = new Set(matches.map(({ field }) => field));

  function merge(target: Value, patches: readonly string[]): void {
    if (!isObject(target.text) || !patches.every(isObject)) {
      editor.replace(target, inputOf(resultOf(patches)));
      return;
    }
    const removed: Value[] = [];
    for (const [name, values] of byMember(patches)) {
      const member = editor.document.member(target, name);
      if (member !== null && pending.delete(member.field)) values.unshift(patch);
      if (deletes(values)) {
        if (member !== null) removed.push(member);
      } else if (member !== null) merge(member, values);
      else create(c, editor, resultOf(values), (input) => editor.add(target, name, input));
    }
    editor.remove(removed);
  }

  const mergeIfPending = (match: Value) => {
    if (pending.delete(match.field) && !editor.isGone(match)) merge(match, [patch]);
  };
  editor.forEach(matches, mergeIfPending, patch.length);
}

export function jsonMerge(c: CommandContext): void {
  const path = pathIn(c, 2);
  const editor = new Editor(c, 1);
  editor.makesWeak = true;
  const patch = canonical(c.argv.str(3));
  const found = editor.exists ? select(editor.document, path.steps) : [];
  // A patch that is not an object replaces its match, together with the matches inside it.
  const matches = isObject(patch) ? distinct(found) : outermost(found);
  if (matches.length > 0) mergeIntoEach(c, editor, matches, patch);
  else if (path.steps.length === 0) create(c, editor, patch, (input) => editor.setRoot(input));
  else if (!editor.exists) throw NOT_AT_ROOT;
  else {
    const place = placeToAdd(editor, path);
    if (place === null) {
      c.out.nil();
      return;
    }
    create(c, editor, patch, (input) => editor.add(place.object, place.name, input));
  }
  editor.done('json.merge');
  c.out.ok();
}
