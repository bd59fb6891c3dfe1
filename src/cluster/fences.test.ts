/** What a fence keeps out, and for how long. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VirtualTime } from '../sim/time.ts';
import type { Link } from './bus.ts';
import { Fences } from './fences.ts';
import { Peer } from './peers.ts';
import type { Rpc } from './rpc.ts';

const TAG = 7;
const [FIRM, PLAIN] = [true, false];

function setUp() {
  const time = new VirtualTime();
  const answers: (() => void)[] = [];
  const rpc = { call: () => new Promise<void>((answer) => answers.push(answer)) } as unknown as Rpc;
  const fences = new Fences(rpc, time, (_, tell) => tell());
  const peer = new Peer('silent');
  peer.link = {} as Link;
  fences.raise(peer, TAG, 10);
  const stops = (tag: number, id: number, key: string, isFirm: boolean) =>
    fences.stops(peer, tag, id, key, isFirm, false);
  const answer = async () => {
    await time.advance(50);
    answers.shift()!();
    await time.advance(1);
  };
  return { time, fences, peer, stops, answer };
}

test('the firm writes of the commands that were asked for are kept out, and what was built on them', () => {
  const { stops } = setUp();
  assert.ok(!stops(TAG, 11, 'a', FIRM), 'a later command');
  assert.ok(!stops(TAG + 1, 5, 'a', FIRM), 'a command of another process');
  assert.ok(!stops(TAG, 5, 'a', PLAIN));
  assert.ok(stops(TAG, 6, 'a', FIRM));
  assert.ok(stops(TAG, 7, 'a', PLAIN), 'the next run of the one before would hide it');
  assert.ok(stops(0, 0, 'a', FIRM), "of the node's own client");
  assert.ok(!stops(0, 0, 'a', PLAIN), 'nobody would send it again');
  assert.ok(!stops(0, 0, 'b', FIRM));
});

test('commands are let in when the node has answered, and keys when it has heard of the refusal', async () => {
  const { time, fences, peer, stops, answer } = setUp();
  await time.advance(1000);
  assert.ok(stops(TAG, 10, 'a', FIRM));
  await answer();
  assert.ok(!stops(TAG, 10, 'b', FIRM));
  assert.ok(stops(0, 0, 'a', FIRM));
  await answer();
  assert.ok(!fences.has(peer));
});
