/**
 * The *credentials* of a bus: its secrets and its TLS settings, which an operator changes node by node while the
 * cluster runs. During such a change a node allows both the old and the new form, and prefers the new one.
 */
import type { Connection, TlsOptions } from '../../ports/transport.ts';
import { busKey } from './handshake.ts';

export interface Secrets {
  /** The value of `cluster-secret`, or '' if none is set. */
  secret: string;
  /** The value of `cluster-new-secret`. It is absent or '' unless the secret is being changed. */
  newSecret?: string;
}

/** A connection, and the key with which its two ends have authenticated each other. */
export interface Authenticated {
  readonly connection: Connection;
  readonly key: Buffer;
}

export class Credentials {
  /** The keys of the secrets that this node accepts, the preferred one first. */
  keys: readonly Buffer[] = [];
  tls: TlsOptions | null;

  constructor(secrets: Secrets, tls: TlsOptions | null) {
    this.setSecrets(secrets);
    this.tls = tls;
  }

  /** Replaces the secrets, and returns true if they differ from the previous ones. */
  setSecrets({ secret, newSecret }: Secrets): boolean {
    const before = Buffer.concat(this.keys);
    this.keys = [...new Set([newSecret || secret, secret])].map(busKey);
    return !before.equals(Buffer.concat(this.keys));
  }

  /** True if this node speaks TLS, but accepts plain text too. */
  get isTlsOptional(): boolean {
    return this.tls?.allowsPlain === true;
  }

  /** Returns false if the connection is in plain text although this node requires TLS. */
  allowsConnection(connection: Connection): boolean {
    return connection.isTls === true || this.tls === null || this.isTlsOptional;
  }

  allows({ connection, key }: Authenticated): boolean {
    return this.allowsConnection(connection) && this.keys.some((own) => own.equals(key));
  }

  /** Returns true if the connection uses TLS and this node does, or if neither does. */
  prefersConnection(connection: Connection): boolean {
    return (connection.isTls === true) === (this.tls !== null);
  }

  prefersKey(key: Buffer): boolean {
    return this.keys[0].equals(key);
  }
}
