/** Declares the figures (`figures.ts`) that Gramme adds to Redis's sections of `INFO`, and the section `events`. */
import { VERSION } from '../../base/version.ts';
import { bytesOf } from '../../config/file-text.ts';
import { WAIT_REASONS, type WaitReason } from '../../connection/wait-reasons.ts';
import type { Server } from '../../services/context.ts';
import { eventLine } from '../../services/stats/history.ts';
import { whyNotReady } from '../../services/writability.ts';
import { clusterSize, knownNodes } from '../cluster/cluster.ts';
import { counter, type Differences, field, gauge, MEMBER, NODE, type Source, table } from './figures.ts';
import { type DiskRoom, diskRoomOf } from './vitals.ts';

/** Returns the names of Redis's files in `dir` as one line of bytes, which is empty if there are none. */
export function leftoverNames({ config }: Server): string {
  const names = config.leftovers().map(({ name }) => name);
  return bytesOf(names.join(', ')).replace(/[\r\n]/g, ' ');
}

const PAUSE: Source<{ ms: number; writesOnly: boolean }> = {
  needs: 'nothing',
  of: ({ server: { clientPause }, now }) => ({
    ms: Math.max(0, Math.ceil(clientPause.untilMs - now)),
    writesOnly: clientPause.writesOnly,
  }),
};

const READINESS: Source<{ whyNot: string | null }> = {
  needs: 'nothing',
  of: ({ server }) => ({ whyNot: whyNotReady(server) }),
};

const DISK: Source<DiskRoom> = { needs: 'disk', of: ({ server }) => diskRoomOf(server) };

/** The metrics of the disk in their own units. They are NaN until the disk has been measured. */
function ofDisk(name: string, read: (room: DiskRoom) => number): Differences {
  const measured = (room: DiskRoom | null) => (room === null ? Number.NaN : read(room));
  return { name, read: (server) => measured(diskRoomOf(server)) };
}

/** The states of all other known nodes. A node that has never been a peer counts as down. */
const OTHERS: Source<string[]> = {
  needs: 'cluster',
  of({ server: { routing } }) {
    if (routing === null) return null;
    const { peers, self } = routing.cluster;
    return knownNodes(routing.cluster).flatMap((id) => (id === self ? [] : (peers.byId.get(id)?.state ?? 'down')));
  },
};
const count = (states: readonly string[], wanted: string) => states.filter((state) => state === wanted).length;

/** Unlike its field, such a metric counts only the nodes that the failure detector has met. */
const ofPeers = (state: string): Differences => ({
  read: ({ routing }) => [...routing!.cluster.peers.byId.values()].filter((peer) => peer.state === state).length,
});

/** `info.ts` puts each table at its place among Redis's fields. */
// biome-ignore format: the formatter would give each argument of a long row a line of its own
export const NODE_FIGURES = {
  version: table('The process', NODE, [
    field('gramme_version', () => VERSION,
      'The release of Gramme. `redis_version` is the release of Redis that it imitates.'),
  ]),
  runtime: table('The process', NODE, [
    field('runtime', (s) => s.host.runtime, 'The JavaScript runtime and its version.'),
  ]),
  id: table('The process', NODE, [
    field('node_id', (s) => s.nodeId, 'The id of the node, which it keeps in its data directory.'),
  ]),
  startCommand: table('The process', NODE, [
    field('start_command', (s) => Buffer.from(s.host.startCommand ?? '').latin1Slice(),
      'The shell command that starts this node again, without secrets; empty if it is embedded.'),
  ]),
  zone: table('The process', NODE, [
    field('availability_zone', (s) => s.config.get('availability-zone') || s.config.get('cluster-zone'),
      'The value of `availability-zone`, or else of `cluster-zone`.'),
  ]),
  pause: table('Paused clients', PAUSE, [
    field('paused_reason', (p) => (p.ms === 0 ? 'none' : 'client_pause'),
      '`client_pause` during a pause, otherwise `none`.'),
    field('paused_actions', (p) => (p.ms === 0 ? 'none' : p.writesOnly ? 'write' : 'all'),
      'The commands that are held back: `all`, `write` or `none`.'),
    field('paused_timeout_milliseconds', (p) => p.ms, 'The time until the pause ends.'),
  ]),
  sessions: table('Sessions', NODE, [
    gauge('sessions', (s) => s.sessions.stats.open, 'The connections that have a session.'),
    counter('sessions_opened', (s) => s.sessions.stats.opened, 'The sessions that clients have opened.'),
    field('verdicts_reply', (s) => s.sessions.verdicts.reply,
      'The unanswered requests that had run, and got their replies.'),
    field('verdicts_again', (s) => s.sessions.verdicts.again, 'Those that had not run, and were sent again.'),
    field('verdicts_skipped', (s) => s.sessions.verdicts.skipped,
      'Those that had not run, but were overtaken by a later write.'),
    field('verdicts_doubt', (s) => s.sessions.verdicts.doubt, 'Those that stayed in doubt.'),
  ]),
  waits: table('Waiting commands', NODE, Object.entries(WAIT_REASONS).map(([reason, what]) =>
    field(`waiting_${reason}`, (s: Server) => s.stats.waiting[reason as WaitReason], `They wait for ${what}.`),
  )),
  heap: table('The heap', NODE, [
    field('mem_heap_limit', (s) => s.host.heapLimitBytes(), 'The size in bytes to which the JavaScript heap may grow.'),
  ]),
  readiness: table('Health', READINESS, [
    field('ready', (r) => r.whyNot === null, '1 if the node is [ready](../MONITORING.md#probes), otherwise 0.'),
    field('not_ready', (r) => r.whyNot ?? '', 'Why the node is not ready.'),
  ]),
  troubles: table('Health', NODE, [
    field('cluster_trouble', (s) => s.whyIncomplete ?? '', "Why this node may not show all of its cluster's keys."),
    gauge('clock_trouble', (s) => s.clockTrouble ?? '',
      'What is wrong with the clock of this node or of a peer. The metric is 1 while something is.',
      { read: (s) => Number(s.clockTrouble !== null) }),
    gauge('clock_error_ms', (s) => Math.round(s.store.time.wallErrorMs),
      "How far this machine's clock is ahead of the time that the node uses.",
      { name: 'clock_error_seconds', read: (s) => s.store.time.wallErrorMs / 1000 }),
    field('redis_files', leftoverNames,
      "[Redis's files](../MIGRATING.md#take-over-a-directory) that still lie in `dir`."),
  ]),
  diskTrouble: table('Health', NODE, [
    field('disk_trouble', (s) => s.store.journal.failure ?? '', 'Why the disk refuses writes.'),
  ]),
  disk: table('Health', DISK, [
    gauge('disk_size_bytes', (d) => d.sizeBytes, 'The size of the file system that has the data.'),
    gauge('disk_free_bytes', (d) => d.freeBytes,
      'The free space that the node may use on the file system that has the data.'),
    gauge('disk_used_percent', (d) => d.usedPercent.toFixed(2),
      'The used share of the file system that has the data, as `df` counts it.',
      ofDisk('disk_used_ratio', (d) => d.usedPercent / 100)),
    gauge('disk_full_in_seconds', (d) => d.secondsLeft ?? -1,
      'The time until the disk is full at the present rate; -1 without a forecast, or +Inf in the metric.',
      ofDisk('disk_full_in_seconds', (d) => d.secondsLeft ?? Infinity)),
  ]),
  size: table('Peers and the bus', MEMBER, [
    field('cluster_known_nodes', (m) => knownNodes(m.cluster).filter((id) => id !== m.cluster.self).length + 1,
      'Nodes that this node knows, including itself.'),
    field('cluster_size', (m) => clusterSize(m.cluster), 'Nodes that own partitions.'),
  ]),
  peers: table('Peers and the bus', OTHERS, [
    gauge('peers_alive', (states) => count(states, 'alive'),
      'Other nodes that this node believes healthy.', ofPeers('alive')),
    gauge('peers_suspect', (states) => count(states, 'suspect'),
      'Other nodes that have not answered in time.', ofPeers('suspect')),
    gauge('peers_down', (states) => count(states, 'down'), 'Other nodes that are unreachable.', ofPeers('down')),
  ]),
  bus: table('Peers and the bus', MEMBER, [
    field('bus_links', (m) => [...m.cluster.bus.links()].length, 'Open connections with other nodes.'),
    counter('bus_bytes_in', (m) => m.cluster.bus.stats.bytesIn, 'Bytes received from other nodes.'),
    counter('bus_bytes_out', (m) => m.cluster.bus.stats.bytesOut, 'Bytes sent to other nodes.'),
    counter('bus_frames_in', (m) => m.cluster.bus.stats.framesIn, 'Frames (messages) received from other nodes.'),
    counter('bus_frames_out', (m) => m.cluster.bus.stats.framesOut, 'Frames sent to other nodes.'),
    field('bus_queue_full', (m) => m.cluster.bus.stats.full,
      "Times that a message did not fit into a slow peer's queue, and had to wait."),
  ]),
  events: table('Events', NODE, [
    field('event<n>', (s) => s.history.events.map((event) => eventLine(event)),
      "One entry of the node's [list of events](../MONITORING.md#what-happened)."),
  ]),
};
