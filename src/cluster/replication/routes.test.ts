// @isolation simulated @quick
/** Tests the coordinators and replica sets of partitions, given only a ring and this node's view of its peers. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Layout } from '../../ring/layout.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Journal } from '../../store/journal/journal.ts';
import type { Link } from '../bus/link.ts';
import { Peer, type Peers } from '../bus/peers.ts';
import { Ring } from '../membership/ring-state.ts';
import { MajorityKeys } from './majority-keys.ts';
import { type Route, type RouteDeps, Routes } from './routes.ts';

const idOf = (n: number) => n.toString(16).padStart(40, '0');

/**
 * A cluster of nodes 1 to n, seen from node 1. Its partitions are spread unevenly and prefer the nodes in varying
 * order.
 */
function layout(version: number, members: number, partitions: number): Layout {
  return {
    version,
    partitions,
    members: Array.from({ length: members }, (_, i) => ({
      id: idOf(i + 1),
      host: `h${i}`,
      zone: '',
      weight: 1,
      bus: '',
      client: '',
    })),
    owners: Array.from({ length: partitions }, (_, p) => (Math.imul(p + 1, 2654435761) >>> 13) % members),
  };
}

class World {
  readonly self = idOf(1);
  readonly ring = new Ring(3);
  readonly byId = new Map<string, Peer>();
  readonly peers = {
    epoch: 0,
    byId: this.byId,
    get: (id: string) => this.byId.get(id)!,
    isHealthy: (id: string) => id === this.self || this.byId.get(id)!.isHealthy,
  };
  readonly journal = { failure: null as string | null };
  readonly options = { r: 2, w: 2, writeMin: () => 1, readMin: () => 1, durable: () => 0, evicts: () => false };
  readonly behind = new Set<string>();
  readonly deps: RouteDeps;
  readonly routes: Routes;
  readonly partitions: number;

  constructor(members: number, partitions = 1024) {
    this.partitions = partitions;
    for (let i = 2; i <= members; i++) {
      const peer = new Peer(idOf(i));
      this.byId.set(peer.id, peer);
      this.set(peer, true);
    }
    this.ring.advance(layout(1, members, partitions));
    this.deps = {
      ring: this.ring,
      peers: this.peers as unknown as Peers,
      journal: this.journal as unknown as Journal,
      self: this.self,
      options: this.options,
      readiness: {
        rank: (id) => (this.behind.has(id) ? 'avoid' : 'ready'),
        isAvoided: (id) => this.behind.has(id),
        objections: () => 1,
        isRelayed: () => false,
        avoidsNobody: false,
        warmingPattern: () => '',
      },
    };
    this.routes = new Routes(this.deps);
  }

  set(peer: Peer, well: boolean): void {
    peer.link = well ? ({} as Link) : null;
    peer.state = well ? 'alive' : 'down';
    peer.clock = 0;
    this.peers.epoch++;
  }

  all(): Route[] {
    return Array.from({ length: this.partitions }, (_, p) => this.routes.of(p));
  }

  /** Returns the expected coordinator of a partition: the first healthy node of its preference list. */
  coordinatorOf(p: number): string {
    return this.ring.preferenceList(p).find((id) => this.peers.isHealthy(id))!;
  }

  check(): void {
    for (let p = 0; p < this.partitions; p++) {
      const route = this.routes.of(p);
      assert.equal(route.coordinator?.id ?? this.self, this.coordinatorOf(p));
      assert.equal(this.routes.coordinates(p), this.coordinatorOf(p) === this.self);
      assert.equal(route.isHome, this.ring.homes(p).includes(this.self));
      const others = this.ring.homes(p).filter((id) => id !== this.self && this.peers.isHealthy(id));
      for (const id of others) assert.ok(route.write.targets.some((x) => x.id === id));
      for (const x of route.read.targets) assert.ok(others.includes(x.id));
    }
  }
}

test('three nodes have three routes, whatever the orders in which partitions prefer them', () => {
  const w = new World(3);
  w.check();
  const all = w.all();
  const orders = new Set(Array.from({ length: w.partitions }, (_, p) => w.ring.homes(p).join()));
  assert.equal(orders.size, 6, 'the layout has all orders');
  assert.equal(new Set(all).size, 3);
  assert.equal(new Set(all.map((r) => r.write)).size, 1);
  assert.equal(new Set(all.map((r) => r.read)).size, 1);
  assert.equal(all[0].conditionalWrite, all[0].write, 'nobody stands in');
});

test('a lagging node coordinates nothing while another home replica is healthy, and is asked last', () => {
  const w = new World(4);
  const lagging = idOf(2);
  w.behind.add(lagging);
  w.peers.epoch++;
  for (let p = 0; p < w.partitions; p++) {
    const { coordinator, read } = w.routes.of(p);
    assert.notEqual(coordinator?.id, lagging);
    assert.ok(w.ring.homes(p).includes(coordinator?.id ?? w.self), 'it is a home all the same');
    if (read.targets.some((x) => x.id === lagging)) assert.equal(read.spares.length, 0, 'there was another to ask');
  }
  // If all nodes are lagging, there is no reason to prefer any of them.
  for (let i = 1; i <= 4; i++) w.behind.add(idOf(i));
  w.peers.epoch++;
  w.check();
});

test('coordinators that evict unused keys see each read', () => {
  const w = new World(5);
  w.options.evicts = () => true;
  w.peers.epoch++;
  w.check();
  const elsewhere = w.all().filter((r) => r.isHome && r.coordinator !== null);
  assert.ok(elsewhere.length > 100);
  for (const r of elsewhere) assert.deepEqual(r.read.targets, [r.coordinator]);
});

test('a route is recomputed when the health of a peer changes, and only then', () => {
  const w = new World(3);
  const before = w.all();
  assert.deepEqual(new Set(w.all()), new Set(before));
  w.set(w.byId.get(idOf(2))!, false);
  w.check();
  const after = w.all();
  for (const r of after) assert.ok(!before.includes(r));
  // The remaining two nodes coordinate all partitions.
  assert.equal(new Set(after).size, 2);
  assert.deepEqual(after[0].write.absentOwners, [idOf(2)]);
});

test('partitions with other homes do not share a route, and those with the same do', () => {
  const w = new World(6, 4096);
  w.check();
  const names = new Map<Route, string>();
  const routes = new Map<string, Route>();
  for (let p = 0; p < w.partitions; p++) {
    const name = `${w.coordinatorOf(p)}|${[...w.ring.homes(p)].sort().join()}`;
    const route = w.routes.of(p);
    assert.equal(names.get(route) ?? name, name);
    assert.equal(routes.get(name) ?? route, route);
    names.set(route, name);
    routes.set(name, route);
  }
  assert.ok(names.size > 20);
});

test('each unreachable home replica gets the next healthy node as its fallback', () => {
  const w = new World(6);
  const gone = idOf(4);
  w.set(w.byId.get(gone)!, false);
  w.check();
  let seen = 0;
  for (let p = 0; p < w.partitions; p++) {
    const homes = w.ring.homes(p);
    const { write, conditionalWrite } = w.routes.of(p);
    if (!homes.includes(gone)) {
      assert.equal(conditionalWrite, write);
      continue;
    }
    seen++;
    assert.deepEqual(
      write.absentOwners.filter((x) => x !== gone),
      [],
    );
    const hinted = write.targets.filter((_, i) => write.hintFor[i] !== null);
    if (homes.includes(w.self)) {
      const names = conditionalWrite.targets.map((x) => x.id);
      assert.deepEqual(
        names,
        homes.filter((id) => id !== gone && id !== w.self),
        'a conditional write uses no fallback while enough home replicas respond',
      );
      const first = w.ring.preferenceList(p).find((id) => !homes.includes(id) && w.peers.isHealthy(id));
      assert.deepEqual(
        hinted.map((x) => x.id),
        [first],
      );
    } else assert.deepEqual(hinted, [], 'this node stands in itself');
  }
  assert.ok(seen > 100);
});

test('a moving partition has a route of its own, with a quota among the new homes, until they have confirmed', () => {
  const w = new World(3);
  const joined = new Peer(idOf(4));
  w.byId.set(joined.id, joined);
  w.set(joined, true);
  w.all();
  w.ring.advance(layout(2, 4, w.partitions));
  w.check();
  const moving = w.ring.movingPartitions();
  assert.ok(moving.length > 100);
  for (const p of moving) {
    const { write } = w.routes.of(p);
    assert.equal(write.quotas.length, 2);
    assert.ok(write.targets.includes(joined));
    assert.ok(!w.routes.of(p).read.targets.includes(joined), 'it does not serve yet');
  }
  const p = moving[0];
  w.ring.confirm(p, joined.id);
  assert.equal(w.routes.of(p).write.quotas.length, 1);
});

test('while N changes, a majority key needs a majority of the replicas that still serve it', () => {
  const w = new World(5, 16);
  const majorityKeys = new MajorityKeys(w.routes, w.deps);
  majorityKeys.setPatterns(['*']);
  const minimums = () => [majorityKeys.routesOf('k').of(0).write.min, majorityKeys.routesOf('k').of(0).read.min];
  for (const [version, n, before, after] of [
    [2, 5, 2, 3],
    [3, 3, 3, 2],
  ]) {
    w.ring.advance(layout(version, 5, w.partitions), n);
    assert.deepEqual(minimums(), [before, before]);
    assert.equal(w.routes.of(0).write.quotas.length, 2, 'a write also needs a quorum of the future replicas');
    for (const id of w.ring.confirmingHomes(0)) w.ring.confirm(0, id);
    assert.deepEqual(minimums(), [after, after]);
  }
});

test('a node whose disk refuses writes coordinates only if there is no other', () => {
  const w = new World(2, SLOTS);
  w.journal.failure = 'full';
  w.peers.epoch++;
  assert.ok(w.all().every((r) => r.coordinator?.id === idOf(2)));
  w.set(w.byId.get(idOf(2))!, false);
  assert.ok(w.all().every((r) => r.coordinator === null && !r.isUnreachable));
});
