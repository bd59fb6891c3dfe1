// @isolation simulated @quick
/** Tests that messages split into parts are all reassembled, in order within each lane, whatever the size of a part. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { MAX_MESSAGE_BYTES } from '../../base/limits.ts';
import { Fragmenter, KIND_PART, MessageWriter, Reassembler } from './fragments.ts';
import { FrameReader, MAX_FRAME_BYTES } from './frames.ts';
import type { Link } from './link.ts';
import { laneOf, REPLICATE, RETURN, STATES } from './messages.ts';

const PART = 16;

interface Sent {
  kind: number;
  text: string;
}

/** Sends everything that is queued in `outgoing`, and returns the messages as the receiving end reassembles them. */
function carry(outgoing: Fragmenter): Sent[] {
  const incoming = new Reassembler();
  const got: Sent[] = [];
  const reader = new FrameReader(
    {
      onFrame(kind, buf, start, end) {
        assert.ok(end - start <= PART + 5, 'a frame is longer than a part');
        if (kind !== KIND_PART) got.push({ kind, text: buf.latin1Slice(start, end) });
        else {
          const done = incoming.onFragment(buf, start, end);
          if (done !== null) got.push({ kind: done.kind, text: done.buf.latin1Slice(0, done.used) });
        }
      },
    },
    MAX_FRAME_BYTES,
  );
  while (!outgoing.isEmpty) {
    const { buf, end } = outgoing.takeNext();
    assert.ok(reader.read(buf, 0, end));
  }
  assert.equal(outgoing.bytes, 0);
  return got;
}

test('every message comes whole, and those of a lane in their order', async () => {
  const message = fc.record({
    kind: fc.constantFrom(REPLICATE, RETURN, STATES, 200),
    text: fc.string({ maxLength: 5 * PART }),
  });
  await fc.assert(
    fc.property(fc.array(message, { maxLength: 30 }), (messages) => {
      const outgoing = new Fragmenter(PART);
      const sent = messages.map(({ kind, text }) => ({ kind, text: Buffer.from(text).latin1Slice() }));
      for (const { kind, text } of sent) {
        const bytes = Buffer.from(text, 'latin1');
        outgoing.add(kind, bytes, 0, bytes.length, text.length % 2 === 0 ? 0 : undefined);
        assert.ok(outgoing.isBusy(kind));
      }
      const got = carry(outgoing);
      for (const lane of new Set(sent.map((x) => laneOf(x.kind)))) {
        const of = (list: Sent[]) => list.filter((x) => laneOf(x.kind) === lane);
        assert.deepEqual(of(got), of(sent));
      }
      assert.equal(got.length, sent.length);
    }),
  );
});

test('the headers of a stable message may change for its next attempt while the first one is still queued', () => {
  const outgoing = new Fragmenter(PART);
  const bytes = Buffer.alloc(3 * PART, '.');
  for (const attempt of ['1', '2']) {
    bytes.write(attempt);
    outgoing.add(STATES, bytes, 0, bytes.length, 0);
  }
  assert.deepEqual(
    carry(outgoing).map(({ text }) => text),
    ['1', '2'].map((attempt) => attempt.padEnd(3 * PART, '.')),
  );
});

test('a message that refers to some of its contents arrives as one', async () => {
  const pieces = fc.array(fc.string({ minLength: 1, maxLength: 3 * PART }), { minLength: 1 });
  await fc.assert(
    fc.property(fc.array(pieces), (messages) => {
      const outgoing = new Fragmenter(PART);
      const send: Link['send'] = (kind, buf, start, end, _, later) => {
        outgoing.add(kind, buf, start, end, later);
        return true;
      };
      for (const message of messages) {
        const out = new MessageWriter();
        for (const [i, piece] of message.entries())
          if (i % 2 === 0) out.w.bytes(Buffer.from(piece));
          else out.refer(Buffer.from(piece));
        out.sendOn({ send } as Link, STATES, 'prompt');
      }
      assert.deepEqual(
        carry(outgoing),
        messages.map((message) => ({ kind: STATES, text: message.join('') })),
      );
    }),
  );
});

test('lanes take turns, so that a short message does not wait for a long one', () => {
  const outgoing = new Fragmenter(PART);
  outgoing.add(STATES, Buffer.alloc(50 * PART), 0, 50 * PART);
  outgoing.add(REPLICATE, Buffer.alloc(2 * PART), 0, 2 * PART);
  assert.deepEqual(
    carry(outgoing).map((x) => x.kind),
    [REPLICATE, STATES],
  );
});

test('parts that make no message are refused', () => {
  const part = (kind: number, rest: number, bytes: number) => {
    const w = new ByteWriter();
    w.u8(kind);
    w.u32(rest);
    w.bytes(Buffer.alloc(bytes));
    return w.toBuffer();
  };
  const take = (incoming: Reassembler, bytes: Buffer) => incoming.onFragment(bytes, 0, bytes.length);
  const refused = (incoming: Reassembler, bytes: Buffer) => assert.throws(() => take(incoming, bytes), TruncatedError);
  refused(new Reassembler(), part(3, 10, 10));
  refused(new Reassembler(), Buffer.of(18, 0));
  refused(new Reassembler(), part(18, MAX_MESSAGE_BYTES, 1));
  const incoming = new Reassembler();
  assert.equal(take(incoming, part(18, 30, 10)), null);
  refused(incoming, part(18, 25, 10));
  refused(incoming, part(19, MAX_MESSAGE_BYTES - 20, 1));
  assert.equal(take(incoming, part(18, 20, 10)), null);
});
