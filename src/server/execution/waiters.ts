/**
 * Keeps the *waiters* of the keys that this node coordinates, and wakes them. A waiter represents a client, of this
 * node or of another, that is blocked on a key (`blocking.ts`).
 *
 * When a key changes, one waiter is woken for each element, the oldest waiter first. Stream readers consume nothing, so
 * all of them are woken. A wake-up carries no element, and only makes the client's node run the command again.
 *
 * On a node that runs alone and in a cluster with a lead, a woken waiter goes before the next command on its key
 * (`waiter-turns.ts`). Without a lead most waiters are at other nodes, and each push would cost a round trip.
 *
 * This file has both ends of the two messages: AWAIT registers a waiter, and WAKE_WAITER wakes its client.
 */

import { AWAIT, sendMessage, WAKE_WAITER } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Command } from '../../commands/core/table.ts';
import { COLLECTIONS } from '../../crdt/collections/index.ts';
import { progressToken } from '../../crdt/collections/stream-index.ts';
import type { Items } from '../../crdt/core/items.ts';
import { NONE, STREAM } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { type Database, type KeyPlace, NO_LEAVES } from '../../store/keyspace/database.ts';
import type { InternalClient } from './internal-client.ts';
import type { Runner, Ticket } from './runner.ts';
import { nameOf, WaiterTurns } from './waiter-turns.ts';

type RunnerView = Pick<
  Runner,
  'keys' | 'store' | 'clock' | 'timers' | 'output' | 'table' | 'suspend' | 'retry' | 'dbOf'
>;

type ClusterView = Pick<Cluster, 'messages' | 'status' | 'ring' | 'routeOf'>;

/** If a woken waiter has not reacted within this many ms, the next waiter is woken in its place. */
const WAKE_TIMEOUT_MS = 1000;
/**
 * The interval at which a blocked client renews its registration with the coordinators, in ms. A coordinator drops a
 * waiter that has not been renewed for three intervals.
 */
export const RENEW_MS = 5000;

/** The actions of an AWAIT message: remove a waiter, register a new waiter, or renew a registration. */
export const REMOVE = 0;
export const REGISTER = 1;
export const RENEW = 2;

/** The commands that this node's own clients are blocked in, by the id of their waiters. */
interface LocalCommands {
  /** Runs the command again. Returns false if that must wait for long, as during a pause. */
  wake(id: number): boolean;
  /** Returns true if the command would certainly find nothing in the stream. */
  hasNothingIn(id: number, key: string, items: Items): boolean;
}

/** A coordinator's record of a client that is blocked on one of the coordinator's keys. */
interface Waiter {
  readonly id: number;
  /** The node that the client is connected to, or null for a client of this node. */
  readonly peer: Peer | null;
  readonly db: number;
  readonly key: string;
  readonly type: number;
  renewedAt: number;
  /** The time of the last wake-up in monotonic ms, or 0 if the waiter has not been woken since it last registered. */
  wokenAt: number;
  /** True if its command has run since the waiter last registered. It then takes nothing until it registers again. */
  hasRun: boolean;
  /** The stream's version token (`progressToken`) when this waiter was last woken, or '' if there is none. */
  versionToken: string;
}

/** The waiters of one key, oldest first, by `waiterName`. */
class WaiterList extends Map<string, Waiter> {
  /** The number of waiters that read a stream. */
  streamReaders = 0;
  /**
   * True if the key may hold something for a waiter, because a waiter has registered since the key was last seen in
   * memory, or because it had an element for a waiter then. Only such a key is read from disk for a check.
   */
  mayBeServed = false;
  /** True if the last check has stopped at a waiter that must follow the present turns. */
  awaitsTurns = false;

  add(waiter: Waiter): void {
    this.set(waiterName(waiter.peer, waiter.id), waiter);
    if (waiter.type === STREAM) this.streamReaders++;
  }

  remove(waiter: Waiter): void {
    this.delete(waiterName(waiter.peer, waiter.id));
    if (waiter.type === STREAM) this.streamReaders--;
  }
}

const waiterName = (peer: Peer | null, id: number) => `${peer?.id ?? ''}/${id}`;

export class Waiters {
  /** True if a key or database has changed and its waiters have not been checked yet. */
  isDue = false;
  readonly turns: WaiterTurns<Waiter, Ticket>;
  /** The waiters of each key, oldest first. The map's keys have the form `db:key`. */
  private readonly waiters = new Map<string, WaiterList>();
  /** The node that was last told about each key of this node's blocked commands. */
  private readonly registeredAt = new WeakMap<KeyPlace, Peer | null>();
  private readonly touchedKeys = new Map<string, { db: number; key: string }>();
  /** Work that a flush or a swap of databases has caused, and that runs at the next check of the waiters. */
  private readonly databaseTasks: (() => void)[] = [];
  private isChecking = false;
  private checksAtTickEnd = false;
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView | null;
  private readonly commands: LocalCommands;

  constructor(runner: RunnerView, cluster: ClusterView | null, commands: LocalCommands) {
    this.runner = runner;
    this.cluster = cluster;
    this.commands = commands;
    this.turns = new WaiterTurns(runner, this);
    cluster?.messages.on(AWAIT, (peer, { id, type, action, db, key }) =>
      this.registerWaiter(peer, id, type, action, db, key),
    );
    cluster?.messages.on(WAKE_WAITER, (_, id) => void commands.wake(id));
  }

  get isEmpty(): boolean {
    return this.waiters.size === 0;
  }

  get isAlone(): boolean {
    return this.cluster === null || this.cluster.status.isAlone;
  }

  private get givesTurns(): boolean {
    return this.isAlone || this.cluster!.ring.hasLead;
  }

  /** Wakes the waiters of changed keys if they go first. It is called before a command begins, if `isDue` is set. */
  serve(): void {
    if (this.givesTurns) this.checkTouchedKeys();
  }

  /** Ends the turn of a waiter whose command has just run on this node. */
  onWokenRan({ peer, onBehalfOf }: InternalClient, command: Command, argv: Argv, hasFailed: boolean): void {
    // After an error the command may go on waiting, which its node finds out first. `endTurns` then ends the turn.
    if (hasFailed && peer === null) return;
    const names = this.turns.namesOf(command, argv);
    // A forwarded command does not name its waiter, but a node runs its woken commands in the order of their wake-ups.
    const oldestOn = (name: string) =>
      this.turns
        .on(name)
        ?.values()
        .find((waiter) => waiter.peer === peer)?.id;
    const id = onBehalfOf?.suspension.blockId ?? names.map(oldestOn).find((one) => one !== undefined);
    if (id === undefined) return;
    for (const name of names) {
      const waiter = this.waiters.get(name)?.get(waiterName(peer, id));
      if (waiter === undefined) continue;
      waiter.hasRun = true;
      this.turns.end(waiter);
      // The command may have taken nothing of a key for which it was woken.
      if (waiter.wokenAt > 0 && waiter.type !== STREAM) this.onKeyChange(waiter.db, waiter.key);
    }
  }

  /** Ends the turns of a command of this node that can't run now. */
  endTurns(id: number, places: readonly KeyPlace[]): void {
    for (const { db, key } of this.turns.size > 0 ? places : []) {
      const waiter = this.waiters.get(nameOf(db.index, key))?.get(waiterName(null, id));
      if (waiter !== undefined) this.turns.end(waiter);
    }
  }

  /** Runs `task` at the next check of the waiters. */
  atNextCheck(task: () => void): void {
    this.databaseTasks.push(task);
    this.scheduleCheck();
  }

  /** Registers, renews or removes a waiter at the coordinator of a key, which may be this node. */
  notifyCoordinator(id: number, type: number, place: KeyPlace, action: number): void {
    const route = this.isAlone ? null : this.cluster!.routeOf(place.slot);
    const [peer, former] = [route?.coordinator ?? null, this.registeredAt.get(place)];
    // A waiter that stayed at a former coordinator would be woken in place of a real one when the key returns there.
    if (former !== undefined && former !== peer) this.notify(former, id, type, place, REMOVE);
    this.registeredAt.set(place, peer);
    this.notify(peer, id, type, place, action);
  }

  private notify(peer: Peer | null, id: number, type: number, { db, key }: KeyPlace, action: number): void {
    if (peer === null) this.registerWaiter(null, id, type, action, db.index, key);
    else if (sendMessage(peer.link, AWAIT, { id, action, type, db, key })) this.runner.output.wake();
  }

  private registerWaiter(peer: Peer | null, id: number, type: number, action: number, db: number, key: string): void {
    const name = nameOf(db, key);
    const list = this.waiters.get(name) ?? new WaiterList();
    const known = list.get(waiterName(peer, id));
    const isKnown = known?.peer === peer && known.type === type;
    const isNew = action === REGISTER || (action === RENEW && !isKnown);
    if (action === REMOVE) {
      if (known === undefined) return;
      this.remove(list, known);
      if (list.size === 0) this.waiters.delete(name);
      this.updateListening();
    } else if (!isKnown) {
      // A node that has restarted uses the ids of its earlier waiters again.
      if (known !== undefined) this.remove(list, known);
      list.add({ id, peer, db, key, type, renewedAt: this.now(), wokenAt: 0, hasRun: false, versionToken: '' });
      this.waiters.set(name, list);
      this.updateListening();
    } else {
      known.renewedAt = this.now();
      known.wokenAt = 0;
      known.hasRun = false;
      if (action === REGISTER) known.versionToken = '';
    }
    // Check the key now: an element may have arrived before the waiter registered, and a waiter that leaves may not
    // have taken the element that it was woken for. For a stream, only a new registration needs this check.
    if (isNew) list.mayBeServed = true;
    else if (type === STREAM) return;
    if (!this.isAlone) this.wakeWaitersOf(name, db, key);
    // A renewal during a check comes from a waiter that was just woken and found nothing, so no new check is needed.
    else if (action !== RENEW || !this.isChecking) this.onKeyChange(db, key);
  }

  private remove(list: WaiterList, waiter: Waiter): void {
    list.remove(waiter);
    this.turns.end(waiter);
  }

  private now(): number {
    return this.runner.clock.monotonic();
  }

  /** Subscribes to changes of keys while there is at least one waiter, and unsubscribes otherwise. */
  private updateListening(): void {
    this.runner.keys.listener.listenToChanges(this.onKeyChange, this.waiters.size > 0);
  }

  private readonly onKeyChange = (db: number, key: string): void => {
    const name = nameOf(db, key);
    if (!this.waiters.has(name)) return;
    this.touchedKeys.set(name, { db, key });
    this.scheduleCheck();
  };

  private scheduleCheck(): void {
    this.isDue = true;
    if (this.checksAtTickEnd || this.isChecking) return;
    this.checksAtTickEnd = true;
    this.runner.timers.endOfTick(() => {
      this.checksAtTickEnd = false;
      this.checkTouchedKeys();
    });
  }

  /**
   * Wakes the waiters of all changed keys. A woken command such as BLMOVE may change a key on which another client is
   * blocked, so the check repeats until nothing changes.
   */
  private checkTouchedKeys(): void {
    if (this.isChecking) return;
    this.isChecking = true;
    try {
      while (this.isDue) {
        this.isDue = false;
        for (const task of this.databaseTasks.splice(0)) task();
        const all = [...this.touchedKeys];
        this.touchedKeys.clear();
        for (const [name, { db, key }] of all) this.wakeWaitersOf(name, db, key);
      }
    } finally {
      this.isChecking = false;
    }
  }

  /** Wakes the clients that are blocked on streams of a flushed database, so that they notice the deletion. */
  onFlush(db: Database): void {
    for (const [name, list] of this.waiters) if (name.startsWith(nameOf(db.index, ''))) this.wakeStreamReaders(list);
  }

  private wakeStreamReaders(list: WaiterList): void {
    if (list.streamReaders > 0) for (const w of [...list.values()]) if (w.type === STREAM) this.wakeWaiter(w);
  }

  /** Wakes the waiters of one key: as many as the key has elements, and every stream reader that may find something. */
  private wakeWaitersOf(name: string, db: number, key: string): void {
    const list = this.waiters.get(name);
    if (list === undefined) return;
    const { keys } = this.runner;
    const place = this.runner.store.placeOf(keys.databases[db], key);
    if (!keys.isKnown(place.db, key, place.slot)) {
      if (list.mayBeServed) void this.checkFromDisk(list, place);
      return;
    }
    list.mayBeServed = list.awaitsTurns = false;
    const shard = keys.shard(place.db, place.slot);
    const o = shard.peek(key);
    if (o === undefined) {
      // The stream may have been deleted before its readers registered.
      this.wakeStreamReaders(list);
      return;
    }
    const type = keys.isLive(o) && COLLECTIONS[o.type] !== undefined ? o.type : NONE;
    let left = type === NONE ? 0 : o.state!.itemsOf(type)!.size;
    // A group read that finds nothing still writes to the stream, to record its consumer. The version token ignores
    // such writes, so that readers do not keep waking one another.
    let stream = type === STREAM ? o.state!.itemsOf(STREAM)! : null;
    const versionToken = stream === null || stream.isPartial || this.isAlone ? '' : progressToken(stream);
    const now = this.now();
    for (const waiter of list.values()) {
      if (left <= 0 && list.streamReaders === 0) return;
      // Only waiters that pop are limited by the number of elements. Stream readers consume nothing, and are also woken
      // when the stream is deleted.
      if (waiter.type !== STREAM) {
        if (waiter.type !== type || left <= 0 || waiter.hasRun) continue;
        left--;
        list.mayBeServed = true;
        if (waiter.wokenAt > 0) {
          // A waiter that has not reacted to its wake-up in time leaves its element to the next waiter.
          if (now - waiter.wokenAt > WAKE_TIMEOUT_MS) left++;
          continue;
        }
      } else if (
        (versionToken !== '' && versionToken === waiter.versionToken) ||
        (stream !== null && this.wouldFindNothing(waiter, key, stream))
      )
        continue;
      if (this.mustFollow(name, waiter)) {
        list.awaitsTurns = list.mayBeServed = true;
        return;
      }
      this.wakeWaiter(waiter, versionToken);
      // The waiter's command may have taken the entries for which the next one waits.
      if (stream !== null && waiter.peer === null) stream = shard.peek(key)?.state?.itemsOf(STREAM) ?? null;
    }
  }

  /**
   * Returns true if waking the waiter now would let it overtake one that has a turn. Waiters of other nodes share their
   * round trip, and a reader of a stream does not wait for one.
   */
  private mustFollow(name: string, { peer, type }: Waiter): boolean {
    const [first] = this.turns.on(name) ?? [];
    return first !== undefined && (first.peer === null || (peer === null && type !== STREAM));
  }

  /** Goes on with the check of a key whose last turn has ended. */
  onTurnsOver({ db, key }: Waiter): void {
    if (this.waiters.get(nameOf(db, key))?.awaitsTurns) this.onKeyChange(db, key);
  }

  /** Loads a key without its items, and checks its waiters before the key can leave memory again. */
  private async checkFromDisk(list: WaiterList, { db, key, slot }: KeyPlace): Promise<void> {
    const { keys, store } = this.runner;
    await store.keyCache.load([{ db, key, slot, leaves: NO_LEAVES }]).catch(() => {});
    // After a failed read, stream readers try for themselves. The other waiters get a new check at their next renewal.
    if (keys.isKnown(db, key, slot)) this.onKeyChange(db.index, key);
    else this.wakeStreamReaders(list);
    this.checkTouchedKeys();
  }

  /**
   * Returns true if the waiter's command would certainly find nothing in the stream. A node that gives turns checks its
   * waiters after every change, and uses this test to avoid useless runs.
   */
  private wouldFindNothing({ id, peer }: Waiter, key: string, items: Items): boolean {
    return peer === null && this.givesTurns && this.commands.hasNothingIn(id, key, items);
  }

  private wakeWaiter(waiter: Waiter, versionToken = ''): void {
    const { id, peer } = waiter;
    // A node of the last release does not tell its woken commands from others.
    const isAwaited = waiter.wokenAt === 0 && !waiter.hasRun && (peer === null || (peer.isHealthy && !peer.isOlder));
    if (isAwaited && this.givesTurns) this.turns.begin(waiter, nameOf(waiter.db, waiter.key));
    waiter.versionToken = versionToken;
    waiter.wokenAt = this.now();
    const isWoken = peer === null ? this.commands.wake(id) : sendMessage(peer.link, WAKE_WAITER, id);
    if (!isWoken) this.turns.end(waiter);
    else if (peer !== null) this.runner.output.wake();
  }

  /** Drops the waiters of peers that are unhealthy or have stopped renewing. */
  dropAbandoned(now: number): void {
    for (const [name, list] of this.waiters) {
      for (const w of list.values())
        if (w.peer !== null && (!w.peer.isHealthy || now - w.renewedAt >= 3 * RENEW_MS)) this.remove(list, w);
      if (list.size === 0) this.waiters.delete(name);
    }
    this.updateListening();
  }
}
