/**
 * Recognises the first bytes of a connection of the cluster bus. The RESP parser uses this too, to detect a node that
 * has connected to the port for clients by mistake. A bus port that accepts both TLS and plain text tells them apart
 * by these bytes.
 */

/** The kind of the first frame. */
export const KIND_HELLO = 1;
/** The first bytes of that frame's payload. */
export const BUS_MAGIC = 'GRAMBUS\0';
/** The payload follows the frame's length and kind. */
const MAGIC_AT = 5;

/** Returns true if the bytes begin with the HELLO frame of the cluster bus. */
export function beginsWithHello(buf: Buffer, start: number, end: number): boolean {
  const at = start + MAGIC_AT;
  return (
    buf[at - 1] === KIND_HELLO &&
    end - at >= BUS_MAGIC.length &&
    buf.latin1Slice(at, at + BUS_MAGIC.length) === BUS_MAGIC
  );
}

/** The number of bytes that `beginsWithTls` needs. */
export const TLS_PREFIX_BYTES = 3;

/**
 * Returns true if the bytes begin with the header of a TLS handshake record: its type, and a version from 3.1 on. Read
 * as the length of a frame, they exceed what the bus allows before its handshake, so the two can't be confused.
 */
export function beginsWithTls(buf: Buffer, start: number, end: number): boolean {
  return end - start >= TLS_PREFIX_BYTES && buf[start] === 0x16 && buf[start + 1] === 3 && buf[start + 2] >= 1;
}
