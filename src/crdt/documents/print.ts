/** The text of a document, for those who know nothing of its items. */
import type { Work } from '../../base/time-slices.ts';
import type { Path } from '../../json/path.ts';
import { Selection } from '../../json/select.ts';
import type { Items } from '../core/items.ts';
import { Document } from './document.ts';

export function documentText(items: Items): string {
  const document = new Document(items);
  return document.print(document.root);
}

/** The same in pieces, as it is when the work begins. */
export function* printDocument(items: Items): Work<string[]> {
  const document = new Document(items.snapshot());
  const pieces: string[] = [];
  yield* document.printTo({ write: (piece) => pieces.push(piece), cost: 0 }, document.root);
  return pieces;
}

/** The text of each match. Throws a `ReplyError` if the path needs too much work. */
export function textsAt(items: Items, { steps }: Path): string[] {
  const document = new Document(items);
  return new Selection(document).all(steps).map((value) => document.print(value));
}
