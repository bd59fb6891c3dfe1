/**
 * Redis's directives that have no effect in Gramme, which has no snapshots, no master with replicas, and one thread for
 * commands.
 *
 * A directive is accepted if ignoring it is harmless. It is refused with a reason if an operator may rely on its
 * effect. So an existing `redis.conf` either works, or the error explains why it does not.
 */
import {
  amount,
  bytes,
  count,
  type DirectiveExtras,
  type Form,
  file,
  INT_MAX,
  integer,
  LLONG_MAX,
  type Mutability,
  memory,
  oneOf,
  only,
  port,
  preloadFile,
  type Row,
  several,
  size,
  someOf,
  text,
  tlsMode,
  ULLONG_MAX,
  yesNo,
} from './value-forms.ts';

/** Redis's directives without an effect here, on which nobody relies. */
export function withoutEffect(
  changeable: Mutability,
  list: Record<string, [initial: string, schema: Form, extra?: DirectiveExtras]>,
): Row[] {
  return Object.entries(list).map(([name, [initial, schema, extra]]) => [
    name,
    initial,
    changeable,
    schema,
    'Accepted.',
    extra,
  ]);
}

/** Redis's directives that somebody may rely on and that can't be kept: only their default is accepted. */
export function defaultOnly(list: Record<string, [initial: string, why: string]>): Row[] {
  return Object.entries(list).map(([name, [initial, why]]) => [
    name,
    initial,
    'run',
    only(initial, why),
    'Only the default value is accepted.',
  ]);
}

const FILTER_DEFAULTS = 'the defaults of Bloom filters are fixed: create other filters with BF.RESERVE';

const redisWays = someOf('default', 'save', 'nosave', 'now', 'force');
/** `safe` and `failover` are Valkey's, and are about replicas. */
const shutdownWays: Form = (t) => redisWays(t.replace(/\b(safe|failover)\b/gi, 'default'));
const SHUTDOWN_WAYS = 'Accepted; a stop is always clean. The word save counts as a save point does.';

export const IDLE_SECTIONS: Record<string, Row[]> = {
  'Redis files and replicas: accepted so that a redis.conf works; most have no effect': [
    [
      'dbfilename',
      'dump.rdb',
      'protected',
      text,
      'Name of the Redis snapshot in dir that the first start takes over. Gramme writes no such file.',
    ],
    ['rdbcompression', 'yes', 'run', yesNo, 'Accepted.'],
    [
      'rdbchecksum',
      'yes',
      'start',
      yesNo,
      'With no, the first start takes over a snapshot of Redis even if its checksum is wrong.',
    ],
    ['rdb-del-sync-files', 'no', 'run', yesNo, 'Accepted.'],
    ['rdb-save-incremental-fsync', 'yes', 'run', yesNo, 'Accepted.'],
    [
      'appendfilename',
      'appendonly.aof',
      'start',
      text,
      'Name of the append-only file of Redis that the first start takes over. Gramme writes no such file.',
    ],
    [
      'appenddirname',
      'appendonlydir',
      'start',
      text,
      'Name of the folder in dir that has the append-only files of Redis, which the first start takes over.',
    ],
    ['no-appendfsync-on-rewrite', 'no', 'run', yesNo, 'Accepted; nothing holds up an fsync.'],
    [
      'auto-aof-rewrite-percentage',
      '100',
      'run',
      count,
      'Accepted; checkpoints move the journal into data.db continually.',
    ],
    ['auto-aof-rewrite-min-size', '67108864', 'run', bytes, 'Accepted; see auto-aof-rewrite-percentage.', amount],
    [
      'aof-load-truncated',
      'yes',
      'run',
      yesNo,
      'With yes, the first start takes over the append-only files of Redis even if the last one is truncated.',
    ],
    [
      'aof-load-corrupt-tail-max-size',
      '0',
      'run',
      size,
      'The first start takes over the append-only files of Redis even if the last one has a damaged end of fewer bytes than this.',
    ],
    ['aof-use-rdb-preamble', 'yes', 'run', yesNo, 'Accepted.'],
    ['aof-timestamp-enabled', 'no', 'run', yesNo, 'Accepted; every event carries its time.'],
    ['aof-rewrite-incremental-fsync', 'yes', 'run', yesNo, 'Accepted.'],
    ...withoutEffect('run', {
      'repl-backlog-size': ['1048576', memory(1n, LLONG_MAX), amount],
      'repl-backlog-ttl': ['3600', size],
      'repl-timeout': ['60', integer(1n, INT_MAX)],
      'repl-diskless-sync': ['yes', yesNo],
      'repl-diskless-sync-delay': ['5', count],
      'repl-diskless-sync-max-replicas': ['0', count],
      'repl-diskless-load': [
        'disabled',
        oneOf('disabled', 'on-empty-db', 'swapdb'),
        { tolerated: { values: ['flushdb', 'flush-before-load'], why: 'there is no master to load from' } },
      ],
      'repl-disable-tcp-nodelay': ['no', yesNo],
      'repl-ping-replica-period': ['10', integer(1n, INT_MAX), { aliases: ['repl-ping-slave-period'] }],
    }),
    [
      'replica-priority',
      '100',
      'run',
      count,
      'Accepted; there are no replicas to promote.',
      { aliases: ['slave-priority'] },
    ],
    [
      'replica-read-only',
      'yes',
      'run',
      yesNo,
      'Accepted; every node accepts writes.',
      { aliases: ['slave-read-only'] },
    ],
    [
      'replica-serve-stale-data',
      'yes',
      'run',
      yesNo,
      'Accepted; read-min-nodes says how many nodes must answer.',
      { aliases: ['slave-serve-stale-data'] },
    ],
    ['replica-lazy-flush', 'no', 'run', yesNo, 'Accepted.', { aliases: ['slave-lazy-flush'] }],
    ['masterauth', '', 'run', text, 'Accepted; nodes authenticate each other with cluster-secret.'],
    ['masteruser', '', 'run', text, 'Accepted; see masterauth.'],
    ['io-threads-do-reads', 'no', 'start', yesNo, 'Accepted; I/O threads always read too.'],
    ['disable-thp', 'yes', 'start', yesNo, 'Accepted.'],
    ['jemalloc-bg-thread', 'yes', 'run', yesNo, 'Accepted; the garbage collector manages memory.'],
    [
      'oom-score-adj',
      'no',
      'run',
      oneOf('no', 'yes', 'relative', 'absolute'),
      'Accepted; a service manager sets the OOM score.',
    ],
    ['oom-score-adj-values', '0 200 800', 'run', text, 'Accepted; see oom-score-adj.', several],
    ['syslog-enabled', 'no', 'start', yesNo, 'Accepted; the log goes to standard output or to logfile.'],
    [
      'tls-replication',
      'no',
      'run',
      tlsMode,
      'With yes, the links between sites use TLS. With optional, they use TLS where both nodes can. In a cluster without sites, yes requires tls-cluster yes.',
    ],
    [
      'tls-expected-peer-name',
      '',
      'start',
      text,
      "Names that Redis expects in its peers' certificates. A single server ignores them, and a cluster node refuses them.",
      several,
    ],
    [
      'preload-file',
      '',
      'start',
      preloadFile,
      "File of Redis that the first start takes over in place of those in dir, as rdb:PATH or aof:PATH. It has no effect once dir has Gramme's own data.",
      file,
    ],
    ['shutdown-timeout', '10', 'run', count, 'Accepted; there are no replicas to wait for.'],
    ['shutdown-on-sigint', 'default', 'run', shutdownWays, SHUTDOWN_WAYS, several],
    ['shutdown-on-sigterm', 'default', 'run', shutdownWays, SHUTDOWN_WAYS, several],
    ...withoutEffect('run', {
      'active-defrag-cycle-max': ['25', integer(1n, 99n)],
      'active-defrag-cycle-min': ['1', integer(1n, 99n)],
      'active-defrag-ignore-bytes': ['104857600', memory(1n, LLONG_MAX), amount],
      'active-defrag-max-scan-fields': ['1000', integer(1n, LLONG_MAX)],
      'active-defrag-threshold-lower': ['10', integer(0n, 1000n)],
      'active-defrag-threshold-upper': ['100', integer(0n, 1000n)],
      'aof-disable-auto-gc': ['no', yesNo],
      aof_rewrite_cpulist: ['', text],
      bgsave_cpulist: ['', text],
      bio_cpulist: ['', text],
      'cluster-allow-pubsubshard-when-down': ['yes', yesNo],
      'cluster-allow-reads-when-down': ['no', yesNo],
      'cluster-allow-replica-migration': ['yes', yesNo],
      'cluster-link-sendbuf-limit': ['0', memory(0n, ULLONG_MAX), amount],
      'cluster-migration-barrier': ['1', count],
      'cluster-replica-no-failover': ['no', yesNo, { aliases: ['cluster-slave-no-failover'] }],
      'cluster-replica-validity-factor': ['10', count, { aliases: ['cluster-slave-validity-factor'] }],
      'crash-memcheck-enabled': ['yes', yesNo],
      'ignore-warnings': ['', text],
      'propagation-error-behavior': ['ignore', oneOf('ignore', 'panic', 'panic-on-replicas', 'panic-on-all-errors')],
      'replica-announce-ip': ['', text, { aliases: ['slave-announce-ip'] }],
      'replica-announce-port': ['0', port, { aliases: ['slave-announce-port'] }],
      'replica-announced': ['yes', yesNo],
      'replica-ignore-disk-write-errors': ['no', yesNo],
      'replica-ignore-maxmemory': ['yes', yesNo, { aliases: ['slave-ignore-maxmemory'] }],
      server_cpulist: ['', text],
      'tls-dh-params-file': ['', text],
      'tls-session-cache-size': ['20480', count],
      'tls-session-cache-timeout': ['300', count],
      'tls-session-caching': ['yes', yesNo],
      // since Redis 7.4
      'array-slice-size': ['4096', integer(256n, 65536n)],
      'array-sparse-kmax': ['10', integer(0n, 256n)],
      'array-sparse-kmin': ['5', integer(0n, 256n)],
      'cluster-compatibility-sample-ratio': ['0', integer(0n, 100n)],
      'cluster-slot-migration-handoff-max-lag-bytes': ['1048576', bytes, amount],
      'cluster-slot-migration-write-pause-timeout': ['10000', size],
      'key-memory-histograms': ['no', yesNo],
      lookahead: ['16', integer(1n, INT_MAX)],
      'max-new-connections-per-cycle': ['10', integer(1n, 1000n)],
      'max-new-tls-connections-per-cycle': ['1', integer(1n, 1000n)],
      'replica-full-sync-buffer-limit': ['0', bytes, amount],
      'vset-force-single-threaded-execution': ['no', yesNo],
      // since Redis 8.10
      'backup-sealed-ttl': ['0', size],
      'hash-max-template-entries': ['0', size],
      'hash-min-template-entries': ['0', size],
      'hash-rdb-load-max-template-entries': ['0', size],
      'hash-rdb-load-min-template-entries': ['0', size],
      'hash-rdb-load-template-disassembly-threshold': ['0', size],
    }),
    ...withoutEffect('start', {
      backupdirname: ['backupdir', text],
      'cluster-config-file': ['nodes.conf', text],
      'syslog-facility': ['local0', text],
      'syslog-ident': ['redis', text],
    }),
  ],
  'Unsupported features: these directives must keep their defaults': [
    ...defaultOnly({
      'bf-error-rate': ['0.01', FILTER_DEFAULTS],
      'bf-expansion-factor': ['2', FILTER_DEFAULTS],
      'bf-initial-size': ['100', FILTER_DEFAULTS],
      'bind-source-addr': ['', 'the system chooses the address that connections to other nodes come from'],
      'in-doubt-code': ['INDOUBT', 'clients always get that code for a write that may have run'],
      'socket-mark-id': ['0', 'sockets are not marked'],
      'tls-client-cert-file': ['', 'nodes show one another tls-cert-file'],
      'tls-client-key-file': ['', 'nodes show one another tls-cert-file'],
      'tls-client-key-file-pass': ['', 'nodes show one another tls-cert-file'],
    }),
  ],
};

/**
 * Directives without an effect here, for which any value is accepted. They belong to Valkey, to earlier releases and
 * special builds of Redis, and to its cuckoo filters and time series.
 */
export const FOREIGN: ReadonlySet<string> = new Set([
  'active-defrag-cycle-us',
  'cf-bucket-size',
  'cf-expansion-factor',
  'cf-initial-size',
  'cf-max-expansions',
  'cf-max-iterations',
  'cluster-announce-client-ipv4',
  'cluster-announce-client-ipv6',
  'cluster-announce-client-port',
  'cluster-announce-client-tls-port',
  'cluster-blacklist-ttl',
  'cluster-config-save-behavior',
  'cluster-databases',
  'cluster-manual-failover-timeout',
  'cluster-slot-migration-log-max-len',
  'commandlog-large-reply-max-len',
  'commandlog-large-request-max-len',
  'commandlog-reply-larger-than',
  'commandlog-request-larger-than',
  'dual-channel-replication-enabled',
  'events-per-io-thread',
  'extended-redis-compatibility',
  'gopher-enabled',
  'hash-seed',
  'import-mode',
  'io-threads-always-active',
  'list-max-ziplist-entries',
  'list-max-ziplist-value',
  'log-format',
  'log-timestamp-format',
  'lua-enable-deprecated-api',
  'lua-enable-insecure-api',
  'lua-replicate-commands',
  'mptcp',
  'prefetch-batch-max-size',
  'rdb-version-check',
  'rdma-bind',
  'rdma-completion-vector',
  'rdma-port',
  'rdma-rx-size',
  'repl-compression',
  'repl-compression-max-latency',
  'repl-mptcp',
  'slot-migration-max-failover-repl-bytes',
  'ts-chunk-size-bytes',
  'ts-compaction-policy',
  'ts-duplicate-policy',
  'ts-encoding',
  'ts-ignore-max-time-diff',
  'ts-ignore-max-val-diff',
  'ts-libmr-protocol',
  'ts-num-threads',
  'ts-retention-policy',
  'ts-topology-events',
  'unixsocketgroup',
]);

/** Later releases' names for directives that exist here. */
export const RENAMED: Readonly<Record<string, string>> = {
  'aof-rewrite-cpulist': 'aof_rewrite_cpulist',
  'bgsave-cpulist': 'bgsave_cpulist',
  'bio-cpulist': 'bio_cpulist',
  'commandlog-execution-slower-than': 'slowlog-log-slower-than',
  'commandlog-slow-execution-max-len': 'slowlog-max-len',
  primaryauth: 'masterauth',
  primaryuser: 'masteruser',
  'server-cpulist': 'server_cpulist',
};

/** The files of modules whose commands are built in. A line that loads one has no effect. */
export const BUILT_IN_MODULE = /(^|\/)(lib)?(rejson|redisbloom|redisearch)\.so$/;
/** The module of time series, which the `redis.conf` of Redis 8.10 loads by default. Its line only causes a warning. */
export const TIME_SERIES_MODULE = /(^|\/)(lib)?redistimeseries\.so$/;

/** Directives of Redis whose promise can't be kept: refused with the reason. */
export const UNSUPPORTED: Readonly<Record<string, string>> = {
  loadmodule: 'there are no modules to load; JSON, Bloom filters and search are built in',
  sentinel: 'this is not a Sentinel, but answers as one: see sentinel-master-name and sentinel-port',
};
