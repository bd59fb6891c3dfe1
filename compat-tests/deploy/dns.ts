/** A name server for containers. It knows IPv4 addresses, and asks a function for them at each question. */
import { createSocket } from 'node:dgram';

const HEADER_BYTES = 12;
const TYPE_A = 1;
/** Flags of a reply: it is one, it has authority, recursion was wanted and is there. */
const REPLY = 0x8580;
const NO_SUCH_NAME = 3;
/** An answer up to its address: the question's name, type A, class IN, to be kept for 0 s, four bytes. */
const ANSWER = Buffer.from('c00c' + '0001' + '0001' + '00000000' + '0004', 'hex');

export type Lookup = (name: string) => string[];

function replyTo(query: Buffer, lookup: Lookup, turn: number): Buffer {
  const labels: string[] = [];
  let end = HEADER_BYTES;
  while (query[end] !== 0) {
    const next = end + 1 + query[end];
    labels.push(query.subarray(end + 1, next).toString());
    end = next;
  }
  const known = lookup(labels.join('.').toLowerCase());
  // real servers rotate the addresses, so nothing may depend on their order
  const addresses = query.readUInt16BE(end + 1) === TYPE_A ? known.map((_, i) => known[(i + turn) % known.length]) : [];
  const head = Buffer.from(query.subarray(0, end + 5));
  head.writeUInt16BE(known.length > 0 ? REPLY : REPLY | NO_SUCH_NAME, 2);
  head.writeUInt16BE(addresses.length, 6);
  head.fill(0, 8, HEADER_BYTES);
  return Buffer.concat([
    head,
    ...addresses.flatMap((address) => [ANSWER, Buffer.from(address.split('.').map(Number))]),
  ]);
}

export function serveNames(address: string, lookup: Lookup): void {
  let turn = 0;
  const socket = createSocket('udp4', (query, from) => {
    // whoever asked may be gone
    socket.send(replyTo(query, lookup, turn++), from.port, from.address, () => {});
  });
  socket.bind(53, address).unref();
}
