// @isolation shared @quick
/** The trial of Node's internals passes on this Node.js, and fails for each way in which they could change. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type StreamWrap, tryDirectWrites } from './direct-writes.ts';

test('this Node.js allows direct writes, and changed internals are not used', async () => {
  const wrap = await tryDirectWrites();
  assert.ok(wrap !== null);
  const { WriteWrap, streamBaseState, kLastWriteWasAsync } = wrap;
  const changes: Record<string, () => Partial<StreamWrap>> = {
    'the binding is gone': () => assert.fail('no such module'),
    'the class of requests is gone': () => ({ streamBaseState, kLastWriteWasAsync }),
    'the index of the flag is gone': () => ({ WriteWrap, streamBaseState }),
    'the flag is never set': () => ({ WriteWrap, streamBaseState: [0], kLastWriteWasAsync: 0 }),
    'the flag is always set': () => ({ WriteWrap, streamBaseState: [1], kLastWriteWasAsync: 0 }),
  };
  for (const [change, find] of Object.entries(changes))
    assert.equal(await tryDirectWrites(find as () => StreamWrap), null, change);
});
