// @isolation simulated @quick
/** The limits of the order of messages; `sim/scenarios/scripts/scripts.test` has the order itself. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HOLD_MS, MAX_HELD_BYTES, MessageOrder } from './message-order.ts';

function setUp() {
  const order = new MessageOrder();
  const heard: number[] = [];
  const announce = (timestamp: number, key: number) =>
    order.announce({ name: `${timestamp}`, timestamp, keys: [key], at: 0, isLost: () => false });
  /** Each command has a connection of its own. */
  const publish = (timestamp: number, bytes = 1) => {
    const name = `${timestamp}`;
    order.begin(name, name, 0);
    order.inTurn(name, bytes, () => heard.push(timestamp));
    order.inTurn(name, 0, () => order.end(name));
  };
  return { order, heard, announce, publish };
}

test('a message waits for lower stamps of its own keys only, until these are taken back', () => {
  const { order, heard, announce, publish } = setUp();
  announce(2, 7);
  announce(1, 7);
  announce(3, 8);
  publish(2);
  publish(3);
  assert.deepEqual(heard, [3]);
  order.end('1');
  assert.deepEqual([heard, order.isHolding], [[3, 2], false]);
});

test('a message without its announcement waits for a limited time, and within limited memory', () => {
  const { order, heard, publish } = setUp();
  publish(1);
  order.sweep(HOLD_MS);
  assert.deepEqual(heard, []);
  order.sweep(HOLD_MS + 1);
  assert.deepEqual(heard, [1]);
  publish(2, MAX_HELD_BYTES.value);
  assert.deepEqual([heard, order.isHolding], [[1, 2], false]);
});
