/** What becomes of commands whose node is lost: which early replies stand, and in what order the rest goes out again. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader, ByteWriter } from '../base/bytes.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { Peer } from '../cluster/peers.ts';
import type { Timers } from '../ports/clock.ts';
import { type Client, UnderWay } from '../session/client.ts';
import { Returned } from './returned.ts';

const TAG = 7;

/** A connection whose node is lost; another node knows that these writes of it have been run. */
async function comeBack(
  known: readonly number[],
  commands: readonly [id: number, write: boolean, early: boolean][],
  spread: readonly number[] = [],
) {
  const lost = new Peer('lost');
  const other = new Peer('other');
  Object.assign(other, { link: {}, state: 'alive', clock: 0 });
  const cluster = {
    self: 'self',
    peers: { byId: new Map([lost, other].map((peer) => [peer.id, peer])), latencyMs: () => 0 },
    requests: { get: () => undefined },
    fences: { raise() {} },
    starting: { isOn: true },
    rpc: {
      on() {},
      async call(peer: Peer, _: number, fill: (w: ByteWriter) => void) {
        assert.equal(peer, other);
        const w = new ByteWriter();
        fill(w);
        const r = new ByteReader(w.buf, 0, w.pos);
        assert.deepEqual([r.str(), r.u32()], ['lost', TAG]);
        const asked = Array.from({ length: r.varint() }, () => r.u53());
        w.reset();
        w.u53(Math.max(0, ...asked.filter((id) => known.includes(id))));
        return new ByteReader(w.buf, 0, w.pos);
      },
    },
  };
  const connection = { underWay: new UnderWay() } as unknown as Client;
  const released: string[] = [];
  const release = ({ id, early }: { id: number; early: Buffer | null }) => {
    released.push(`${id}${early === null ? '' : ' stands'}`);
    if (early === null) connection.underWay.away++;
  };
  const isSpread = ({ id }: { id: number }) => spread.includes(id);
  const returned = new Returned(cluster as unknown as Cluster, {} as Timers, TAG, release, isSpread);
  connection.underWay.away = 1;
  for (const [id, write, early] of commands) {
    const reply = early ? Buffer.from('$-1\r\n') : null;
    const earlyBy = early ? lost : null;
    returned.add({ id, connection, write, early: reply, earlyBy, tried: [lost], isAsked: false }, connection);
  }
  assert.equal(released.length, 0, 'they wait for what is at other nodes');
  connection.underWay.away = 0;
  returned.goOn(connection);
  assert.equal(released.length, 0, 'they wait until this node serves: it may have answers to read');
  cluster.starting.isOn = false;
  connection.underWay.away = 1;
  while (connection.underWay.away > 0) {
    connection.underWay.away = 0;
    returned.goOnAll();
    await new Promise((resolve) => setImmediate(resolve));
    if (returned.size > 0) released.push('then');
  }
  assert.equal(returned.size, 0);
  return released;
}

test('an early reply stands where a later write has been run, and all go out in order', async () => {
  const commands: [number, boolean, boolean][] = [
    [3, false, true],
    [1, false, true],
    [2, true, false],
  ];
  assert.deepEqual(await comeBack([2], commands), ['1 stands', '2', '3']);
  assert.deepEqual(await comeBack([], commands), ['1', '2', '3']);
});

test('whichever comes back first: the writes behind the earliest are asked for', async () => {
  // a write that has changed nothing has an early reply too, and comes back later than a read
  const commands: [number, boolean, boolean][] = [
    [9, false, true],
    [5, true, true],
    [6, true, false],
    [10, true, false],
  ];
  assert.deepEqual(await comeBack([6], commands), ['5 stands', '6', '9', '10']);
  assert.deepEqual(await comeBack([6, 10], commands), ['5 stands', '6', '9 stands', '10']);
});

test('one whose keys have several coordinators by now goes alone', async () => {
  const commands: [number, boolean, boolean][] = [
    [1, true, false],
    [2, true, false],
    [3, true, false],
    [4, false, false],
    [5, true, false],
  ];
  assert.deepEqual(await comeBack([], commands, [3]), ['1', '2', 'then', '3', 'then', '4', '5']);
  assert.deepEqual(await comeBack([], commands, [1, 2]), ['1', 'then', '2', 'then', '3', '4', '5']);
});
