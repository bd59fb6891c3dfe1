/**
 * The directives of Redis's search module: a section of the table in `directives`.
 *
 * Most of them tune threads and garbage collection, or set limits at which Redis cuts a result short. Gramme has its
 * own limits and gives complete results, so it accepts those. A directive that changes which words match or how they
 * score must keep its default.
 */
import { defaultOnly, withoutEffect } from './ignored-directives.ts';
import { INT_MAX, integer, LLONG_MAX, oneOf, type Row, size, text, yesNo } from './value-forms.ts';

const positive = integer(1n, LLONG_MAX);
const percent = integer(0n, 100n);

export const SEARCH_ROWS: Row[] = [
  [
    'search-default-dialect',
    '1',
    'run',
    integer(1n, 4n),
    'Dialect of an FT.SEARCH or FT.AGGREGATE without DIALECT. The node that the client asks decides.',
  ],
  [
    'search-timeout',
    '10000',
    'run',
    positive,
    'Milliseconds after which an FT.SEARCH or FT.AGGREGATE without TIMEOUT fails. More than 60000 count as 60000. The node that the client asks decides.',
  ],
  ...defaultOnly({
    'search-default-scorer': ['BM25STD', 'a query chooses another scorer with SCORER'],
    'search-ext-load': ['', 'search has no extensions'],
    'search-min-stem-len': ['4', 'the words of documents are stemmed from 4 bytes on'],
    'search-multi-text-slop': ['100', '100 positions lie between the texts of an array'],
  }),
  ...withoutEffect('run', {
    'search-bg-index-sleep-duration-us': ['1', integer(1n, 999_999n)],
    'search-bm25std-tanh-factor': ['4', integer(1n, 10_000n)],
    'search-conn-per-shard': ['0', size],
    'search-connect-timeout': ['10000', size],
    'search-cursor-max-idle': ['300000', positive],
    'search-cursor-reply-threshold': ['1', positive],
    'search-disk-buffer-percentage': ['20', percent],
    'search-disk-max-open-files': ['1024', integer(-1n, INT_MAX)],
    'search-enable-unstable-features': ['no', yesNo],
    'search-fork-gc-clean-threshold': ['100', size],
    'search-fork-gc-retry-interval': ['5', positive],
    'search-fork-gc-run-interval': ['30', positive],
    'search-fork-gc-sleep-before-exit': ['0', size],
    'search-index-cursor-limit': ['128', size],
    'search-indexer-yield-every-ops': ['1000', positive],
    'search-max-aggregate-groups': ['1000000', positive],
    'search-max-aggregate-results': ['2147483648', size],
    'search-max-prefix-expansions': ['200', positive],
    'search-max-search-results': ['1000000', size],
    'search-min-operation-workers': ['4', size],
    'search-min-phonetic-term-len': ['3', positive],
    'search-min-prefix': ['2', positive],
    'search-monitor-expiration': ['yes', yesNo],
    'search-on-oom': ['fail', oneOf('return', 'fail', 'ignore')],
    'search-on-timeout': ['fail', oneOf('return', 'fail', 'return-strict')],
    'search-topology-validation-timeout': ['30000', size],
    'search-union-iterator-heap': ['20', positive],
    'search-vss-max-resize': ['0', size],
    'search-workers': ['0', size],
    'search-_bg-index-mem-pct-thr': ['100', percent],
    'search-_bg-index-oom-pause-time': ['0', size],
    'search-_fallback-to-main-thread-when-block-client-unavailable': ['yes', yesNo],
    'search-_free-resource-on-thread': ['yes', yesNo],
    'search-_info-on-zero-indexes': ['no', yesNo],
    'search-_max-foreground-timeout-limit': ['60000', size],
    'search-_max-trim-delay-ms': ['5000', positive],
    'search-_min-trim-delay-ms': ['2000', positive],
    'search-_numeric-compress': ['no', yesNo],
    'search-_numeric-ranges-parents': ['0', integer(0n, 2n)],
    'search-_print-profile-clock': ['yes', yesNo],
    'search-_prioritize-intersect-union-children': ['no', yesNo],
    'search-_trimming-state-check-delay-ms': ['100', positive],
  }),
  ...withoutEffect('start', {
    'search-bg-index-sleep-gap': ['100', positive],
    'search-disk-drop-read-cache': ['no', yesNo],
    'search-disk-use-direct-reads': ['no', yesNo],
    'search-friso-ini': ['', text],
    'search-gc-scan-size': ['100', positive],
    'search-io-threads': ['1', integer(1n, 256n)],
    'search-max-doctablesize': ['1000000', positive],
    'search-no-gc': ['no', yesNo],
    'search-no-mem-pools': ['no', yesNo],
    'search-partial-indexed-docs': ['no', yesNo],
    'search-raw-docid-encoding': ['no', yesNo],
    'search-threads': ['20', positive],
    'search-tiered-hnsw-buffer-limit': ['1024', size],
    'search-workers-priority-bias-threshold': ['1', size],
    'search-_simulate-in-flex': ['no', yesNo],
  }),
];
