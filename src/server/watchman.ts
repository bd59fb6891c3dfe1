/**
 * Polls the node's state twice a second, and records changes (such as a full disk or a peer that went down) as events
 * in the history that `gramme status` shows. Because the watchman polls, the parts that it watches need not know about
 * the history.
 */

import { addressOf } from '../base/address.ts';
import { VERSION } from '../base/version.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { hasSingleCoordinator } from '../commands/admin/vitals.ts';
import { groupsOf } from '../commands/cluster/groups.ts';
import { clusterOf, stateOf } from '../commands/cluster/ring-facts.ts';
import type { Server } from '../services/context.ts';
import type { EventKind } from '../services/stats/history.ts';

const POLL_MS = 500;
/**
 * The time that a node needs after its start to connect to the others, in ms. Peers, key groups and sites that are
 * still unavailable during this time are not recorded.
 */
const STARTUP_MS = 10_000;
/**
 * A key group or a site must be unavailable for this many ms before that is recorded. Shorter outages are common,
 * because a node suspects its peers after each stall of its own.
 */
const LASTING_MS = 2000;
/** A stall of the event loop is recorded as an event if it lasts this many ms. Shorter stalls are only counted. */
const LONG_STALL_MS = 1000;

export class Watchman {
  private readonly server: Server;
  /** The last observed state of each watched subject, by a name such as `disk` or `node <id>`. */
  private readonly seen = new Map<string, string>();
  private readonly unavailableSince = new Map<string, number>();
  private members: readonly string[] | null = null;
  private startedAt = 0;
  private polledAt = Number.NEGATIVE_INFINITY;

  constructor(server: Server) {
    this.server = server;
  }

  start(): void {
    const { history, delays, nodeId, clock } = this.server;
    this.startedAt = clock.monotonic();
    history.addressOf = (id) => {
      const endpoint = clusterOf(this.server) && this.server.endpoints.of(id, null);
      return endpoint?.port ? addressOf(endpoint) : '';
    };
    const last = history.events.findLast(({ kind }) => kind === 'started' || kind === 'stopped');
    const how = last?.kind === 'started' ? ', after a crash or a kill' : '';
    history.note('started', `has started with version ${VERSION}${how}`, nodeId);
    history.save();
    delays.onStall = (ms) => {
      if (ms >= LONG_STALL_MS) history.note('stalled', `was stalled for ${(ms / 1000).toFixed(1)} s`, nodeId);
    };
  }

  async stop(): Promise<void> {
    const { history, nodeId } = this.server;
    history.note('stopped', 'was stopped', nodeId);
    await history.close();
  }

  poll(): void {
    const { clock, store, diskTrend, history } = this.server;
    const now = clock.monotonic();
    if (now - this.polledAt < POLL_MS) return;
    this.polledAt = now;
    const { disk } = store.journal.room;
    if (disk !== undefined) diskTrend.add(now, disk.free);
    this.checkSelf();
    const cluster = clusterOf(this.server);
    if (cluster !== null) this.checkOthers(cluster, now);
    history.save();
  }

  /**
   * Stores the current state of a watched subject. Returns the previous state if it differs, and null if nothing has
   * changed. The initial state of every subject is ''.
   */
  private changeOf(subject: string, state: string): string | null {
    const before = this.seen.get(subject) ?? '';
    this.seen.set(subject, state);
    return before === state ? null : before;
  }

  private checkSelf(): void {
    const { store, history, nodeId, clockTrouble } = this.server;
    // The reason may contain a number that keeps changing, so only the beginning and the end of a problem are recorded.
    const follow = (kind: EventKind, why: string | null, begins: string, ends: string) => {
      if (this.changeOf(kind, why === null ? '' : 'trouble') !== null)
        history.note(kind, why === null ? ends : `${begins}: ${why}`, nodeId);
    };
    follow('disk', store.journal.failure, 'refuses writes', 'accepts writes again');
    follow('damage', store.trouble, 'has damaged data', 'no longer has damaged data');
    follow('clock', clockTrouble, 'reports a clock problem', 'no longer reports a clock problem');
    const { healedRows } = store.damage;
    if (this.changeOf('healed', healedRows === 0 ? '' : String(healedRows)) !== null)
      history.note(
        'damage',
        `has replaced damaged keys with good copies from other nodes: ${healedRows} since it started`,
        nodeId,
      );
  }

  private checkOthers(cluster: Cluster, now: number): void {
    const isStarting = now - this.startedAt < STARTUP_MS;
    /**
     * Calls `note` if a subject's state has changed. The first state seen after a start is not recorded, because it
     * began earlier and other nodes have recorded it.
     */
    const follow = (subject: string, state: string, isAvailable: boolean, note: () => void) => {
      if (isStarting && !isAvailable && !this.seen.has(subject)) return;
      if (this.changeOf(subject, state)) note();
    };
    const followLasting: typeof follow = (subject, state, isAvailable, note) => {
      const since = this.unavailableSince.get(subject) ?? now;
      if (isAvailable) this.unavailableSince.delete(subject);
      else this.unavailableSince.set(subject, since);
      if (isAvailable || now - since >= LASTING_MS) follow(subject, state, isAvailable, note);
    };
    const { history, sites } = this.server;
    this.checkMembers(cluster);
    for (const id of cluster.ring.members) {
      if (id === cluster.self) continue;
      const isUp = cluster.peers.isHealthy(id);
      // A peer that is only suspected is not recorded, because suspicions are often wrong.
      if (!isUp && !['down', 'cut'].includes(stateOf(cluster, id))) continue;
      const kind = isUp ? 'up' : 'down';
      follow(`node ${id}`, kind, isUp, () => history.note(kind, `is ${kind}`, id));
    }
    for (const { name, state, coordinator } of groupsOf(this.server)) {
      const text = state === 'serving' ? `coordinates the group ${name}` : `the group ${name} is unavailable: ${state}`;
      const node = state === 'serving' ? coordinator : '';
      followLasting(`group ${name}`, node || 'none', node !== '', () => history.note('group', text, node));
    }
    for (const { id, name, state } of sites?.mayExist ? sites.status() : []) {
      const words = state === 'unreachable' || state === 'forgotten' ? state : 'reachable';
      followLasting(`site ${id}`, words, words === 'reachable', () =>
        history.note('site', `the site ${name} is ${words}`),
      );
    }
    const one = hasSingleCoordinator(this.server) ? 'one' : '';
    if (this.changeOf('coordinators', one) !== null)
      history.note(
        'coordinators',
        one ? 'one node coordinates all keys' : 'each node coordinates its share of the keys',
      );
  }

  private checkMembers({ ring, self }: Cluster): void {
    const { history } = this.server;
    const [before, now] = [this.members, ring.members];
    this.members = now;
    if (before === null || before === now) return;
    for (const id of before) {
      if (now.includes(id)) continue;
      history.note('left', 'is no longer a member', id);
      this.seen.delete(`node ${id}`);
    }
    // A joining node sees all members as new, so it records only its own join.
    const isJoining = !before.includes(self);
    for (const id of now)
      if (!before.includes(id) && (!isJoining || id === self)) history.note('joined', 'has joined', id);
  }
}
