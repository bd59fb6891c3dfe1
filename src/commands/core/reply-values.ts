/** Writes a reply that is given as a tree of plain values, so that a handler shows the shape of its reply. */

import type { ReplyWriter } from '../../resp/reply.ts';
import type { CommandContext } from './command.ts';

/** A part of a reply. A function writes what plain values can't express, or what is too large to be held at once. */
export type Reply =
  null | string | number | ((out: ReplyWriter) => void) | readonly Reply[] | { readonly [name: string]: Reply };

/** Writes a value to a reply. Whole numbers become integers, and objects become maps in the order of their fields. */
export function replyValue(out: ReplyWriter, v: Reply): void {
  if (v === null) out.nil();
  else if (typeof v === 'number' && Number.isInteger(v)) out.int(v);
  else if (typeof v === 'string' || typeof v === 'number') out.bulk(String(v));
  else if (typeof v === 'function') v(out);
  else if (Array.isArray(v)) {
    out.array(v.length);
    for (const element of v) replyValue(out, element);
  } else pairs(Object.entries(v).flat())(out);
}

/** Returns a map of names and values, which follow one another in `list`. */
export const pairs = (list: readonly Reply[]) => (out: ReplyWriter) => {
  out.map(list.length / 2);
  for (const reply of list) replyValue(out, reply);
};

export const setOf = (elements: readonly Reply[]) => (out: ReplyWriter) => {
  out.set(elements.length);
  for (const element of elements) replyValue(out, element);
};

/** Returns a set of simple strings, which is how Redis gives flags. */
export const wordSet = (words: readonly string[]) => setOf(words.map((word) => (out) => out.simple(word)));

/** Returns an array whose elements are made only while they are written, so that they do not all exist at once. */
export const arrayOf =
  <T>(items: readonly T[], replyOf: (item: T) => Reply) =>
  (out: ReplyWriter) => {
    out.array(items.length);
    for (const item of items) replyValue(out, replyOf(item));
  };

/** Replies OK when `work` has ended. If the work fails, `errorOf` turns its error into the one that the client gets. */
export function deferOk(c: CommandContext, work: Promise<unknown>, errorOf = (error: unknown) => error): void {
  const failed = (error: unknown) => Promise.reject(errorOf(error));
  c.defer(work.then(() => (out: ReplyWriter) => out.ok(), failed));
}
