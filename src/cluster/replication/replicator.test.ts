// @isolation simulated @quick
/**
 * Tests which acknowledgements complete an operation, and where slow reads are hedged. The replicator runs with real
 * quorum batches, replica sets and peers, over fake links that only record what is sent.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Clock } from '../../ports/clock.ts';
import { slotOf } from '../../ring/slots.ts';
import { SAID_BY_RECORD } from '../../store/write/replica-check.ts';
import { SILENT_MS } from '../bus/failure-detector.ts';
import type { Link } from '../bus/link.ts';
import { OP_COMPARE, OP_CONDITIONAL, OP_KIND, OP_SYNC, OP_WRITE, REFUSED_WRITE, REPLICATE } from '../bus/messages.ts';
import { Peer, type Peers } from '../bus/peers.ts';
import type { QuorumBatch, Refusal, ReplicaSet } from '../quorum/quorum-batch.ts';
import { Replicator } from './replicator.ts';
import { UncommittedWrites } from './uncommitted.ts';

const TIMEOUT_MS = 250;
/** The silence after which a late peer is given up, in ms. Before that the peer is only suspected. */
const GIVEN_UP_MS = Math.max(TIMEOUT_MS, SILENT_MS);
const HEDGE_MS = 30;

interface Frame {
  seq: number;
  quorumBatch: number;
  kinds: number[];
}

class World {
  now = 1000;
  readonly told: string[] = [];
  readonly missed: Buffer[] = [];
  readonly refused: Refusal[] = [];
  readonly sent = new Map<Peer, Frame[]>();
  readonly byId = new Map<string, Peer>();
  readonly replicaSets = new Map<number, ReplicaSet[]>();
  shared: Buffer | null = null;
  spare: Peer | null = null;
  readonly uncommitted = new UncommittedWrites();
  readonly replicator: Replicator;

  constructor() {
    const peers = {
      byId: this.byId,
      listeningTime: (now: number) => now,
      timeoutMs: () => TIMEOUT_MS,
      latencyMs: () => 0,
      detector: { hedgeMs: () => HEDGE_MS },
      onAnswer() {},
      onTimeout() {},
      onWritesRefused() {},
    };
    this.replicator = new Replicator(
      peers as unknown as Peers,
      this.uncommitted,
      { monotonic: () => this.now, now: () => this.now } as Clock,
      { after: () => assert.fail('every frame is awaited') },
      {
        syncsEachWrite: () => false,
        wake() {},
        spareFor: () => this.spare,
        slotOf,
        shareRecord: (buf) => buf === this.shared,
        onReplicaBehind: (peer, _, key) => this.told.push(`${peer.id} lacks ${key}`),
        onWriteMissed: (owner, buf, at) => {
          this.told.push(`${owner} missed`);
          this.missed.push(buf.subarray(at, at + 4 + buf.readUInt32LE(at)));
        },
      },
    );
    this.replicator.setOwner({
      publishEffects: () => {},
      onQuorumBatchDone: (t) => this.told.push(`done ${t.n}`),
      onWaitOver: () => {},
      onTooFewCopies: (t) => this.told.push(`failed ${t.n}`) > 0,
      onReplicaDiffers() {},
      onReplicaUndecided() {},
      replicaSetsOf: (_, op) => this.replicaSets.get(op) ?? null,
      onWriteRefused: (t, refusal) => {
        this.told.push(`refused ${t.n}`);
        this.refused.push(refusal);
      },
    });
  }

  peer(id: string): Peer {
    const peer = new Peer(id);
    peer.state = 'alive';
    peer.clock = 0;
    const frames: Frame[] = [];
    this.sent.set(peer, frames);
    peer.link = {
      version: 2,
      send: (kind: number, buf: Buffer, start: number, end: number) => {
        assert.equal(kind, REPLICATE);
        frames.push(parse(Buffer.from(buf.subarray(start, end))));
        return true;
      },
    } as unknown as Link;
    this.byId.set(id, peer);
    return peer;
  }

  replicaSet(targets: Peer[], need: number, more: Partial<ReplicaSet> = {}): ReplicaSet {
    return {
      targets,
      spares: [],
      hintFor: targets.map(() => null),
      quotas: [{ peers: targets, need, fallbackFor: targets.map(() => null), durable: false }],
      durable: [],
      ownCopies: 1,
      isForReads: false,
      conditional: false,
      min: 1,
      absentOwners: [],
      quorumBatch: 0,
      ...more,
    };
  }

  /** Runs a tick with one write. */
  write(replicaSet: ReplicaSet, key: string, conditional = false): QuorumBatch {
    const { replicator } = this;
    const record = recordOf(key);
    const op = replicator.beginOperation(replicaSet);
    this.replicaSets.set(op, [replicaSet]);
    replicator.write(replicaSet, op, record, 0, record.length, SAID_BY_RECORD, null, conditional);
    if (conditional) this.uncommitted.noteWrite(slotOf(key), replicator.quorumBatch().n);
    return replicator.seal()!;
  }

  /** Runs a tick with one read. */
  compare(replicaSet: ReplicaSet, key: string): void {
    const bytes = Buffer.from(key);
    const op = this.replicator.beginOperation(replicaSet);
    this.replicator.compare(replicaSet, op, 0, bytes, 0, bytes.length, 7);
    this.replicator.seal();
  }

  ack(peer: Peer, seq: number, refusals: { quorumBatch: number; op: number; key: string }[] = []): void {
    const w = new ByteWriter(64);
    w.u53(seq);
    w.u8(0);
    w.varint(refusals.length);
    for (const { quorumBatch, op, key } of refusals) {
      w.u53(quorumBatch);
      w.varint(op);
      w.u8(REFUSED_WRITE);
      w.u8(0);
      w.str(key);
    }
    this.replicator.onAck(peer, new ByteReader(w.buf, 0, w.pos));
  }
}

/** A minimal fake journal record: a length, followed by that many bytes. */
function recordOf(key: string): Buffer {
  const w = new ByteWriter(64);
  w.u32(key.length + 2);
  w.u8(1);
  w.u8(0);
  w.rawStr(key);
  return Buffer.from(w.buf.subarray(0, w.pos));
}

function parse(bytes: Buffer): Frame {
  const r = new ByteReader(bytes, 0, bytes.length);
  const frame: Frame = { seq: r.u53(), quorumBatch: r.u53(), kinds: [] };
  while (!r.done) {
    const kind = r.u8();
    r.varint();
    frame.kinds.push(kind);
    if ((kind & OP_KIND) === OP_COMPARE) {
      r.u8();
      r.str();
      r.u53();
    } else if (kind !== OP_SYNC) r.pos += 4 + bytes.readUInt32LE(r.pos);
  }
  return frame;
}

test('a write is done when its quorum has acknowledged it, in the order of ticks', () => {
  const world = new World();
  const [a, b] = [world.peer('a'), world.peer('b')];
  const replicaSet = world.replicaSet([a, b], 1);
  world.write(replicaSet, 'k');
  world.write(world.replicaSet([b], 1), 'l');
  world.ack(b, 2);
  assert.deepEqual(world.told, ['done 1', 'done 2']);
  world.write(world.replicaSet([a], 1), 'm');
  world.write(world.replicaSet([b], 1), 'n');
  world.ack(b, 3);
  assert.equal(world.told.length, 2, 'the earlier one waits');
  world.ack(a, 2);
  assert.deepEqual(world.told.slice(2), ['done 3', 'done 4']);
});

test('a conditional write that one replica refuses is committed if another accepts it, and the first is repaired', () => {
  const world = new World();
  const [a, b] = [world.peer('a'), world.peer('b')];
  const quorumBatch = world.write(world.replicaSet([a, b], 1), 'k', true);
  assert.equal(world.sent.get(a)![0].kinds[0], OP_WRITE | OP_CONDITIONAL);
  assert.ok(world.uncommitted.isOpen(slotOf('k')));
  world.ack(a, 1, [{ quorumBatch: quorumBatch.n, op: 0, key: 'k' }]);
  assert.deepEqual(world.told, [], 'an acknowledgement that refuses is no copy');
  world.ack(b, 1);
  assert.deepEqual(world.told, ['a lacks k', 'done 1']);
  assert.ok(!world.uncommitted.isOpen(slotOf('k')));
});

test('a conditional write that no replica can accept any more is undone before its batch is done', () => {
  for (const second of ['refuses', 'fails']) {
    const world = new World();
    const [a, b] = [world.peer('a'), world.peer('b')];
    const quorumBatch = world.write(world.replicaSet([a, b], 1), 'k', true);
    world.ack(a, 1, [{ quorumBatch: quorumBatch.n, op: 0, key: 'k' }]);
    if (second === 'refuses') world.ack(b, 1, [{ quorumBatch: quorumBatch.n, op: 0, key: 'k' }]);
    else {
      world.now += GIVEN_UP_MS + 1;
      world.replicator.sweep(world.now);
    }
    assert.deepEqual(
      world.told.filter((x) => !x.endsWith('missed')),
      ['refused 1', 'done 1'],
      second,
    );
    assert.equal(world.refused[0].peer, a);
  }
});

test('a refusal that arrives after the reply was sent only leads to a repair', () => {
  const world = new World();
  const [a, b] = [world.peer('a'), world.peer('b')];
  const quorumBatch = world.write(world.replicaSet([a, b], 1), 'k', true);
  world.ack(b, 1);
  world.ack(a, 1, [{ quorumBatch: quorumBatch.n, op: 0, key: 'k' }]);
  assert.deepEqual(world.told, ['done 1', 'a lacks k']);
});

test('for a conditional write, a fallback counts only once its home replica has failed', () => {
  for (const conditional of [true, false]) {
    const world = new World();
    const [owner, fallback] = [world.peer('owner'), world.peer('fallback')];
    owner.state = 'suspect';
    const peers = [owner, fallback];
    const replicaSet = world.replicaSet(peers, 1, {
      hintFor: [null, 'owner'],
      quotas: [{ peers, need: 1, fallbackFor: [null, owner], durable: false }],
      conditional,
    });
    world.write(replicaSet, 'k', conditional);
    world.ack(fallback, 1);
    assert.deepEqual(world.told, conditional ? [] : ['done 1']);
    world.now += GIVEN_UP_MS + 1;
    world.replicator.sweep(world.now);
    assert.ok(world.told.includes('done 1'));
    assert.ok(!world.told.includes('failed 1'));
  }
});

test('a silent home replica is not waited for, but its acknowledgement still counts', () => {
  const world = new World();
  const [owner, fallback] = [world.peer('owner'), world.peer('fallback')];
  owner.state = 'suspect';
  const peers = [owner, fallback];
  const quotas = [{ peers, need: 1, fallbackFor: [null, owner], durable: false }];
  const replicaSet = world.replicaSet(peers, 1, { hintFor: [null, 'owner'], quotas, conditional: true });
  world.write(replicaSet, 'k', true);
  world.ack(fallback, 1);
  assert.deepEqual(world.told, []);
  owner.isSilent = true;
  world.replicator.finishQuorumBatches();
  assert.deepEqual(world.told, ['done 1']);
  world.write(replicaSet, 'l', true);
  assert.equal(world.sent.get(owner)!.length, 2, 'it is sent everything');
  world.ack(owner, 2);
  assert.deepEqual(world.told, ['done 1', 'done 2']);
});

test('a write with a TIMEOUT waits no longer than that', () => {
  for (const ms of [100, 2 ** 40]) {
    const world = new World();
    const slow = world.peer('slow');
    const replicaSet = world.replicaSet([slow], 1, { min: 2 });
    const quorumBatch = world.write(replicaSet, 'k');
    world.replicator.limitWait(quorumBatch, replicaSet, ms);
    world.now += 99;
    world.replicator.sweep(world.now);
    assert.deepEqual(world.told, []);
    world.now += 2;
    world.replicator.sweep(world.now);
    assert.deepEqual(world.told, ms === 100 ? ['failed 1', 'done 1'] : []);
  }
});

test('a large frame has more time, and so have those behind it', () => {
  const world = new World();
  const peer = world.peer('p');
  const replicaSet = world.replicaSet([peer], 1);
  const { replicator } = world;
  const record = Buffer.concat([recordOf('k'), Buffer.alloc(8 * 1024 * 1024)]);
  record.writeUInt32LE(record.length - 4, 0);
  replicator.write(replicaSet, replicator.beginOperation(replicaSet), record, 0, record.length, SAID_BY_RECORD);
  replicator.seal();
  world.write(replicaSet, 'l');
  replicator.sweep((world.now += 2 * TIMEOUT_MS));
  assert.deepEqual(world.told, []);
  world.ack(peer, 2);
  assert.deepEqual(world.told, ['done 1', 'done 2']);
});

test('a read is compared with another replica when the first is late, or no longer healthy', () => {
  for (const how of ['late', 'suspected', 'given up']) {
    const world = new World();
    const [a, b] = [world.peer('a'), world.peer('b')];
    world.spare = b;
    world.compare(world.replicaSet([a], 1, { spares: [b] }), 'k');
    assert.equal(world.sent.get(b)!.length, 0);
    // This tick already has an open frame for the other peer. Sequence numbers must still follow the order on the link.
    const replicaSet = world.replicaSet([b], 1);
    const record = recordOf('l');
    world.replicator.write(
      replicaSet,
      world.replicator.beginOperation(replicaSet),
      record,
      0,
      record.length,
      SAID_BY_RECORD,
    );
    if (how === 'late') world.replicator.sweep((world.now += HEDGE_MS + 1));
    else if (how === 'suspected') {
      a.state = 'suspect';
      world.replicator.hedgeAll(a);
      world.replicator.finishQuorumBatches();
    } else world.replicator.sweep((world.now += GIVEN_UP_MS + 1));
    world.replicator.seal();
    const [late, tick] = world.sent.get(b)!;
    assert.deepEqual([late.quorumBatch, late.kinds, tick.quorumBatch], [1, [OP_COMPARE], 2], how);
    assert.deepEqual([late.seq, tick.seq], [1, 2], 'numbers follow the order on the link');
    assert.ok(!world.told.includes('done 1'), how);
    world.ack(b, 1);
    assert.ok(world.told.includes('done 1'), how);
    assert.equal(world.replicator.stats.degraded, 0, how);
  }
});

test('a replica that was not asked to compare does not answer for one that was', () => {
  const world = new World();
  const [a, b] = [world.peer('a'), world.peer('b')];
  const { replicator } = world;
  const bytes = Buffer.from('k');
  const reads = world.replicaSet([a], 1, { spares: [b] });
  replicator.compare(reads, replicator.beginOperation(reads), 0, bytes, 0, 1, 7);
  const writes = world.replicaSet([a, b], 1);
  const record = recordOf('l');
  replicator.write(writes, replicator.beginOperation(writes), record, 0, record.length, SAID_BY_RECORD);
  replicator.seal();
  world.ack(b, 1);
  assert.deepEqual(world.told, []);
  world.ack(a, 1);
  assert.deepEqual(world.told, ['done 1']);
});

test('a large record is sent without a copy, and its frame is counted, hedged and hinted like any other', () => {
  const world = new World();
  const { replicator } = world;
  const peer = world.peer('a');
  world.spare = world.peer('b');
  const pieces: Buffer[] = [];
  peer.link!.send = (_, buf, start, end) => pieces.push(buf.subarray(start, end)) > 0;
  const replicaSet = world.replicaSet([peer], 1);
  const records = ['k', 'l'.repeat(100_000), 'm'].map(recordOf);
  world.shared = records[1];
  for (const record of records)
    replicator.write(replicaSet, replicator.beginOperation(replicaSet), record, 0, record.length, SAID_BY_RECORD);
  world.compare(replicaSet, 'n');
  assert.ok(pieces.some(({ buffer }) => buffer === records[1].buffer));
  const frame = Buffer.concat(pieces);
  assert.deepEqual(parse(frame).kinds, [OP_WRITE, OP_WRITE, OP_WRITE, OP_COMPARE]);
  assert.equal(peer.unackedBytes, frame.length);
  replicator.onLinkDown(peer);
  assert.deepEqual(world.sent.get(world.spare)![0].kinds, [OP_COMPARE]);
  assert.deepEqual([world.missed, peer.unackedBytes], [records, 0]);
});

test('a durable write waits for the replicas that must fsync it, and fails without them', () => {
  for (const how of ['acked', 'failed']) {
    const world = new World();
    const [a, b] = [world.peer('a'), world.peer('b')];
    const quota = (peer: Peer, durable: boolean) => ({ peers: [peer], need: 1, fallbackFor: [null], durable });
    const replicaSet = world.replicaSet([a, b], 1, { durable: [b], quotas: [quota(a, false), quota(b, true)] });
    world.write(replicaSet, 'k');
    assert.deepEqual(world.sent.get(a)![0].kinds, [OP_WRITE]);
    assert.deepEqual(world.sent.get(b)![0].kinds, [OP_SYNC, OP_WRITE]);
    world.ack(a, 1);
    assert.deepEqual(world.told, []);
    if (how === 'acked') world.ack(b, 1);
    else world.replicator.sweep((world.now += GIVEN_UP_MS + 1));
    assert.deepEqual(world.told, how === 'acked' ? ['done 1'] : ['b missed', 'failed 1', 'done 1']);
  }
});
