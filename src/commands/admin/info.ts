/**
 * Implements `INFO`, with Redis's sections and fields plus Gramme's own section `# Dynamo`. Monitoring tools read
 * fields by name. So fields for features that Gramme lacks (forks, Redis replicas, defragmentation) are included too,
 * with the value that means "none". This file has Redis's fields, and `figures.ts` explains where Gramme's own are.
 */

import { maxOf, pushAll } from '../../base/lists.ts';
import { REDIS_VERSION } from '../../base/version.ts';
import { CHANNEL, PATTERN, SHARD } from '../../connection/subscriptions.ts';
import type { Server } from '../../services/context.ts';
import { clusterEnabled } from '../cluster/cluster.ts';
import { sentinelInfo } from '../cluster/sentinel.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { MODULE_VERSION, MODULES } from '../core/modules.ts';
import type { Fields } from './figures.ts';
import { DYNAMO_FIGURES } from './info-dynamo.ts';
import { keysizesSection } from './info-keysizes.ts';
import { leftoverNames, NODE_FIGURES as OWN } from './info-node.ts';

/** Formats a number of bytes for people, such as `1.50M`. */
export function humanBytes(n: number): string {
  if (n < 1024) return `${Math.floor(n)}B`;
  let unit = -1;
  do {
    n /= 1024;
    unit++;
  } while (n >= 1024 && unit < 4);
  return `${n.toFixed(2)}${'KMGTP'[unit]}`;
}

/** Returns the memory figures of INFO and MEMORY STATS, and updates the recorded peak. */
export function memoryUse(server: Server): { used: number; rss: number; peak: number; keys: number } {
  const { stats, keys } = server;
  // Packed keys, the buffers of clients, Lua's memory and vector graphs are outside of the JavaScript heap.
  const used = server.host.heapUsedBytes() + server.host.bufferBytes() + server.searches.indexes.nativeBytes;
  if (used > stats.peakMemory) {
    stats.peakMemory = used;
    stats.peakMemoryAt = server.clock.now();
  }
  return { used, rss: server.host.residentBytes(), peak: stats.peakMemory, keys: keys.accounts.bytes };
}

/** Returns a field for each listener. As in Redis, each kind of listener has a fixed number. */
function listeners({ config }: Server): Fields {
  const binds = config.list('bind').map((address) => `bind=${address}`);
  const at = (name: string, port: number) => [`name=${name}`, ...binds, `port=${port}`].join(',');
  const fields: Fields = [];
  if (config.num('port') > 0) fields.push(['listener0', at('tcp', config.num('port'))]);
  if (config.get('unixsocket') !== '') fields.push(['listener1', `name=unix,bind=${config.get('unixsocket')}`]);
  if (config.num('tls-port') > 0) fields.push(['listener2', at('tls', config.num('tls-port'))]);
  return fields;
}

function serverSection(c: CommandContext): Fields {
  const { server, now, client } = c;
  const { host, config } = server;
  const uptime = Math.max(0, Math.floor((now - server.startedMs) / 1000));
  const bits = host.arch.includes('64') ? 64 : 32;
  return [
    ['redis_version', REDIS_VERSION],
    ['redis_git_sha1', '00000000'],
    ['redis_git_dirty', 0],
    ['redis_build_id', '0'],
    ['redis_mode', client.isSentinel ? 'sentinel' : clusterEnabled(server) ? 'cluster' : 'standalone'],
    ...OWN.version.fields(c),
    ['os', host.os],
    ['arch_bits', bits],
    ['monotonic_clock', 'POSIX clock_gettime'],
    ['multiplexing_api', 'libuv'],
    ['atomicvar_api', 'none'],
    ['gcc_version', '0.0.0'],
    ...OWN.runtime.fields(c),
    ['process_id', host.pid],
    ['process_supervised', config.get('supervised')],
    ['run_id', server.runId],
    ...OWN.id.fields(c),
    ['tcp_port', config.num(client.isSentinel ? 'sentinel-port' : 'port')],
    ['server_time_usec', Math.floor(now * 1000)],
    ['uptime_in_seconds', uptime],
    ['uptime_in_days', Math.floor(uptime / 86400)],
    ['hz', config.get('hz')],
    ['configured_hz', config.get('hz')],
    ['lru_clock', Math.floor(now / 1000) & 0xffffff],
    ['executable', host.executable],
    ['config_file', config.file],
    ...OWN.startCommand.fields(c),
    ['io_threads_active', Number(server.clients.values().some(({ connection }) => connection.ioThread))],
    ...OWN.zone.fields(c),
    ...listeners(server),
  ];
}

function clientsSection(c: CommandContext): Fields {
  const { server } = c;
  const { census, watchedKeys } = server;
  const waits = server.waits();
  let blocked = waits.clients;
  for (const client of server.clientPause.waiting.keys()) if (client.origin === 'connection') blocked++;
  return [
    ['connected_clients', server.clients.size],
    ['cluster_connections', server.routing === null ? 0 : [...server.routing.cluster.bus.links()].length],
    ['maxclients', server.config.num('maxclients')],
    ['client_recent_max_input_buffer', census.largestInput],
    ['client_recent_max_output_buffer', census.largestOutput],
    ['blocked_clients', blocked],
    ['tracking_clients', server.tracking.trackingClients.size],
    ['pubsub_clients', server.channels.subscribers.clientCount],
    ['watching_clients', watchedKeys.clientCount],
    ['clients_in_timeout_table', waits.timedClients],
    // The client that asks is active, even if it has connected after the census.
    ['active_clients', Math.max(1, census.active)],
    ['total_watched_keys', watchedKeys.keyCount],
    ['total_blocking_keys', waits.keys],
    ['total_blocking_keys_on_nokey', waits.neededKeys],
    ...OWN.pause.fields(c),
    ...OWN.sessions.fields(c),
    ...OWN.waits.fields(c),
  ];
}

function memorySection(c: CommandContext): Fields {
  const { server } = c;
  const { used, rss, peak, keys } = memoryUse(server);
  const { host, config } = server;
  const total = host.totalMemoryBytes();
  const limit = config.num('maxmemory');
  const percent = (part: number, whole: number) => `${(whole > 0 ? (part / whole) * 100 : 0).toFixed(2)}%`;
  const overhead = Math.max(0, used - keys);
  const scriptBytes = server.scripts.cache.bytes;
  return [
    ['used_memory', used],
    ['used_memory_human', humanBytes(used)],
    ['used_memory_rss', rss],
    ['used_memory_rss_human', humanBytes(rss)],
    ['used_memory_peak', peak],
    ['used_memory_peak_human', humanBytes(peak)],
    ['used_memory_peak_time', Math.floor(server.stats.peakMemoryAt / 1000)],
    ['used_memory_peak_perc', percent(used, peak)],
    ['used_memory_overhead', overhead],
    ['used_memory_startup', 0],
    ['used_memory_dataset', keys],
    ['used_memory_dataset_perc', percent(keys, used)],
    ['allocator_allocated', used],
    ['allocator_active', used],
    ['allocator_resident', rss],
    ['allocator_muzzy', 0],
    ['total_system_memory', total],
    ['total_system_memory_human', humanBytes(total)],
    ['used_memory_lua', 0],
    ['used_memory_vm_eval', 0],
    ['used_memory_lua_human', '0B'],
    ['used_memory_scripts_eval', scriptBytes],
    ['number_of_cached_scripts', server.scripts.cache.size],
    ['number_of_functions', server.functions.count],
    ['number_of_libraries', server.functions.libraries.size],
    ['used_memory_vm_functions', 0],
    ['used_memory_vm_total', 0],
    ['used_memory_vm_total_human', '0B'],
    ['used_memory_functions', server.functions.budget.usedBytes],
    ['used_memory_scripts', scriptBytes + server.functions.budget.usedBytes],
    ['used_memory_scripts_human', humanBytes(scriptBytes + server.functions.budget.usedBytes)],
    ['maxmemory', config.get('maxmemory')],
    ['maxmemory_human', humanBytes(limit)],
    ['maxmemory_policy', config.get('maxmemory-policy')],
    ['allocator_frag_ratio', '1.00'],
    ['allocator_frag_bytes', 0],
    ['allocator_rss_ratio', '1.00'],
    ['allocator_rss_bytes', 0],
    ['rss_overhead_ratio', '1.00'],
    ['rss_overhead_bytes', 0],
    ['mem_fragmentation_ratio', (used > 0 ? rss / used : 0).toFixed(2)],
    ['mem_fragmentation_bytes', Math.max(0, rss - used)],
    ['mem_not_counted_for_evict', 0],
    ['mem_replication_backlog', 0],
    ['mem_total_replication_buffers', 0],
    ['mem_clients_slaves', 0],
    ['mem_clients_normal', server.census.bytes],
    ['mem_cluster_links', 0],
    ['mem_aof_buffer', 0],
    ['mem_allocator', 'v8'],
    ['mem_overhead_db_hashtable_rehashing', 0],
    ...OWN.heap.fields(c),
    ['active_defrag_running', 0],
    ['lazyfree_pending_objects', 0],
    ['lazyfreed_objects', server.stats.lazyFreed],
  ];
}

/**
 * Returns the time of the last save, in ms. Every write is saved, so that is the current time. With `engine memory` it
 * is the server's start, as in a Redis that has never saved. While Redis's files lie in `dir`, it is the time of those
 * files, because a backup job takes a later time as the sign to copy them.
 */
export function lastSave({ server, now }: CommandContext): number {
  if (server.config.get('engine') === 'memory') return server.startedMs;
  const leftovers = server.config.leftovers();
  return leftovers.length === 0 ? now : maxOf(leftovers.map(({ changedMs }) => changedMs));
}

function persistenceSection(c: CommandContext): Fields {
  const { server } = c;
  const { journal, checkpointer } = server.store;
  const { events, saved } = server.keys.stats;
  const leftovers = leftoverNames(server);
  return [
    ['loading', server.allKeys.isWaiting ? 1 : 0],
    ['async_loading', 0],
    ...OWN.readiness.fields(c),
    ...OWN.troubles.fields(c),
    ['current_cow_peak', 0],
    ['current_cow_size', 0],
    ['current_cow_size_age', 0],
    ['current_fork_perc', '0.00'],
    ['current_save_keys_processed', 0],
    ['current_save_keys_total', 0],
    ['rdb_changes_since_last_save', Math.max(0, events - saved)],
    ['rdb_bgsave_in_progress', 0],
    ['rdb_last_save_time', Math.floor(lastSave(c) / 1000)],
    ['rdb_last_bgsave_status', leftovers === '' ? 'ok' : 'err'],
    ['rdb_last_bgsave_time_sec', -1],
    ['rdb_current_bgsave_time_sec', -1],
    ['rdb_saves', 0],
    ['rdb_saves_consecutive_failures', 0],
    ['rdb_last_cow_size', 0],
    ['rdb_last_load_keys_expired', 0],
    ['rdb_last_load_keys_loaded', 0],
    ['aof_enabled', server.config.get('engine') === 'memory' ? 0 : 1],
    ['aof_rewrite_in_progress', checkpointer.running ? 1 : 0],
    ['aof_rewrite_scheduled', 0],
    ['aof_last_rewrite_time_sec', Math.floor(checkpointer.lastMs / 1000)],
    ['aof_current_rewrite_time_sec', -1],
    ['aof_last_bgrewrite_status', checkpointer.failure === null && leftovers === '' ? 'ok' : 'err'],
    ['aof_rewrites', 0],
    ['aof_rewrites_consecutive_failures', 0],
    ['aof_last_write_status', journal.failure === null ? 'ok' : 'err'],
    ...OWN.diskTrouble.fields(c),
    ...OWN.disk.fields(c),
    ['aof_last_cow_size', 0],
    ['module_fork_in_progress', 0],
    ['module_fork_last_cow_size', 0],
    ['aof_current_size', journal.backlogBytes],
    ['aof_base_size', 0],
    ['aof_pending_rewrite', 0],
    ['aof_buffer_length', journal.w.pos],
    ['aof_pending_bio_fsync', 0],
    ['aof_delayed_fsync', 0],
  ];
}

function statsSection({ server, table, client }: CommandContext): Fields {
  const { stats, keys } = server;
  const denied = server.aclLog.counts;
  const commandUsec = table.all.reduce((usec, { stat }) => usec + stat.totalUsec(), 0);
  return [
    ['total_connections_received', stats.connectionsReceived],
    ['total_commands_processed', stats.commands],
    ['instantaneous_ops_per_sec', Math.floor(stats.operations.perSecond())],
    ['total_net_input_bytes', stats.netIn],
    ['total_net_output_bytes', stats.netOut],
    ['total_net_repl_input_bytes', 0],
    ['total_net_repl_output_bytes', 0],
    ['instantaneous_input_kbps', (stats.input.perSecond() / 1024).toFixed(2)],
    ['instantaneous_output_kbps', (stats.output.perSecond() / 1024).toFixed(2)],
    ['instantaneous_input_repl_kbps', '0.00'],
    ['instantaneous_output_repl_kbps', '0.00'],
    ['rejected_connections', stats.connectionsRejected],
    ['sync_full', 0],
    ['sync_partial_ok', 0],
    ['sync_partial_err', 0],
    ['expired_subkeys', keys.stats.expiredFields],
    ['expired_subkeys_active', keys.stats.expiredFieldsActively],
    ['expired_keys', keys.stats.expired],
    ['expired_keys_active', keys.stats.expiredActively],
    ['expired_stale_perc', '0.00'],
    ['expired_time_cap_reached_count', 0],
    ['expire_cycle_cpu_milliseconds', 0],
    ['evicted_keys', keys.stats.evicted],
    ['evicted_clients', stats.evictedClients],
    ['evicted_scripts', server.scripts.cache.evicted],
    ['total_eviction_exceeded_time', 0],
    ['current_eviction_exceeded_time', 0],
    ['keyspace_hits', keys.stats.hits],
    ['keyspace_misses', keys.stats.misses],
    ['pubsub_channels', server.channels.audience.nameCount(CHANNEL, client)],
    ['pubsub_patterns', server.channels.audience.nameCount(PATTERN, client)],
    ['pubsubshard_channels', server.channels.audience.nameCount(SHARD, client)],
    ['latest_fork_usec', 0],
    ['total_forks', 0],
    ['migrate_cached_sockets', 0],
    ['slave_expires_tracked_keys', 0],
    ['active_defrag_hits', 0],
    ['active_defrag_misses', 0],
    ['active_defrag_key_hits', 0],
    ['active_defrag_key_misses', 0],
    ['total_active_defrag_time', 0],
    ['current_active_defrag_time', 0],
    ['tracking_total_keys', server.tracking.keyCount],
    ['tracking_total_items', server.tracking.items],
    ['tracking_total_prefixes', server.tracking.prefixes.size],
    ['unexpected_error_replies', 0],
    ['total_error_replies', stats.totalErrorReplies],
    ['dump_payload_sanitizations', 0],
    ['total_reads_processed', stats.readsProcessed],
    ['total_writes_processed', stats.writesProcessed],
    ['io_threaded_reads_processed', 0],
    ['io_threaded_writes_processed', 0],
    ['client_query_buffer_limit_disconnections', stats.inputLimitDisconnections],
    ['client_output_buffer_limit_disconnections', stats.outputLimitDisconnections],
    ['reply_buffer_shrinks', 0],
    ['reply_buffer_expands', 0],
    ['eventloop_cycles', stats.ticks],
    ['eventloop_duration_sum', Math.round(stats.tickUsec)],
    ['eventloop_duration_cmd_sum', Math.round(commandUsec)],
    ['instantaneous_eventloop_cycles_per_sec', Math.floor(stats.tickRate.perSecond())],
    ['instantaneous_eventloop_duration_usec', stats.usecPerTick()],
    ['slowlog_commands_count', stats.slow.count],
    ['slowlog_commands_time_ms_max', stats.slow.maxMs.toFixed(2)],
    ['slowlog_commands_time_ms_sum', stats.slow.sumMs.toFixed(2)],
    ['acl_access_denied_auth', denied.auth],
    ['acl_access_denied_cmd', denied.command],
    ['acl_access_denied_key', denied.key],
    ['acl_access_denied_channel', denied.channel],
    ['acl_access_denied_tls_cert', denied['tls-cert']],
  ];
}

/** Describes the node as a server without replicas, because tools expect this section of every Redis server. */
function replicationSection({ server, client }: Pick<CommandContext, 'server' | 'client'>): Fields {
  return [
    ['role', server.roles?.isReplicaFor(client) ? 'slave' : 'master'],
    ['connected_slaves', 0],
    ['master_failover_state', 'no-failover'],
    ['master_replid', server.runId],
    ['master_replid2', '0'.repeat(40)],
    ['master_repl_offset', 0],
    ['second_repl_offset', -1],
    ['repl_backlog_active', 0],
    ['repl_backlog_size', server.config.get('repl-backlog-size')],
    ['repl_backlog_first_byte_offset', 0],
    ['repl_backlog_histlen', 0],
  ];
}

function cpuSection({ server }: CommandContext): Fields {
  const { user, system } = server.host.cpu('process');
  const main = server.host.cpu('main thread');
  return [
    ['used_cpu_sys', system.toFixed(6)],
    ['used_cpu_user', user.toFixed(6)],
    ['used_cpu_sys_children', '0.000000'],
    ['used_cpu_user_children', '0.000000'],
    ['used_cpu_sys_main_thread', main.system.toFixed(6)],
    ['used_cpu_user_main_thread', main.user.toFixed(6)],
  ];
}

function commandstatsSection({ table }: CommandContext): Fields {
  const fields: Fields = [];
  for (const { stat } of table.all) {
    if (stat.calls === 0 && stat.rejected === 0 && stat.failed === 0 && stat.slow === null) continue;
    const usec = Math.round(stat.totalUsec());
    const each = (stat.calls > 0 ? usec / stat.calls : 0).toFixed(2);
    const { slow } = stat;
    const slowCalls =
      slow === null
        ? ''
        : `,slowlog_count=${slow.count},slowlog_time_ms_sum=${slow.sumMs.toFixed(2)},slowlog_time_ms_max=${slow.maxMs.toFixed(2)}`;
    fields.push([
      `cmdstat_${stat.name}`,
      `calls=${stat.calls},usec=${usec},usec_per_call=${each},rejected_calls=${stat.rejected},failed_calls=${stat.failed}${slowCalls}`,
    ]);
  }
  return fields;
}

/** A script chooses the codes of its errors. As in Redis, the characters that structure `INFO` are replaced. */
function errorstatsSection({ server }: CommandContext): Fields {
  return [...server.stats.errors].map(([code, n]) => [`errorstat_${code.replace(/[#:\r\n]/g, '_')}`, `count=${n}`]);
}

function latencystatsSection({ server, table }: CommandContext): Fields {
  const percentiles = server.config.list('latency-tracking-info-percentiles');
  const fields: Fields = [];
  for (const { stat } of table.all) {
    if (stat.histogram === null) continue;
    const values = percentiles.map((p) => `p${p}=${stat.percentile(Number(p)).toFixed(3)}`);
    fields.push([`latency_percentiles_usec_${stat.name}`, values.join(',')]);
  }
  return fields;
}

/** Returns the fields of the cluster section. Redis has only the first of them. */
function clusterSection(c: CommandContext): Fields {
  const own = [OWN.size, OWN.peers, OWN.bus].flatMap((table) => table.fields(c));
  return [['cluster_enabled', clusterEnabled(c.server) ? 1 : 0], ...own];
}

function dynamoSection(c: CommandContext): Fields {
  const fields: Fields = [];
  for (const table of DYNAMO_FIGURES) pushAll(fields, table.fields(c));
  return fields;
}

function keyspaceSection({ server }: CommandContext): Fields {
  server.keys.requireAllKeys();
  const fields: Fields = [];
  server.keys.databasesByNumber.forEach((db, i) => {
    const ttl = db.expires > 0 ? server.store.expiry.averageTtl(db) : 0;
    const hashes = server.keys.accounts.expiringHashes[db.index] ?? 0;
    if (db.keys > 0)
      fields.push([`db${i}`, `keys=${db.keys},expires=${db.expires},avg_ttl=${ttl},subexpiry=${hashes}`]);
  });
  return fields;
}

interface Section {
  title: string;
  /** True if INFO shows the section when no section is named. */
  usual: boolean;
  /** True if even `everything` leaves the section out, because exporters ask for that every few seconds. */
  onlyByName?: boolean;
  fields: (c: CommandContext) => Fields;
}

/** The sections, in the order in which INFO prints them. */
const SECTIONS: Record<string, Section> = {
  server: { title: 'Server', usual: true, fields: serverSection },
  clients: { title: 'Clients', usual: true, fields: clientsSection },
  memory: { title: 'Memory', usual: true, fields: memorySection },
  persistence: { title: 'Persistence', usual: true, fields: persistenceSection },
  stats: { title: 'Stats', usual: true, fields: statsSection },
  replication: { title: 'Replication', usual: true, fields: replicationSection },
  cpu: { title: 'CPU', usual: true, fields: cpuSection },
  modules: {
    title: 'Modules',
    usual: true,
    fields: () =>
      [...MODULES.keys()].map((name) => [
        'module',
        `name=${name},ver=${MODULE_VERSION},api=1,filters=0,usedby=[],using=[],options=[]`,
      ]),
  },
  commandstats: { title: 'Commandstats', usual: false, fields: commandstatsSection },
  errorstats: { title: 'Errorstats', usual: true, fields: errorstatsSection },
  latencystats: { title: 'Latencystats', usual: false, fields: latencystatsSection },
  cluster: { title: 'Cluster', usual: true, fields: clusterSection },
  keyspace: { title: 'Keyspace', usual: true, fields: keyspaceSection },
  dynamo: { title: 'Dynamo', usual: true, fields: dynamoSection },
  events: { title: 'Events', usual: false, onlyByName: true, fields: OWN.events.fields },
};

const SENTINEL_SECTIONS: Record<string, Section> = {
  ...Object.fromEntries(['server', 'clients', 'stats', 'cpu'].map((id) => [id, SECTIONS[id]])),
  sentinel: { title: 'Sentinel', usual: true, fields: sentinelInfo },
};

/** Returns the texts of the named sections, or of the default sections if there are no names. */
function sectionTexts(c: CommandContext, names: readonly string[]): string[] {
  const wantsAll = names.includes('all') || names.includes('everything');
  const wantsUsual = names.length === 0 || names.includes('default');
  return Object.entries(c.client.isSentinel ? SENTINEL_SECTIONS : SECTIONS)
    .filter(([id, { usual, onlyByName }]) => names.includes(id) || (wantsAll && !onlyByName) || (wantsUsual && usual))
    .map(([, { title, fields }]) => sectionText(title, fields(c)));
}

function sectionText(title: string, fields: Fields): string {
  let text = `# ${title}\r\n`;
  for (const [name, value] of fields)
    text += `${name}:${typeof value === 'string' ? value.replace(/[\r\n]/g, ' ') : value}\r\n`;
  return text;
}

function info(c: CommandContext): void {
  const names = c.argv.strings(1).map((name) => name.toLowerCase());
  const { server, client } = c;
  if (names.join() === 'replication' && c.whole === c.argv && server.roles?.lacksRole(client)) {
    const text = () => sectionText(SECTIONS['replication'].title, replicationSection({ server, client }));
    c.defer(server.roles.assign(client).then(() => (out) => out.verbatim(text())));
    return;
  }
  const texts = sectionTexts(c, names);
  // `keysizes` walks all keys, so it is given only if it is named, and the reply is deferred.
  if (names.includes('keysizes') && !c.client.isSentinel)
    c.defer(
      keysizesSection(c).then(
        (fields) => (out) => out.verbatim([...texts, sectionText('Keysizes', fields)].join('\r\n')),
      ),
    );
  else c.out.verbatim(texts.join('\r\n'));
}

export const infoCommands: CommandSpec[] = [
  {
    name: 'info',
    arity: -1,
    flags: ['loading', 'stale'],
    categories: ['dangerous'],
    summary: 'Tells how the server is and what it has done, in sections.',
    since: '1.0.0',
    group: 'server',
    complexity: 'O(1)',
    syntax: '[section [section ...]]',
    tips: ['nondeterministic_output', 'request_policy:all_shards', 'response_policy:special'],
    history: [['7.0.0', 'Takes several sections.']],
    handler: info,
  },
];
