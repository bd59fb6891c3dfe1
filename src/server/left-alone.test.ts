/** A node only says that it has left an entry alone when it is sure. `sim/twice.test` has whole clusters. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader, ByteWriter } from '../base/bytes.ts';
import { LEFT_ALONE_KEYS, LEFT_ALONE_MS } from '../base/limits.ts';
import type { Peer } from '../cluster/peers.ts';
import type { Answerer, Rpc } from '../cluster/rpc.ts';
import { Side } from '../sim/sides.ts';
import { VirtualTime } from '../sim/time.ts';
import { LeftAlone } from './left-alone.ts';

const placeOf = ({ store }: Side, key: string) => store.placeOf(store.keys.databases[0], key);

function noted(side: Side, line: string) {
  side.store.keys.undoLog.begin();
  side.run(line);
  return side.store.keys.undoLog.take()!;
}

/** The asker has popped a and b. Returns those of them that the other node has left alone, after `meanwhile`. */
async function left(meanwhile: (other: Side, copies: LeftAlone, third: Side) => void): Promise<string[]> {
  const time = new VirtualTime();
  const [asker, other, third] = await Promise.all([1, 2, 3].map((seed) => Side.open(seed, time)));
  let answer: Answerer;
  const rpc: Pick<Rpc, 'on' | 'call'> = {
    on: (_, answerer) => (answer ??= answerer),
    async call(peer, _, fill) {
      const [question, reply] = [new ByteWriter(), new ByteWriter()];
      fill(question);
      await answer(peer, new ByteReader(question.take()), reply);
      return new ByteReader(reply.take());
    },
  };
  const copies = new LeftAlone(rpc as Rpc, other.store.keys);
  asker.run('RPUSH q a b c');
  for (const side of [other, third]) side.join('q', asker.state('q'));
  const change = noted(asker, 'LPOP q 2');
  copies.note(placeOf(other, 'q'));
  meanwhile(other, copies, third);
  for (const side of [asker, third]) other.join('q', side.state('q'));
  const isLeft = await new LeftAlone(rpc as Rpc, asker.store.keys).ask({} as Peer, placeOf(asker, 'q'), change);
  return change.displaced.filter(isLeft).map((e) => e.data);
}

test('what its own commands have removed or replaced is not left alone', async () => {
  const after = (line: string) => left((other, copies) => copies.follow(noted(other, line)));
  assert.deepEqual(await after('RPUSH q d'), ['a', 'b']);
  assert.deepEqual(await after('LPOP q'), ['b']);
  assert.deepEqual(await after('LSET q 1 x'), ['a']);
  assert.deepEqual(await after('DEL q'), []);
});

test('it names nothing after a write that it could not follow', async () => {
  assert.deepEqual(await left((other) => other.run('LPOP q')), []);
  assert.deepEqual(await left((_, __, third) => third.run('LPOP q')), []);
});

test('it names nothing beyond its limits', async () => {
  assert.deepEqual(await left((other) => (other.store.keys.now += LEFT_ALONE_MS)), []);
  const many = (other: Side, copies: LeftAlone) => {
    for (let i = 0; i < LEFT_ALONE_KEYS; i++) {
      other.run(`SET k${i} v`);
      copies.note(placeOf(other, `k${i}`));
    }
  };
  assert.deepEqual(await left(many), []);
});
