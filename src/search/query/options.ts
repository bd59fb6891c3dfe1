/** Reads the options that `FT.SEARCH` and `FT.AGGREGATE` have in common, and parses a query with them. */
import type { Allowance } from '../../base/budget.ts';
import { Arguments } from '../core/arguments.ts';
import { stemmerOf } from '../core/stemmers.ts';
import { checkLanguage, type Schema } from '../index/schema.ts';
import { ANYWHERE, slopOf } from './proximity.ts';
import { type Query, QueryParser } from './query.ts';
import { QueryText } from './query-text.ts';
import { DEFAULT_SCORER, type ScorerName, scorerNamed } from './scoring.ts';

export const MAX_PARAMETERS = 4096;
const DEFAULT_DIALECT = 1;
const LAST_DIALECT = 4;
/** How long a node works on a query unless `TIMEOUT` says otherwise, and how long at most, in ms. */
export const DEFAULT_TIMEOUT_MS = 10_000;
export const MAX_TIMEOUT_MS = 60_000;

/** What a node needs to find the matches of a query. The object keeps state, so it serves only one run. */
export interface Search extends Query {
  /** The keys of `INKEYS`, or null for all keys. */
  readonly keys: readonly string[] | null;
  /** The scoring function, or null if the command has no use for scores. */
  readonly scorer: ScorerName | null;
  readonly dialect: number;
  readonly timeoutMs: number;
}

/**
 * Adds a node's defaults to the arguments of a query, so that every node that gets the arguments uses the same values.
 * The defaults stand directly behind the query, where the client's own options override them.
 */
export function withDefaults([query, ...options]: readonly string[], dialect: number, timeoutMs: number): string[] {
  return [
    query,
    ...(dialect === DEFAULT_DIALECT ? [] : ['DIALECT', String(dialect)]),
    ...(timeoutMs === DEFAULT_TIMEOUT_MS ? [] : ['TIMEOUT', String(Math.min(timeoutMs, MAX_TIMEOUT_MS))]),
    ...options,
  ];
}

export class QueryOptions {
  readonly parameters = new Map<string, string>();
  dialect = DEFAULT_DIALECT;
  timeoutMs = DEFAULT_TIMEOUT_MS;
  scorer: ScorerName = DEFAULT_SCORER;
  private isVerbatim = false;
  private language: string | null = null;
  private readonly proximity = { ...ANYWHERE };

  /** Reads the arguments of an option. Returns false if the option is not a common one. */
  read(option: string, args: Arguments): boolean {
    if (option === 'PARAMS') {
      const pairs = new Arguments(args.counted(option, 2 * MAX_PARAMETERS));
      while (!pairs.isDone) this.parameters.set(pairs.next(option), pairs.next(option));
    } else if (option === 'TIMEOUT')
      this.timeoutMs = Math.min(args.integer(option, 0, Number.MAX_SAFE_INTEGER) || Infinity, MAX_TIMEOUT_MS);
    else if (option === 'DIALECT') this.dialect = args.integer(option, 1, LAST_DIALECT);
    else if (option === 'LANGUAGE') this.language = checkLanguage(args.keyword(option).toLowerCase());
    else if (option === 'SCORER') this.scorer = scorerNamed(args.keyword(option));
    else if (option === 'VERBATIM') this.isVerbatim = true;
    else if (option === 'SLOP') this.proximity.slop = slopOf(args.number(option));
    else if (option === 'INORDER') this.proximity.isInOrder = true;
    // Counts are always exact.
    else return option === 'WITHCOUNT' || option === 'WITHOUTCOUNT';
    return true;
  }

  parse(text: string, schema: Schema, allowance: Allowance): Query {
    const ofLanguage = this.language === null ? schema.stemmer : stemmerOf(this.language);
    const stemmer = this.isVerbatim ? null : ofLanguage;
    const queryText = new QueryText(text, this.dialect, this.parameters, allowance);
    return new QueryParser(queryText, schema, stemmer, this.proximity).query();
  }
}
