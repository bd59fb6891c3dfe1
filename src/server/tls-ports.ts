/**
 * Applies the `tls-*` directives to all ports of a server: those for clients, the cluster bus and the bus between
 * sites. New settings are loaded for all ports before any port uses them, so a bad file changes nothing.
 */

import { GrammeError } from '../base/errors.ts';
import type { Bus } from '../cluster/bus/bus.ts';
import type { Config } from '../config/config.ts';
import { busTls, siteTls, tlsOptions } from '../config/tls-options.ts';
import type { Clock } from '../ports/clock.ts';
import { FailedHandshakes } from '../ports/failed-handshakes.ts';
import type { Log } from '../ports/log.ts';
import type { CertificateFacts, Connection, Listener, ListenOptions, Transport } from '../ports/transport.ts';

/** The part of `ServerDeps` that the ports use. */
interface Deps {
  readonly transport: Transport;
  readonly config: Config;
  readonly clock: Clock;
  readonly log: Log;
}

export class TlsPorts {
  /** The certificate that the ports present, or null if no port speaks TLS. */
  certificate: CertificateFacts | null = null;
  private readonly deps: Deps;
  private readonly bus: Bus | null;
  private readonly siteBus: Bus | null;
  private readonly clientListeners: Listener[] = [];
  private readonly failedHandshakes: FailedHandshakes;

  constructor(deps: Deps, bus: Bus | null, siteBus: Bus | null) {
    this.deps = deps;
    this.bus = bus;
    this.siteBus = siteBus;
    this.failedHandshakes = new FailedHandshakes(deps);
  }

  /** Opens a TLS port for clients. */
  async listen(options: ListenOptions, accept: (connection: Connection) => void): Promise<Listener> {
    const onTlsFailure = this.failedHandshakes.report;
    const listener = await this.deps.transport.listen({ ...options, onTlsFailure }, accept);
    this.clientListeners.push(listener);
    return listener;
  }

  /** Reads the certificate with which the server starts. The ports for clients must be open. */
  start(): void {
    this.certificate = this.readCertificate();
  }

  /**
   * Applies the present directives, and reloads their files. Open connections of clients are not affected, and the
   * links between nodes are renewed. Returns null, or the reason why the old settings stay in use.
   */
  reload(): string | null {
    const { config, log } = this.deps;
    try {
      const tls = tlsOptions(config);
      const certificate = this.readCertificate();
      const isNew = certificate?.digest !== this.certificate?.digest;
      const renewals = [
        ...this.clientListeners.map((listener) => listener.renewTls?.(tls)),
        this.bus?.renewTls(busTls(config), isNew),
        this.siteBus?.renewTls(siteTls(config), isNew),
      ];
      for (const renew of renewals) renew?.();
      this.certificate = certificate;
      if (certificate !== null)
        log.info({ certificate: tls.certFile }, 'the TLS certificates were reloaded, and new connections use them');
      return null;
    } catch (error) {
      if (!(error instanceof GrammeError)) throw error;
      log.warn(
        { error: error.message },
        'the new TLS certificates can not be used, so the old ones stay in use; check the certificate and key files',
      );
      return error.message;
    }
  }

  private readCertificate(): CertificateFacts | null {
    const { config, transport } = this.deps;
    const isOnBus = (this.bus && busTls(config)) !== null || (this.siteBus && siteTls(config)) !== null;
    if (this.clientListeners.length === 0 && !isOnBus) return null;
    return transport.readCertificate?.(tlsOptions(config)) ?? null;
  }
}
