// @isolation simulated @quick
/**
 * Tests both sides of the lease protocol with fake links and a fake clock, including every way in which a lease ends.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import { encodeState } from '../../crdt/state/encoding.ts';
import { KeyState } from '../../crdt/state/state.ts';
import type { Timers } from '../../ports/clock.ts';
import { slotOf } from '../../ring/slots.ts';
import { CommandScope } from '../../store/keyspace/command-scope.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import type { Store } from '../../store/store.ts';
import type { Link } from '../bus/link.ts';
import * as m from '../bus/messages.ts';
import { Peer } from '../bus/peers.ts';
import type { LeaseRequest } from './lease-request.ts';
import { Leases } from './leases.ts';
import { LockTable } from './lock-table.ts';
import { ASK_MS, COMMIT_MS, GRANT_MS, PINNED_MS } from './protocol.ts';

const DB = { index: 0 };
const soon = () => new Promise<void>((resolve) => setImmediate(resolve));
const NAMES: Record<number, string> = {
  [m.ASK_LEASE]: 'ASK_LEASE',
  [m.LEASE_GRANTED]: 'LEASE_GRANTED',
  [m.PIN]: 'PIN',
  [m.PINNED]: 'PINNED',
  [m.RETURN]: 'RETURN',
  [m.RECALL.kind]: 'RECALL',
};

let now = 0;
let frames: string[] = [];
let nodes: Node[] = [];
/** The kinds of frames that are held in flight and not delivered. */
let held: Set<string>;
let onTheirWay: (() => void)[] = [];

function reset(): void {
  now = 1000;
  frames = [];
  nodes = [];
  held = new Set();
  onTheirWay = [];
}

/** Declares a test that begins with no nodes and no frames. */
function story(name: string, tell: () => unknown): void {
  test(name, async () => {
    reset();
    await tell();
  });
}

/** A fake node that has only leases. It coordinates the keys that begin with its name. */
class Node {
  readonly locks = new LockTable();
  readonly leases: Leases;
  readonly peers = new Map<Node, Peer>();
  readonly merged: string[] = [];
  readonly reads: string[] = [];
  inSync = true;
  serves = true;
  /** While this promise is set, the node has uncommitted writes. */
  open: Promise<void> | null = null;
  /** While this list is set, the node has not applied the writes that it received, and callbacks wait here. */
  behind: (() => void)[] | null = null;
  /** The keys of which this node has newer state than the others. */
  readonly newerState = new Set<string>();
  /** Each key's flags for OBJECT ENCODING. */
  readonly encodings = new Map<string, number>();
  readonly name: string;

  constructor(name: string) {
    this.name = name;
    const keys = {
      databases: [DB],
      partitionOf: (slot: number) => slot,
      isResident: () => true,
      isKnown: () => true,
      packed: { findKey: () => NOT_PACKED },
      shard: () => ({ has: () => true }),
      partialKeys: { at: () => null },
      scope: new CommandScope(),
      withoutUse: (_: unknown, lookUp: () => unknown) => lookUp(),
      objectOf: (_: unknown, key: string) =>
        this.newerState.has(key)
          ? { contextHash: () => 7, state: { bytes: 0, eventsMissedBy: () => null }, copyState: () => new KeyState() }
          : null,
      encodingFlags: ({ key }: KeyPlace) => this.encodings.get(key) ?? 0,
      setEncodingFlags: ({ key }: KeyPlace, encodings: number) => this.encodings.set(key, encodings),
    };
    const encode = async (w: ByteWriter, state: KeyState) => encodeState(w, state, false);
    const keyCache = { load: async () => {}, pin: () => () => {}, eviction: { isOn: false } };
    const store = { keys, placeOf: (_: unknown, key: string) => place(key), keyCache, slicer: { encode } };
    this.leases = new Leases({
      beforeRequest: () => {},
      dropCopy: () => {},
      isReplica: () => true,
      store: store as unknown as Store,
      self: name,
      peers: { commandTime: (x: number) => x },
      clock: { now: () => 1_700_000_000_000 + now, monotonic: () => now },
      timers: {} as Timers,
      locks: this.locks,
      mayGrant: () => this.serves,
      isInSync: () => this.inSync,
      read: async (p) => this.reads.push(p.key),
      whenDecided: () => this.open,
      flush: () => {},
      sendAll: async () => true,
      merge: (p) => this.merged.push(p.key),
      whenTaken: (_, tell) => (this.behind === null ? tell() : this.behind.push(tell)),
      wake: () => {},
    });
    for (const other of nodes) {
      connect(this, other);
      connect(other, this);
    }
    nodes.push(this);
  }

  peer(other: Node): Peer {
    return this.peers.get(other)!;
  }

  /** Starts acquiring keys. Keys that begin with this node's name are local, and the others need leases. */
  acquireKeys(keys: string[], age = 0): Asked {
    const mine = (key: string) => key[0] === this.name;
    const grantedKeys = new Map<Peer, KeyPlace[]>();
    for (const key of keys.filter((k) => !mine(k))) {
      const peer = this.peer(nodes.find((n) => n.name === key[0])!);
      grantedKeys.set(peer, [...(grantedKeys.get(peer) ?? []), place(key)]);
    }
    const asked: Asked = { fate: 'waits', transaction: null, unleased: [] };
    this.leases.holder.acquireKeys(
      {
        own: keys.filter(mine).map(place),
        grantedKeys,
        age,
        toRead: (unleased) => unleased,
        read: async (places) => {
          asked.unleased = places.map((p) => p.key);
        },
      },
      {
        onReady: (t) => {
          asked.fate = 'ready';
          asked.transaction = t;
        },
        onPutBack: (t) => {
          asked.fate = 'put back';
          asked.transaction = t;
        },
        onError: () => {
          asked.fate = 'failed';
        },
      },
    );
    return asked;
  }
}

interface Asked {
  fate: string;
  transaction: LeaseRequest | null;
  unleased: string[];
}

function place(key: string): KeyPlace {
  return { db: DB as KeyPlace['db'], key, slot: slotOf(key) };
}

function connect(from: Node, to: Node): void {
  const peer = new Peer(to.name);
  peer.state = 'alive';
  peer.clock = 0;
  const send = (kind: number, buf: Buffer, start: number, end: number) => {
    const bytes = Buffer.from(buf.subarray(start, end));
    const name = `${NAMES[kind]} ${from.name}>${to.name}`;
    const arrive = () => {
      frames.push(name);
      take(to, to.peer(from), kind, new ByteReader(bytes));
    };
    if (held.has(NAMES[kind])) onTheirWay.push(arrive);
    else queueMicrotask(arrive);
    return true;
  };
  peer.link = { send } as unknown as Link;
  from.peers.set(to, peer);
}

function take(at: Node, peer: Peer, kind: number, r: ByteReader): void {
  const { leases } = at;
  if (kind === m.ASK_LEASE) leases.grantor.onLeaseRequest(peer, r);
  else if (kind === m.LEASE_GRANTED) leases.holder.onGranted(peer, r);
  else if (kind === m.PIN) leases.grantor.onPin(peer, r);
  else if (kind === m.PINNED) leases.holder.onPinned(peer, r);
  else if (kind === m.RETURN) leases.grantor.onReturn(peer, r);
  else leases.holder.onRecall(peer, m.RECALL.payload.read(r));
}

function release(): void {
  held.clear();
  for (const arrive of onTheirWay.splice(0)) arrive();
}

const isHeld = (node: Node, key: string) => node.locks.isHeld(place(key));

function nothingLeft(): void {
  for (const n of nodes) {
    assert.equal(n.locks['locks'].size, 0, `${n.name} holds keys`);
    assert.equal(n.leases.outstanding, 0);
  }
}

story('a single grantor pins the lease at once, and unlocks the key when the lease is returned', async () => {
  const [a, b] = [new Node('a'), new Node('b')];
  const asked = a.acquireKeys(['a1', 'b1']);
  await soon();
  assert.equal(asked.fate, 'ready');
  assert.deepEqual(frames, ['ASK_LEASE a>b', 'LEASE_GRANTED b>a']);
  assert.deepEqual([isHeld(a, 'a1'), isHeld(b, 'b1')], [true, true]);
  assert.equal(a.leases.holder.mayRun(asked.transaction!), true);
  a.leases.holder.giveBack(asked.transaction!);
  await soon();
  nothingLeft();
  assert.deepEqual([b.leases.stats.given, a.leases.stats.taken], [1, 1]);
});

story('the encoding of a key passes to the lease holder, and back to the grantor', async () => {
  const a = new Node('a');
  const b = new Node('b');
  b.encodings.set('b1', 1);
  const asked = a.acquireKeys(['b1', 'b2']);
  await soon();
  assert.deepEqual([a.encodings.get('b1'), a.encodings.get('b2')], [1, 0]);
  a.encodings.set('b2', 2);
  a.leases.holder.giveBack(asked.transaction!);
  await soon();
  assert.deepEqual([b.encodings.get('b1'), b.encodings.get('b2')], [1, 2]);
});

story('several grantors are sent PIN only after all have granted their leases', async () => {
  const [a] = [new Node('a'), new Node('b'), new Node('c')];
  const asked = a.acquireKeys(['b1', 'c1', 'b2']);
  await soon();
  assert.equal(asked.fate, 'ready');
  assert.deepEqual(
    frames.map((f) => f.split(' ')[0]),
    ['ASK_LEASE', 'ASK_LEASE', 'LEASE_GRANTED', 'LEASE_GRANTED', 'PIN', 'PIN', 'PINNED', 'PINNED'],
  );
  a.leases.holder.giveBack(asked.transaction!);
  await soon();
  nothingLeft();
});

story('from the request to the return, a leased key must not be dropped as a stray key', async () => {
  const [a] = [new Node('a'), new Node('b')];
  const asked = a.acquireKeys(['a1', 'b1']);
  // The key counts as leased at once, because the grantor may soon be told that this node has a copy.
  assert.deepEqual([a.leases.holder.holdsLease(place('b1')), a.leases.holder.holdsLease(place('b2'))], [true, false]);
  await soon();
  assert.equal(a.leases.holder.holdsLease(place('b1')), true);
  a.leases.holder.giveBack(asked.transaction!);
  assert.equal(a.leases.holder.holdsLease(place('b1')), false);
});

story(
  'a grant carries what the holder lacks, after a read if the grantor is not in sync, and after pending writes',
  async () => {
    const [a, b] = [new Node('a'), new Node('b')];
    b.newerState.add('b1');
    b.inSync = false;
    let decide = () => {};
    b.open = new Promise((resolve) => {
      decide = resolve;
    });
    const asked = a.acquireKeys(['b1', 'b2']);
    await soon();
    assert.equal(asked.fate, 'waits');
    assert.equal(isHeld(b, 'b1'), true, 'later work waits already');
    decide();
    await soon();
    assert.equal(asked.fate, 'ready');
    assert.deepEqual([a.merged, b.reads], [['b1'], ['b1', 'b2']]);
  },
);

story('a lease expires, and a late return is ignored', async () => {
  const [a, b] = [new Node('a'), new Node('b'), new Node('c')];
  held.add('PIN');
  const asked = a.acquireKeys(['b1', 'c1']);
  await soon();
  now += GRANT_MS;
  b.leases.sweep();
  assert.equal(isHeld(b, 'b1'), true);
  now++;
  b.leases.sweep();
  assert.equal(isHeld(b, 'b1'), false);
  await soon();
  assert.equal(asked.fate, 'put back', 'the lease holder is notified');
  release();
  await soon();
  assert.equal(b.leases.stats.expired, 1);
  assert.equal(b.leases.stats.late, 1, 'the return finds nothing');
  nothingLeft();
});

story('a pinned lease lasts longer, and its holder may no longer run by the time it expires', async () => {
  const [a, b] = [new Node('a'), new Node('b')];
  const asked = a.acquireKeys(['b1']);
  await soon();
  now += COMMIT_MS;
  assert.equal(a.leases.holder.mayRun(asked.transaction!), true);
  now++;
  assert.equal(a.leases.holder.mayRun(asked.transaction!), false);
  now += PINNED_MS - COMMIT_MS - 1;
  b.leases.sweep();
  assert.equal(isHeld(b, 'b1'), true);
  now++;
  b.leases.sweep();
  assert.equal(isHeld(b, 'b1'), false);
  await soon();
  assert.equal(asked.fate, 'ready', 'it has been run by now: its end is not put back');
  a.leases.holder.giveBack(asked.transaction!);
  await soon();
  nothingLeft();
});

story('PIN extends a lease', async () => {
  const [a, b] = [new Node('a'), new Node('b'), new Node('c')];
  const asked = a.acquireKeys(['b1', 'c1']);
  await soon();
  now += PINNED_MS;
  b.leases.sweep();
  assert.equal(isHeld(b, 'b1'), true);
  now++;
  b.leases.sweep();
  assert.equal(isHeld(b, 'b1'), false);
  a.leases.holder.giveBack(asked.transaction!);
  await soon();
});

story('an attempt is aborted if a grantor does not respond', async () => {
  const [a] = [new Node('a'), new Node('b')];
  held.add('LEASE_GRANTED');
  const asked = a.acquireKeys(['a1', 'b1']);
  await soon();
  now += COMMIT_MS + ASK_MS;
  a.leases.sweep();
  await soon();
  assert.equal(asked.fate, 'put back');
  release();
  await soon();
  nothingLeft();
});

story('the older of two transactions gets the keys, and the younger is aborted and keeps its age', async () => {
  const [a, b, c] = [new Node('a'), new Node('b'), new Node('c'), new Node('d')];
  held.add('PIN');
  const young = a.acquireKeys(['b1', 'd1'], 20);
  await soon();
  assert.equal(isHeld(b, 'b1'), true);
  held.clear();
  const old = c.acquireKeys(['b1', 'd2'], 10);
  await soon();
  assert.equal(young.fate, 'put back');
  assert.equal(young.transaction!.age, 20);
  assert.equal(old.fate, 'ready');
  assert.equal(b.leases.stats.recalled, 1);
  release();
  await soon();
  const again = a.acquireKeys(['b1', 'd1'], young.transaction!.age);
  await soon();
  assert.equal(again.fate, 'waits');
  c.leases.holder.giveBack(old.transaction!);
  await soon();
  assert.equal(again.fate, 'ready');
  a.leases.holder.giveBack(again.transaction!);
  await soon();
  nothingLeft();
});

story('an older transaction waits for a pinned lease', async () => {
  const [a, b, c] = [new Node('a'), new Node('b'), new Node('c')];
  const young = a.acquireKeys(['b1'], 20);
  await soon();
  const old = c.acquireKeys(['b1'], 10);
  await soon();
  assert.deepEqual([young.fate, old.fate], ['ready', 'waits']);
  a.leases.holder.giveBack(young.transaction!);
  await soon();
  assert.equal(old.fate, 'ready');
  assert.equal(b.leases.stats.recalled, 0);
});

story('two transactions that want each other’s keys do not deadlock', async () => {
  const [a, b] = [new Node('a'), new Node('b')];
  const first = a.acquireKeys(['a1', 'b1'], 1);
  const second = b.acquireKeys(['a1', 'b1'], 2);
  await soon();
  assert.deepEqual([first.fate, second.fate], ['ready', 'put back']);
  a.leases.holder.giveBack(first.transaction!);
  await soon();
  nothingLeft();
});

story('the leases of a holder that dies end, whether or not they are pinned', async () => {
  for (const pinned of [false, true]) {
    const [a, b] = [new Node('a'), new Node('b'), new Node('c')];
    if (!pinned) held.add('PIN');
    a.acquireKeys(['b1', 'c1']);
    await soon();
    assert.equal(isHeld(b, 'b1'), true);
    b.leases.onLinkDown(b.peer(a));
    assert.equal(isHeld(b, 'b1'), false);
    nodes = [];
    held.clear();
  }
});

story('a holder that is only suspected keeps its pinned leases', async () => {
  for (const pinned of [false, true]) {
    const [a, b] = [new Node('a'), new Node('b'), new Node('c')];
    if (!pinned) held.add('PIN');
    a.acquireKeys(['b1', 'c1']);
    await soon();
    b.leases.onPeerSuspected(b.peer(a));
    assert.equal(isHeld(b, 'b1'), pinned);
    nodes = [];
    held.clear();
  }
});

story('when a grantor dies, the attempt is aborted and the other grantors unlock their keys', async () => {
  const [a, b, c] = [new Node('a'), new Node('b'), new Node('c')];
  held.add('PINNED');
  const asked = a.acquireKeys(['a1', 'b1', 'c1']);
  await soon();
  a.peer(b).link = null;
  a.leases.onLinkDown(a.peer(b));
  await soon();
  assert.equal(asked.fate, 'put back');
  assert.deepEqual([isHeld(a, 'a1'), isHeld(c, 'c1')], [false, false]);
});

story('a node that does not coordinate, or is starting, grants no lease: the key is read instead', async () => {
  const [a, b] = [new Node('a'), new Node('b'), new Node('c')];
  b.serves = false;
  const asked = a.acquireKeys(['a1', 'b1', 'c1']);
  await soon();
  assert.equal(asked.fate, 'ready');
  assert.deepEqual(asked.unleased, ['b1']);
  assert.equal(b.leases.stats.refused, 1);
  a.leases.holder.giveBack(asked.transaction!);
  await soon();
  nothingLeft();
});

story('a key stays locked until the writes of its lease holder are applied', async () => {
  const [a, b] = [new Node('a'), new Node('b')];
  const asked = a.acquireKeys(['b1']);
  await soon();
  b.behind = [];
  a.leases.holder.giveBack(asked.transaction!);
  await soon();
  assert.equal(isHeld(b, 'b1'), true, 'a frame still waits for the disk');
  for (const tell of b.behind) tell();
  assert.equal(isHeld(b, 'b1'), false);
});
