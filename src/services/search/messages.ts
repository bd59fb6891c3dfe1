/** The request and response by which one node searches another node's share of an index (docs/BUS.md). */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import type { Hit } from '../../search/query/hits.ts';
import type { Found } from '../../search/query/local-search.ts';

/** The keys that a user may use. */
export interface Access {
  /** The user, encoded by `User.encode`. `selectors` holds the indexes of the ACL selectors that allow the command. */
  readonly user: string;
  readonly selectors: readonly number[];
  readonly needs: number;
  /** True to search the keys that the user may not use instead. */
  readonly isInverted?: boolean;
}

export interface Question {
  readonly id: string;
  /** The arguments of `FT.SEARCH` after the index's name. */
  readonly args: readonly string[];
  /** Restricts the search to the keys that a user may use; null for no restriction. */
  readonly access: Access | null;
  /** If set, only keys that sort after this key are searched. */
  readonly after?: string;
  /** True to count the keys that could not be indexed, instead of failing on a key that is too large. */
  readonly countsFailures?: boolean;
}

export interface Answer extends Found {
  failures: number;
}

type Outcome = Answer | ReplyError;

const [ANSWERED, FAILED] = [0, 1];
const [NO_SORT_KEY, NUMBER, TEXT] = [0, 1, 2];

function writeTexts(w: ByteWriter, texts: readonly string[]): void {
  w.varint(texts.length);
  for (const text of texts) w.str(text);
}

function readTexts(r: ByteReader): string[] {
  const texts: string[] = [];
  for (let n = r.varint(); n > 0; n--) texts.push(r.str());
  return texts;
}

export function writeQuestion(w: ByteWriter, { args, ...rest }: Question): void {
  w.str(JSON.stringify(rest));
  writeTexts(w, args);
}

export const readQuestion = (r: ByteReader): Question => ({ ...JSON.parse(r.str()), args: readTexts(r) });

export function writeOutcome(w: ByteWriter, outcome: Outcome): void {
  w.u8(outcome instanceof ReplyError ? FAILED : ANSWERED);
  if (outcome instanceof ReplyError) w.str(outcome.message);
  else {
    w.varint(outcome.total);
    w.varint(outcome.failures);
    for (const { key, distance, sortKey, content } of outcome.hits) {
      w.str(key);
      w.f64(distance);
      w.u8(sortKey === null ? NO_SORT_KEY : typeof sortKey === 'number' ? NUMBER : TEXT);
      if (typeof sortKey === 'number') w.f64(sortKey);
      else if (sortKey !== null) w.str(sortKey);
      writeTexts(w, content ?? []);
    }
  }
}

export function readOutcome(r: ByteReader): Outcome {
  if (r.u8() === FAILED) return new ReplyError(r.str());
  const [total, failures] = [r.varint(), r.varint()];
  const hits: Hit[] = [];
  while (!r.done) {
    const [key, distance, form] = [r.str(), r.f64(), r.u8()];
    const sortKey = form === NO_SORT_KEY ? null : form === NUMBER ? r.f64() : r.str();
    hits.push({ key, distance, sortKey, content: readTexts(r) });
  }
  return { total, failures, hits };
}
