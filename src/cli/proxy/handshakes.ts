/**
 * Follows the start of the proxy's sockets to each node, and logs why one fails. An open probe outlasts the node's
 * certificate, so only a handshake shows whether a new client could use that node. A node is dialled for this purpose
 * alone only while that is in doubt.
 */
import type { TLSSocket } from 'node:tls';
import { formatAddress } from '../../base/address.ts';
import { type DialOptions, isCertificateError, NodePorts, type NodeSocket } from '../../connect/node-ports.ts';
import type { Address, SocketHandler } from '../../connect/wire/ports.ts';
import type { Warn } from './warnings.ts';

/** The interval between two such dials, and the longest life of their sockets, in ms. */
const RECHECK_MS = 2000;

/** The first byte of an alert of TLS, and the first bytes from a node that has reached `maxclients`. */
const TLS_ALERT = 0x15;
const FULL = '-ERR max number of clients';
const MAY_NEED_TLS = 'closes connections without a reply. If it speaks TLS, give the proxy --cacert or --tls';

interface LastHandshake {
  /** Until when a new handshake is expected to succeed, in ms since 1970. It is 0 after a refusal. */
  readonly validUntil: number;
  checkedAt: number;
}

const nameOf = ({ host, port }: Address) => formatAddress(host, port);

export class Handshakes extends NodePorts {
  private readonly last = new Map<string, LastHandshake>();
  private readonly warn: Warn;

  constructor(options: DialOptions, warn: Warn) {
    super(options);
    this.warn = warn;
  }

  override dial(address: Address, handler: SocketHandler, purpose: 'upstream' | 'probe'): NodeSocket {
    const made = super.dial(address, handler, purpose);
    const [name, socket] = [nameOf(address), made.socket as TLSSocket];
    const note = (validUntil: number) => this.last.set(name, { validUntil, checkedAt: this.now() });
    socket.once('secureConnect', () => note(Date.parse(socket.getPeerCertificate().valid_to)));
    const explain = (subject: string, text: string) => this.warn(`${subject} ${name}`, text);
    const noteSilentClose = () => {
      if (!socket.encrypted && socket.bytesRead === 0 && socket.bytesWritten > 0)
        explain('tls', `${name} ${MAY_NEED_TLS}`);
    };
    socket.once('end', noteSilentClose);
    socket.once('data', (chunk: Buffer) => {
      if (chunk[0] === TLS_ALERT) explain('tls', `${name} ${MAY_NEED_TLS}`);
      else if (chunk.toString('latin1', 0, FULL.length) === FULL)
        explain('full', `${name} is full, and refuses further connections. Raise its maxclients`);
    });
    socket.once('error', (error: NodeJS.ErrnoException) => {
      if (isCertificateError(error)) {
        note(0);
        explain('tls', `TLS with ${name} fails: ${error.message.trim()}. Check --cacert and the node's certificate`);
      } else if (error.syscall === 'connect' || error.syscall === 'getaddrinfo' || socket.bytesWritten === 0)
        explain('dial', `${name} can't be reached: ${error.message || error.code}`);
      else noteSilentClose();
    });
    return made;
  }

  /** Returns true unless the node's last handshake has failed. If that may have changed, it starts another. */
  review(address: Address): boolean {
    const last = this.last.get(nameOf(address));
    if (last === undefined || last.validUntil > this.wall()) return true;
    if (this.now() - last.checkedAt >= RECHECK_MS) {
      last.checkedAt = this.now();
      const socket = this.dial(address, { onOpen: () => socket.end(), onData() {}, onClose() {} }, 'probe');
      setTimeout(() => socket.destroy(), RECHECK_MS).unref();
    }
    return last.validUntil !== 0;
  }
}
