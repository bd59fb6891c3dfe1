/** The request and response by which one node searches another node's share of an index. */
import { type ByteReader, type ByteWriter, readList, writeList } from '../../base/bytes.ts';
import { errorFromText } from '../../base/error-codes.ts';
import { ReplyError } from '../../base/errors.ts';
import { sumOf } from '../../base/lists.ts';
import { bytesOf, isList, Matches, NIL, type Scalar, type Value } from '../../search/core/values.ts';
import { HIT_BYTES, type Hit } from '../../search/query/hits.ts';
import type { Found } from '../../search/query/local-search.ts';
import type { Counts } from '../../search/query/scoring.ts';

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
  /** The command: `FT.SEARCH`, `FT.AGGREGATE` or `FT.TAGVALS`. */
  readonly task: 'search' | 'aggregate' | 'tags';
  /** The arguments of the command after the index's name. */
  readonly args: readonly string[];
  /** Restricts the search to the keys that a user may use; null for no restriction. */
  readonly access: Access | null;
  /** If set, only keys that sort after this key are searched. */
  readonly after?: string;
  /** True to count the keys that could not be indexed, instead of failing on a key that is too large. */
  readonly countsFailures?: boolean;
  /** True to add the keys that are too large to the hits. It needs `countsFailures`. */
  readonly listsTooLarge?: boolean;
  /** True to answer only with the statistics that the query's scores need. */
  readonly countsTerms?: boolean;
  /** The sum of those statistics, for the scores. Without it, each node uses its own. */
  readonly counts?: Counts;
}

/** A question as a command asks it. */
export type Asked = Omit<Question, 'task'>;

export interface Answer extends Found {
  failures: number;
  /** What is not a hit: the state of an aggregation's first stage, tags, statistics, or a key that has failed. */
  parts: Value[];
}

export const NO_ANSWER: Readonly<Answer> = { total: 0, failures: 0, hits: [], parts: [] };

/** An estimate of what one argument takes on the heap beside its text, once it has been parsed, in bytes. */
const ARGUMENT_BYTES = 128;

export const lengthOf = (args: readonly string[]) => args.reduce((sum, arg) => sum + arg.length, 0);

/** Estimates what a question takes on the heap, in bytes. The parsers count queries, expressions and paths. */
export const bytesOfQuestion = ({ id, args, access }: Asked) =>
  id.length + (access?.user.length ?? 0) + args.length * ARGUMENT_BYTES + lengthOf(args);

/** Estimates what the hits of another node take on the heap, in bytes. */
export const bytesOfHits = (hits: readonly Hit[]) =>
  sumOf(hits, ({ key, sortKey, content }) => HIT_BYTES + bytesOf(key) + bytesOf(sortKey) + bytesOf(content));

type Outcome = Answer | ReplyError;

const [ANSWERED, FAILED] = [0, 1];
const [MISSING, NUMBER, TEXT, LIST, NULL, MATCHES] = [0, 1, 2, 3, 4, 5];

function formOf(value: Value): number {
  if (typeof value === 'number') return NUMBER;
  if (typeof value === 'string') return TEXT;
  return value === null ? MISSING : value === NIL ? NULL : isList(value) ? LIST : MATCHES;
}

function writeValue(w: ByteWriter, value: Value): void {
  w.u8(formOf(value));
  if (typeof value === 'number') w.f64(value);
  else if (typeof value === 'string') w.str(value);
  else if (value instanceof Matches) {
    writeValue(w, value.first);
    w.str(value.text);
  } else if (isList(value)) writeList(w, value, (element) => writeValue(w, element));
}

function readValue(r: ByteReader): Value {
  const form = r.u8();
  if (form === MATCHES) return new Matches(readValue(r) as Scalar, r.str());
  if (form !== LIST) return form === MISSING ? null : form === NULL ? NIL : form === NUMBER ? r.f64() : r.str();
  return readList(r, readValue);
}

const writeTexts = (w: ByteWriter, texts: readonly string[]) => writeList(w, texts, (text) => w.str(text));
const readTexts = (r: ByteReader) => readList(r, () => r.str());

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
    writeValue(w, outcome.parts);
    for (const { key, distance, score, sortKey, content } of outcome.hits) {
      w.str(key);
      w.f64(distance);
      w.f64(score);
      writeValue(w, sortKey);
      writeTexts(w, content as string[]);
    }
  }
}

export function readOutcome(r: ByteReader): Outcome {
  if (r.u8() === FAILED) return errorFromText(r.str());
  const [total, failures] = [r.varint(), r.varint()];
  const parts = readValue(r) as Value[];
  const hits: Hit[] = [];
  while (!r.done) {
    const [key, distance, score] = [r.str(), r.f64(), r.f64()];
    hits.push({ key, distance, score, sortKey: readValue(r) as Hit['sortKey'], content: readTexts(r) });
  }
  return { total, failures, hits, parts };
}
