/** Serializes a JSON document to text, for callers that do not need to know how documents are stored. */
import type { Work } from '../../base/time-slices.ts';
import type { Items } from '../core/items.ts';
import { Document } from './document.ts';

export function documentText(items: Items): string {
  const document = new Document(items);
  return document.print(document.root);
}

/** Returns a document's JSON text in pieces. Works in time slices, on a snapshot taken when the work begins. */
export function* printDocument(items: Items): Work<string[]> {
  const document = new Document(items.snapshot());
  const pieces: string[] = [];
  yield* document.printTo({ write: (piece) => pieces.push(piece), cost: 0 }, document.root);
  return pieces;
}
