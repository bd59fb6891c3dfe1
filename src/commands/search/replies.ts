/** The replies of `FT.SEARCH` and `FT.INFO`. */
import { formatDouble } from '../../base/double.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { Indexer } from '../../search/index/indexer.ts';
import type { Field } from '../../search/index/schema.ts';
import type { Result } from '../../services/search/searches.ts';

const MB = 1024 * 1024;

type Value = string | number | ((out: ReplyWriter) => void) | readonly Value[] | { readonly [name: string]: Value };

function write(out: ReplyWriter, value: Value): void {
  if (typeof value === 'string') out.bulk(value);
  else if (typeof value === 'number') out.int(value);
  else if (typeof value === 'function') value(out);
  else if (Array.isArray(value)) {
    out.array(value.length);
    for (const element of value) write(out, element);
  } else pairs(Object.entries(value).flat())(out);
}

const double = (n: number) => (out: ReplyWriter) => out.double(formatDouble(n));

/** A map of names and values in turn. */
const pairs = (list: readonly Value[]) => (out: ReplyWriter) => {
  out.map(list.length / 2);
  for (const value of list) write(out, value);
};

export function replyHits(out: ReplyWriter, { total, hits, request: { hasContent } }: Result): void {
  if (!out.resp3) {
    write(out, [total, ...hits.flatMap(({ key, content }) => (hasContent ? [key, content!] : key))]);
    return;
  }
  const results = hits.map(({ key, content }) => ({
    id: key,
    ...(hasContent && { extra_attributes: pairs(content!) }),
    values: [],
  }));
  write(out, { attributes: [], format: 'STRING', results, total_results: total, warning: [] });
}

function attributeOf({ identifier, name, type, weight, separator, space, flags }: Field, isResp3: boolean): Value {
  const facts: Value[] = ['identifier', identifier, 'attribute', name, 'type', type];
  if (type === 'TEXT') facts.push('WEIGHT', double(weight));
  if (type === 'TAG') facts.push('SEPARATOR', separator);
  if (space !== null) {
    facts.push('algorithm', space.algorithm, 'data_type', space.type);
    facts.push('dim', space.dimensions, 'distance_metric', space.metric);
  }
  const words = [...new Set(type === 'TEXT' ? [...flags, 'NOSTEM'] : flags)];
  return isResp3 ? pairs([...facts, 'flags', words]) : [...facts, ...words];
}

/**
 * Clients read the entries by their positions, so those that mean nothing here are there too, as 0. Documents are
 * counted in the whole cluster; sizes are those of this node.
 */
export function replyInfo(out: ReplyWriter, name: string, { schema, index }: Indexer, counted: Result): void {
  write(out, {
    index_name: name,
    index_options: schema.options,
    index_definition: {
      key_type: schema.keyType === HASH ? 'HASH' : 'JSON',
      prefixes: schema.prefixes,
      default_score: double(1),
    },
    attributes: schema.fields.map((field) => attributeOf(field, out.resp3)),
    num_docs: counted.total,
    max_doc_id: counted.total,
    num_terms: index.termCount,
    num_records: 0,
    inverted_sz_mb: double(index.heapBytes / MB),
    vector_index_sz_mb: double(index.vectorBytes / MB),
    total_inverted_index_blocks: 0,
    offset_vectors_sz_mb: double(0),
    doc_table_size_mb: double(0),
    sortable_values_size_mb: double(0),
    key_table_size_mb: double(0),
    records_per_doc_avg: double(0),
    bytes_per_record_avg: double(0),
    offsets_per_term_avg: double(0),
    offset_bits_per_record_avg: double(0),
    hash_indexing_failures: counted.failures,
    // the count has waited for that
    indexing: 0,
    percent_indexed: double(1),
    gc_stats: {},
    cursor_stats: {},
    stopwords_list: [...schema.stopWords],
    total_index_memory_sz_mb: double((index.heapBytes + index.vectorBytes) / MB),
    stemming: 'none: words match as with NOSTEM',
    ranking: 'none: without SORTBY or KNN, hits are in the order of their keys',
    vector_search: 'exact, also with HNSW',
  });
}
