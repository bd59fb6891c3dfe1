/** Builds the replies of `FT.SEARCH`, `FT.AGGREGATE` and `FT.CURSOR`, in RESP2 and RESP3. */

import { formatDouble } from '../../base/double.ts';
import { longReply } from '../../base/errors.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { bytesOf, formatComputed, isList, Matches, NIL, type Row, type Value } from '../../search/core/values.ts';
import type { Table } from '../../services/search/cursors.ts';
import type { Result } from '../../services/search/searches.ts';
import { arrayOf, pairs, type Reply, replyValue } from '../core/reply-values.ts';

export const double = (n: number) => (out: ReplyWriter) => out.double(formatDouble(n));

const resp3Results = (total: number, results: Reply): Reply => ({
  attributes: [],
  format: 'STRING',
  results,
  total_results: total,
  warning: [],
});

export function replyHits(out: ReplyWriter, { total, hits, request: { hasContent, hasScores } }: Result): void {
  if (out.resp3) {
    const results = arrayOf(hits, ({ key, score, content }) => ({
      id: key,
      ...(hasScores && { score: double(score) }),
      ...(hasContent && { extra_attributes: pairs(content as string[]) }),
      values: [],
    }));
    replyValue(out, resp3Results(total, results));
    return;
  }
  out.array(1 + hits.length * (1 + Number(hasScores) + Number(hasContent)));
  out.int(total);
  for (const { key, score, content } of hits) {
    out.bulk(key);
    if (hasScores) replyValue(out, double(score));
    if (hasContent) replyValue(out, content as string[]);
  }
}

function printed(value: Value, isLoaded: boolean): Reply {
  if (typeof value === 'number') return isLoaded ? formatDouble(value) : formatComputed(value);
  if (isList(value)) return value.map((element) => printed(element, isLoaded));
  return value instanceof Matches ? value.text : value === NIL ? null : value;
}

/** Returns the names and values that a reply shows of a row. As in Redis, `LOAD *` adds its own last. */
function propertiesOf(row: Row, { shown, wholeKeySlot }: Table['columns']): Reply[] {
  const list: Reply[] = [];
  for (const { name, slot, isLoaded, showsNull } of shown.values())
    if (row[slot] !== null || showsNull) list.push(name, printed(row[slot], isLoaded));
  const whole = wholeKeySlot === null ? [] : (row[wholeKeySlot] as string[]);
  for (let i = 0; i < whole.length; i += 2) if (!shown.has(whole[i])) list.push(whole[i], whole[i + 1]);
  return list;
}

/** Returns the reply with some rows of an aggregation. Throws if it would be longer than `maxBytes`. */
export function rowsReply({ total, columns }: Table, rows: readonly Row[], maxBytes: number): Reply {
  const nameBytes = [...columns.shown.keys()].reduce((sum, name) => sum + name.length, 0);
  if (rows.reduce((sum, row) => sum + nameBytes + bytesOf(row), 0) > maxBytes) throw longReply(maxBytes);
  return (out) => {
    if (out.resp3) {
      const results = arrayOf(rows, (row) => ({ extra_attributes: pairs(propertiesOf(row, columns)), values: [] }));
      replyValue(out, resp3Results(total, results));
      return;
    }
    out.array(1 + rows.length);
    out.int(total);
    for (const row of rows) replyValue(out, propertiesOf(row, columns));
  };
}
