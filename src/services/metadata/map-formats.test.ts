// @isolation simulated
/** Settings, libraries and index definitions keep the bytes that 0.5.0 writes to its disk and sends on the bus. */
import assert from 'node:assert/strict';
import { TELL_FUNCTIONS, TELL_INDEXES, TELL_SETTINGS } from '../../cluster/bus/rpc-types.ts';
import type { Machine } from '../../sim/cluster.ts';
import { test } from '../../sim/effort.ts';
import { Scene } from '../../sim/scene.ts';

const ANSWER_MS = 2000;
const TIMESTAMP = '\x07\x06\x05\x04\x03\x02\x01';
const SOURCE = "#!lua name=shop\nredis.register_function('price', function() return 7 end)";
const RULES = 'on nopass sanitize-payload ~* resetchannels -@all +get';

/** The encoded maps of 0.5.0. Each map has one value and one deletion. */
const LIBRARIES = `\x02\x04shop${TIMESTAMP}\x01\x49${SOURCE}\x04gone${TIMESTAMP}\x00`;
const INDEXES = `\x02\x030 i${TIMESTAMP}\x03ops\x01\x14["SCHEMA","t","TAG"]\x030 j${TIMESTAMP}\x03ops\x00`;
const SETTINGS = `\x02\x08user bob${TIMESTAMP}\x03ops\x01\x36${RULES}\x08user eve${TIMESTAMP}\x03ops\x00`;
const ON_THE_BUS = new Map([
  [TELL_FUNCTIONS, `${LIBRARIES}\x03ops`],
  [TELL_INDEXES, INDEXES],
  [TELL_SETTINGS, SETTINGS],
]);

function expectApplied({ server }: Machine): void {
  assert.equal(server!.functions.find('price')?.library.source.latin1Slice(), SOURCE);
  assert.ok(server!.searches.indexes.get('0 i'));
  assert.deepEqual(server!.users.lines().slice(0, -1), [`user bob ${RULES}`]);
}

test('a node reads, stores and sends the formats of 0.5.0', async () => {
  const s = new Scene({ seed: 1, nodes: 2, partitions: 4, appendfsync: 'everysec' });
  await s.play(async () => {
    const [sender, receiver] = s.cluster.machines;
    const { rpc, peers } = sender.server!.routing!.cluster;
    const peer = peers.get(receiver.server!.store.identity.nodeId);
    const sentBack = new Map<typeof TELL_SETTINGS, string>();
    for (const [question, bytes] of ON_THE_BUS) {
      // The test takes the place of the sender's own handler.
      rpc['answerers'].delete(question.kind);
      rpc.on(question, (_, r) => void sentBack.set(question, r.rawStr(r.end - r.pos)));
      await rpc.call(peer, question, (w) => w.rawStr(bytes), ANSWER_MS);
    }
    expectApplied(receiver);

    sentBack.clear();
    const { cluster } = receiver.server!.routing!;
    cluster.events.reminderDue.emit(cluster.peers.get(peers.self));
    await s.cluster.time.waitFor('the reminders', () => sentBack.size === ON_THE_BUS.size, ANSWER_MS, 1);
    assert.deepEqual(sentBack, ON_THE_BUS);

    const { engine, identity } = receiver.server!.store;
    const stored = async (name: string) => (await engine.getMeta(name))!.latin1Slice();
    assert.equal(await stored('functions'), LIBRARIES);
    assert.equal(await stored('indexes'), INDEXES);
    assert.ok((await stored('settings')).includes(SETTINGS.slice(1)));

    // The stored settings have the cluster's id and a flag in front, and the hashes of the node's lines behind.
    const header = `${String.fromCharCode(identity.clusterId.length)}${identity.clusterId}\x00`;
    assert.ok((await stored('settings')).startsWith(header));
    await engine.setMeta('settings', Buffer.from(`${header}${SETTINGS}\x01\x01a\x01b`, 'latin1'));
    await s.cluster.stop(sender);
    await s.cluster.stop(receiver);
    await s.cluster.start(receiver);
    assert.equal(receiver.server!.functions.find('price')?.library.name, 'shop');
    assert.ok(receiver.server!.searches.indexes.get('0 i'));
    assert.equal(receiver.server!.users.get('bob')?.describe(), RULES);
  });
});
