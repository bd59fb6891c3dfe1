// @isolation simulated
/**
 * Every message that can remove data, sent by a member, by a stranger, by former members and by a copy. Only the
 * member's has an effect. docs/internals/BUS.md lists the same messages.
 */

import assert from 'node:assert/strict';
import { ByteWriter } from '../../../base/bytes.ts';
import * as m from '../../../cluster/bus/messages.ts';
import { ringWithoutN } from '../../../cluster/bus/ring-format.ts';
import * as rpc from '../../../cluster/bus/rpc-types.ts';
import { Gossip } from '../../../cluster/membership/gossip.ts';
import { Ring } from '../../../cluster/membership/ring-state.ts';
import { claim } from '../../../ring/claim.ts';
import { writeEntries } from '../../../services/metadata/setting-entries.ts';
import { longTest, test } from '../../effort.ts';
import { type Pod, Pods } from '../../pods.ts';

const LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";

interface Stage {
  world: Pods;
  /** The messages go to this member, and those about a node are about the next. */
  target: Pod;
  victim: Pod;
  members: Pod[];
}

interface Message {
  kind: number;
  /** For a CALL. */
  question?: rpc.RpcType;
  write(w: ByteWriter, stage: Stage): void;
  hasEffect(stage: Stage): boolean;
}

const floors = (w: ByteWriter, { target }: Stage) => {
  w.varint(1);
  w.u8(0);
  w.u53(target.server!.store.hlc.next());
  w.str('');
};
const isEmpty = ({ target }: Stage) => target.server!.keys.databases[0].keys === 0;
const timestampOf = ({ target }: Stage) => target.server!.store.hlc.next();
const tombstoneOf = ({ target: { server } }: Stage) => {
  const { db, key, slot } = server!.store.placeOf(server!.keys.databases[0], 'deleted');
  return { p: server!.keys.partitionOf(slot), hash: server!.keys.shard(db, slot).peek(key)?.contextHash() ?? 0 };
};
const isReaped = (stage: Stage) => tombstoneOf(stage).hash === 0;

const MESSAGES: Record<string, Message> = {
  FLOORS: { kind: m.FLOORS.kind, write: floors, hasEffect: isEmpty },
  FLUSH: { kind: m.CALL, question: rpc.ASK_FLUSH, write: floors, hasEffect: isEmpty },
  TELL_FUNCTIONS: {
    kind: m.CALL,
    question: rpc.TELL_FUNCTIONS,
    write(w, stage) {
      w.varint(1);
      w.str('lib');
      w.u53(timestampOf(stage));
      w.u8(0);
    },
    hasEffect: ({ target }) => target.server!.functions.count === 0,
  },
  TELL_SETTINGS: {
    kind: m.CALL,
    question: rpc.TELL_SETTINGS,
    write: (w) => writeEntries(w, new Map([['lfu-log-factor', { value: '7', timestamp: 1, by: '' }]])),
    hasEffect: ({ target }) => target.server!.config.get('lfu-log-factor') === '7',
  },
  LEAVE: {
    kind: m.CALL,
    question: rpc.ASK_LEAVE,
    write() {},
    hasEffect: ({ world, target }) => world.parts(target).membership.isLeaving(target.server!.nodeId),
  },
  DROP_TOMBSTONES: {
    kind: m.CALL,
    question: rpc.DROP_TOMBSTONES,
    write(w, stage) {
      const { name } = stage.world.parts(stage.target).ring;
      w.varint(tombstoneOf(stage).p);
      w.varint(name.version);
      w.u53(name.hash);
      w.u8(0);
      w.str('deleted');
      w.u53(tombstoneOf(stage).hash);
    },
    hasEffect: isReaped,
  },
  'GOSSIP with an expulsion': {
    kind: m.GOSSIP.kind,
    write(w, { world, target, victim }) {
      const { id, facts } = world.parts(target).membership.gossip.entry(victim.server!.nodeId)!;
      const forged = new Gossip(id, facts);
      forged.depart(id, 'expelled');
      w.bytes(forged.messageAbout(id)!);
    },
    hasEffect: ({ world, target, victim }) => world.parts(target).membership.hasExpelled(victim.server!.nodeId),
  },
  'RING without a member': {
    kind: m.RING.kind,
    write(w, { world, target, victim }) {
      const layout = world.parts(target).ring.layout!;
      const ring = new Ring(3);
      const rest = layout.members.filter((x) => x.id !== victim.server!.nodeId);
      ring.advance(claim(layout, rest, { n: 3 }));
      ringWithoutN.write(w, ring.state);
    },
    hasEffect: ({ world, target, victim }) => !world.parts(target).ring.isMember(victim.server!.nodeId),
  },
};

async function begin(world: Pods): Promise<Stage> {
  const members = [0, 1, 2].map((i) => world.pod('live', i));
  for (const pod of members) await world.start(pod);
  await world.whole(members);
  await world.write(members[0]);
  assert.equal(await world.ask(members[0], 'FUNCTION', 'LOAD', LIBRARY), 'lib');
  return { world, target: members[0], victim: members[1], members };
}

/** Returns whether the message had an effect. */
async function send(stage: Stage, from: Pod, message: Message): Promise<boolean> {
  const { world, target } = stage;
  await world.ask(target, 'SET', 'deleted', 'x');
  await world.ask(target, 'DEL', 'deleted');
  const link = () => world.parts(from).bus.link(target.server!.nodeId);
  await world.until('there is a link', () => link() !== null);
  assert.ok(!message.hasEffect(stage));
  const w = new ByteWriter();
  if (message.question !== undefined) {
    w.u53(2 ** 40);
    w.u8(message.question.kind);
  }
  message.write(w, stage);
  assert.ok(link()!.send(message.kind, w.buf, 0, w.pos));
  for (let ms = 0; ms < 200 && !message.hasEffect(stage); ms++) await world.sleep(1);
  return message.hasEffect(stage);
}

for (const [name, message] of Object.entries(MESSAGES))
  (name === 'FLUSH' ? test : longTest)(`${name} of a member has its effect`, async () => {
    const world = new Pods(1);
    await world.play(async () => {
      const stage = await begin(world);
      assert.ok(await send(stage, stage.members[2], message));
    });
  });

async function fourth({ world, members }: Stage): Promise<Pod> {
  const pod = world.pod('live', 3);
  await world.start(pod);
  await world.whole([...members, pod]);
  return pod;
}

const SENDERS: Record<string, (stage: Stage) => Promise<Pod>> = {
  async 'a stranger'({ world }) {
    const pod = world.pod('live', 3, ['cluster-partitions', '32']);
    await world.start(pod);
    return pod;
  },
  async 'a node that waits to be a member'({ world }) {
    const pod = world.pod('live', 3, ['cluster-auto-join', 'no']);
    await world.start(pod);
    await world.ready(pod);
    return pod;
  },
  async 'a member that has left'(stage) {
    const pod = await fourth(stage);
    for (const word of ['LEAVE', 'PLAN', 'COMMIT']) await stage.world.ask(pod, 'DYNAMO', word);
    await stage.world.whole(stage.members);
    return pod;
  },
  async 'an expelled member'(stage) {
    const pod = await fourth(stage);
    await stage.world.ask(stage.target, 'DYNAMO', 'PLAN', 'REMOVE', pod.server!.nodeId);
    await stage.world.ask(stage.target, 'DYNAMO', 'COMMIT');
    await stage.world.whole(stage.members);
    return pod;
  },
};

for (const [sender, make] of Object.entries(SENDERS))
  (sender === 'a stranger' ? test : longTest)(`${sender} removes nothing, and its clients are told so`, async () => {
    const world = new Pods(2);
    await world.play(async () => {
      const stage = await begin(world);
      const from = await make(stage);
      for (const [name, message] of Object.entries(MESSAGES)) assert.ok(!(await send(stage, from, message)), name);
      for (const words of [['FLUSHALL'], ['FLUSHDB'], ['FUNCTION', 'FLUSH']])
        assert.match(String(await world.ask(from, ...words)), /^-(CLUSTERDOWN this node is no member|LOADING)/);
      await world.check(stage.members);
    });
  });

longTest('a copy gets no link to send anything over, not even with the seeds of the original', async () => {
  const world = new Pods(3);
  await world.play(async () => {
    const { members } = await begin(world);
    const copy = world.pod('drill', 0);
    await world.stop(members[2]);
    world.restore(members[2], copy);
    await world.start(copy, members[2].host);
    // A restored member serves alone only when an operator has removed the others.
    const others = members.slice(0, 2).map(({ server }) => server!.nodeId);
    const { planner } = world.parts(copy).membership;
    assert.ok(planner.plan(others) !== null && planner.commit(others) !== null);
    await world.ready(copy);
    assert.equal(await world.ask(copy, 'DEL', ...world.written), world.written.size);
    for (const words of [['FLUSHALL'], ['FUNCTION', 'FLUSH']]) assert.equal(await world.ask(copy, ...words), 'OK');
    await world.sleep(15_000);
    assert.equal(world.parts(copy).bus.stats.links, 0);
    await world.stop(copy);
    world.configure(copy, 'live');
    await world.start(copy);
    await world.sleep(15_000);
    assert.equal(world.parts(copy).bus.stats.links, 0);
    assert.match(copy.server!.whyIncomplete ?? '', /restored copy .* has run with other seeds/);
    await world.check(members.slice(0, 2));
    assert.equal(await world.ask(members[0], 'FCALL', 'f', '0'), 1);
  });
});

longTest('what a member has flushed while it was cut off and taken out stays with it when it joins again', async () => {
  const world = new Pods(4);
  await world.play(async () => {
    const stage = await begin(world);
    const { members, target } = stage;
    const pod = await fourth(stage);
    const hosts = members.map((x) => x.host);
    await world.ask(pod, 'DYNAMO', 'LEAVE');
    await world.sleep(100);
    world.cluster.network.partition([pod.host], hosts);
    for (const word of ['PLAN', 'COMMIT']) await world.ask(target, 'DYNAMO', word);
    await world.sleep(15_000);
    for (const words of [['FLUSHALL'], ['FUNCTION', 'FLUSH']]) assert.equal(await world.ask(pod, ...words), 'OK');
    await world.stop(pod);
    world.cluster.network.healAll();
    await world.start(pod);
    await world.whole([...members, pod]);
    await world.check([...members, pod]);
    for (const at of [target, pod]) assert.equal(await world.ask(at, 'FCALL', 'f', '0'), 1);
  });
});

longTest('nor does what it has flushed while an older release ran it without its directives count', async () => {
  const world = new Pods(5);
  await world.play(async () => {
    const { members, victim } = await begin(world);
    await world.stop(victim);
    world.configure(victim, null);
    // Without its ring the node starts alone, as every member did up to 0.10.0.
    const ring = victim.disk.values.get('ring')!;
    victim.disk.values.delete('ring');
    await world.start(victim);
    for (const words of [['FLUSHALL'], ['FUNCTION', 'FLUSH']]) assert.equal(await world.ask(victim, ...words), 'OK');
    await world.stop(victim);
    victim.disk.values.set('ring', ring);
    world.configure(victim, 'live');
    await world.start(victim);
    await world.whole(members);
    await world.check(members);
    assert.equal(await world.ask(victim, 'FCALL', 'f', '0'), 1);
  });
});

test('every node logs what is removed, and who has asked for it', async () => {
  const world = new Pods(6);
  await world.play(async () => {
    const stage = await begin(world);
    const { members, target } = stage;
    const lost = await fourth(stage);
    const { nodeId } = lost.server!;
    await world.stop(lost);
    await world.ask(target, 'FLUSHALL');
    await world.ask(target, 'FUNCTION', 'DELETE', 'lib');
    await world.ask(target, 'DYNAMO', 'PLAN', 'REMOVE', nodeId);
    await world.ask(target, 'DYNAMO', 'COMMIT');
    await world.whole(members);
    const by = `"by":"user default from 10\\.1\\.[\\d.:]+, at node ${target.server!.nodeId.slice(0, 8)}"`;
    for (const { name } of members)
      for (const what of ['databases are flushed', 'functions was deleted', 'a node is expelled']) {
        const lines = world.said.filter((line) => new RegExp(` ${name}\\.1 .*${what}.*${by}`).test(line));
        assert.equal(lines.length, 1, `${name}: ${what}`);
      }
  });
});
