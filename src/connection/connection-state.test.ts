// @isolation shared
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConnectionState, HOLD } from './connection-state.ts';

function stateWithCalls(): [ConnectionState, string[]] {
  const calls: string[] = [];
  return [new ConnectionState({ pause: () => calls.push('pause'), resume: () => calls.push('resume') }), calls];
}

test('a socket is paused by the first hold that stops reading, and resumed after the last', () => {
  const [state, calls] = stateWithCalls();
  state.hold(HOLD.output | HOLD.freeze);
  assert.deepEqual([calls, state.mayRead, state.mayRun], [[], true, false]);
  for (const reason of [HOLD.throttle, HOLD.turn]) state.hold(reason);
  state.release(HOLD.throttle);
  state.release(HOLD.turn, () => state.hold(HOLD.backpressure));
  assert.deepEqual(calls, ['pause']);
  state.release(HOLD.backpressure | HOLD.output | HOLD.freeze);
  assert.deepEqual([calls, state.mayRun], [['pause', 'resume'], true]);
});

test('the input of a dismissed connection stays stopped, whether the stop or the dismissal came first', () => {
  for (const isDismissedFirst of [true, false]) {
    const [state] = stateWithCalls();
    if (isDismissedFirst) state.meet('dismissal');
    assert.ok(state.mayRun);
    state.hold(HOLD.rest);
    state.meet('dismissal');
    state.release(HOLD.rest);
    assert.deepEqual([state.phase, state.presence, state.mayRun], ['dismissed', 'dismissed', false]);
  }
});

test('the stronger end stays in force, and a phase never goes back', () => {
  const [state, calls] = stateWithCalls();
  state.meet('fin');
  state.meet('dismissal');
  assert.deepEqual([state.phase, state.end, state.presence], ['ending', 'fin', 'finished']);
  assert.deepEqual([state.actionFor('command'), state.actionFor('pause')], ['run on', 'close at once']);
  state.hold(HOLD.backlog);
  state.moveTo('closed');
  assert.deepEqual([calls, state.presence, state.actionFor('turn')], [['pause', 'resume'], 'gone', 'close at once']);
  assert.throws(() => state.moveTo('closing'));
});
