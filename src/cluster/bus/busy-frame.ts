/**
 * Encodes and decodes the BUSY frame. A node's beacon thread sends this frame over a connection of its own while the
 * main thread is blocked, so that peers do not take the node for dead (docs/internals/BUS.md, "Busy nodes").
 */
import { ByteWriter } from '../../base/bytes.ts';
import { NODE_ID_DIGITS } from '../../ring/layout.ts';
import { FRAME_HEADER_BYTES, writeFrame } from './frames.ts';
import { KIND_BUSY, PROOF_BYTES } from './handshake.ts';

const ID_BYTES = NODE_ID_DIGITS / 2;
const LIMIT_AT = ID_BYTES + PROOF_BYTES;
const PAYLOAD_BYTES = LIMIT_AT + 4;

export interface BusyFrame {
  readonly nodeId: string;
  /** The token that proves that the sender is the other end of the current link (`Handshake.busyToken`). */
  readonly token: Buffer;
  /** How long the sender may stay silent on its link before the receiver ignores its busy signals, in ms. */
  readonly limitMs: number;
}

/**
 * Returns the encoded BUSY frame, including its header.
 * @param busAddress the bus address that the sender announces, by which a proxy can tell whose connection this is
 */
export function encodeBusyFrame({ nodeId, token, limitMs }: BusyFrame, busAddress = ''): Buffer {
  const w = new ByteWriter(128);
  w.bytes(Buffer.from(nodeId, 'hex'));
  w.bytes(token);
  w.u32(limitMs);
  w.str(busAddress);
  const frame = Buffer.alloc(FRAME_HEADER_BYTES + w.pos);
  writeFrame(frame, 0, KIND_BUSY, w.buf, 0, w.pos);
  return frame;
}

/**
 * Decodes the payload of a BUSY frame, or returns null if it is too short. The sender's address and any fields that a
 * later version appends are ignored.
 */
export function decodeBusyFrame(payload: Buffer): BusyFrame | null {
  if (payload.length < PAYLOAD_BYTES) return null;
  return {
    nodeId: payload.toString('hex', 0, ID_BYTES),
    token: payload.subarray(ID_BYTES, LIMIT_AT),
    limitMs: payload.readUInt32LE(LIMIT_AT),
  };
}
