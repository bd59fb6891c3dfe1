/**
 * Builds the reply of `FT.INFO`. Libraries rebuild a schema from the reply and compare that with their own at each
 * start, so the reply shows an option only if `FT.CREATE` has named it, or if Redis always shows it.
 */

import { pushAll } from '../../base/lists.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { VectorSpace } from '../../search/core/distances.ts';
import { DEFAULT_LANGUAGE, hasStemmer } from '../../search/core/stemmers.ts';
import { GRAPH_DEFAULTS } from '../../search/index/graph-feed.ts';
import type { Indexer } from '../../search/index/indexer.ts';
import type { Field } from '../../search/index/schema.ts';
import { DEFAULT_SCORER } from '../../search/query/scoring.ts';
import { nameOfId } from '../../services/metadata/index-definitions.ts';
import { type Cursors, MAX_CURSORS } from '../../services/search/cursors.ts';
import type { Result } from '../../services/search/searches.ts';
import { pairs, type Reply, replyValue } from '../core/reply-values.ts';
import { double } from './replies.ts';

const MB = 1024 * 1024;
const FLAG_ORDER = 'CASESENSITIVE SORTABLE UNF NOSTEM NOINDEX WITHSUFFIXTRIE INDEXEMPTY INDEXMISSING'.split(' ');

function factsOfSpace({ algorithm, type, dimensions, metric, tuning }: VectorSpace): Reply[] {
  const facts: Reply[] = ['algorithm', algorithm, 'data_type', type, 'dim', dimensions, 'distance_metric', metric];
  if (algorithm !== 'HNSW') return facts;
  const options = new Map([...Object.entries(GRAPH_DEFAULTS), ...tuning]);
  for (const name of ['M', 'ef_construction', 'ef_runtime', 'epsilon']) {
    const value = options.get(name.toUpperCase());
    if (value !== undefined) facts.push(name, Number.isSafeInteger(value) ? value : double(value));
  }
  return facts;
}

function attributeOf({ identifier, name, type, weight, separator, space, flags }: Field, isResp3: boolean): Reply {
  const facts: Reply[] = ['identifier', identifier, 'attribute', name, 'type', type];
  if (type === 'TEXT') facts.push('WEIGHT', double(weight));
  if (type === 'TAG') facts.push('SEPARATOR', separator);
  if (space !== null) pushAll(facts, factsOfSpace(space));
  const words = [...flags].sort((a, b) => FLAG_ORDER.indexOf(a) - FLAG_ORDER.indexOf(b));
  return isResp3 ? pairs([...facts, 'flags', words]) : [...facts, ...words];
}

/** Returns how this node searches the index's vectors at present. */
function vectorSearchOf({ schema, index }: Indexer): string {
  const stores = schema.fields.flatMap((field) => (field.type === 'VECTOR' ? index.vectorsOf(field) : []));
  if (stores.some(({ graph, hasUsableGraph }) => graph !== null && graph.lag < Infinity && !hasUsableGraph))
    return 'exact, while an HNSW graph is being built';
  return stores.some(({ hasUsableGraph }) => hasUsableGraph) ? 'HNSW' : 'exact';
}

/**
 * Writes the reply. Clients read the entries by their positions, so those that mean nothing here are there too, as 0.
 * Documents are counted in the whole cluster, and sizes and cursors on this node.
 */
export function replyInfo(out: ReplyWriter, id: string, indexer: Indexer, counted: Result, cursors: Cursors): void {
  const { schema, index } = indexer;
  const language = schema.language ?? DEFAULT_LANGUAGE;
  replyValue(out, {
    index_name: nameOfId(id),
    index_options: schema.options,
    index_definition: {
      key_type: schema.keyType === HASH ? 'HASH' : 'JSON',
      prefixes: schema.prefixes,
      ...(schema.filter !== null && { filter: schema.filter.text }),
      ...(schema.language !== null && { default_language: schema.language }),
      default_score: double(schema.score),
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
    // The count has waited until all keys were indexed.
    indexing: 0,
    percent_indexed: double(1),
    gc_stats: {},
    cursor_stats: {
      global_idle: cursors.size,
      global_total: cursors.size,
      index_capacity: MAX_CURSORS,
      index_total: cursors.of(id).size,
    },
    ...(schema.hasOwnStopWords && { stopwords_list: [...schema.stopWords] }),
    total_index_memory_sz_mb: double((index.heapBytes + index.vectorBytes) / MB),
    cleaning: 0,
    'Index Errors': {
      'indexing failures': counted.failures,
      'last indexing error': counted.failure?.[1] ?? 'N/A',
      'last indexing error key': counted.failure?.[0] ?? 'N/A',
      'background indexing status': 'OK',
    },
    stemming: hasStemmer(language) ? language : 'none',
    ranking: DEFAULT_SCORER,
    vector_search: vectorSearchOf(indexer),
  });
}
