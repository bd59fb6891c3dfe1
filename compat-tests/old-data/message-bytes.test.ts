// @isolation simulated @quick
/**
 * Each declared message of the bus keeps the bytes of 0.11.0. `message-bytes.json` has payloads in that release's
 * formats, nearly all of them recorded from its simulated clusters, with what each of them means. A newer kind has a
 * sample of its first format.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader } from '../../src/base/bytes.ts';
import { bytesFor, type Codec } from '../../src/base/codec.ts';
import * as withinSites from '../../src/cluster/bus/messages.ts';
import * as betweenSites from '../../src/sites/messages.ts';
import samples from './message-bytes.json' with { type: 'json' };

const declared = new Map(
  Object.entries<unknown>({ ...withinSites, ...betweenSites }).filter(
    (entry): entry is [string, withinSites.MessageType<Codec>] => Object.hasOwn(entry[1] as object, 'payload'),
  ),
);

/** Returns a value as JSON would have it, with typed arrays as lists and buffers in hex. */
function plain(value: unknown): unknown {
  const text = JSON.stringify(value, (_, x) => {
    if (x?.type === 'Buffer') return Buffer.from(x.data).toString('hex');
    return ArrayBuffer.isView(x) ? Array.from(x as Uint8Array) : x;
  });
  return JSON.parse(text);
}

test('each declared message has a sample, and a kind of its own', () => {
  assert.deepEqual(new Set(samples.map(({ name }) => name)), new Set(declared.keys()));
  assert.equal(new Set(declared.values().map(({ kind }) => kind)).size, declared.size);
});

test('each sample is read as what it means, and written as the same bytes', () => {
  for (const { name, kind, hex, value } of samples) {
    const type = declared.get(name)!;
    const read = type.payload.read(new ByteReader(Buffer.from(hex, 'hex')));
    assert.deepEqual([type.kind, plain(read)], [kind, value], name);
    assert.equal(bytesFor(type.payload, read).toString('hex'), hex, name);
  }
});
