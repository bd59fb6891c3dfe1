/**
 * Follows the node that the proxy's clients use. It also keeps the probes running while no client exists.
 */
import { formatAddress } from '../../base/address.ts';
import type { MoveReason } from '../../connect/core/front.ts';
import type { Party } from '../../connect/health/choice.ts';
import type { Findings, HealthChecker, HealthObserver } from '../../connect/health/health-checker.ts';
import type { Host } from '../../connect/health/host.ts';
import type { Address } from '../../connect/wire/ports.ts';
import type { Log } from '../../ports/log.ts';
import type { Handshakes } from './handshakes.ts';
import type { Warn } from './warnings.ts';

/** The probes may lack their rights for this many ms before the log says so. They may borrow a login meanwhile. */
const RIGHTS_HINT_MS = 5000;
const BLIND = 'so the proxy misses stop notices and the lead';
const RIGHTS_HINTS = {
  password: `the nodes refuse the password of the probes (WRONGPASS), ${BLIND}. Check REDIS_USERNAME and REDIS_PASSWORD`,
  rights: `the probes may not run DYNAMO PROBE, ${BLIND}. Set REDIS_USERNAME and REDIS_PASSWORD to a user who may`,
};

const REASONS: Record<MoveReason, string> = {
  stopping: 'the node is stopping',
  unwell: "the node is cut off or can't write",
  better: 'the other node is preferred',
  gone: 'the node has fallen silent',
  broken: 'the connection has broken',
};
const SPREADING = 'clients spread over a cluster without a lead';

export const nameOf = ({ address }: Host) => formatAddress(address.host, address.port);

export class Observer implements HealthObserver {
  readonly moves: Record<MoveReason, number> = { stopping: 0, unwell: 0, better: 0, gone: 0, broken: 0 };
  /** True if a node can take the commands of a new client. */
  hasNode = false;
  /** The node that the log has named last. */
  private host: Host | null = null;
  /** True if the last findings had hosts over which clients spread. */
  private isSpreading = false;
  private lacksRightsSince: number | null = null;
  private readonly health: HealthChecker;
  readonly party: Party;
  private readonly ports: Handshakes;
  private readonly log: Log;
  private readonly warn: Warn;

  constructor(health: HealthChecker, party: Party, ports: Handshakes, log: Log, warn: Warn) {
    this.warn = warn;
    this.health = health;
    this.party = party;
    this.ports = ports;
    this.log = log;
  }

  review({ good, steady }: Findings): void {
    const { health, ports } = this;
    this.isSpreading = steady.length > 0;
    this.hasNode = good.some(({ address }) => ports.review(address));
    const refusal = health.hosts.map((host) => host.refusal).find((why) => why === 'password' || why === 'rights');
    if (refusal === undefined) this.lacksRightsSince = null;
    else if (refusal === 'password' || ports.now() - (this.lacksRightsSince ??= ports.now()) >= RIGHTS_HINT_MS)
      this.warn(refusal, RIGHTS_HINTS[refusal]);
  }

  /** Logs a move when the first client has arrived at the party's new node. */
  onUpstream(address: Address, reason: MoveReason | null): void {
    const old = this.host;
    const host = this.party.host ?? this.health.hosts[0];
    if (host === old || host.address !== address) return;
    // A new client knows no reason, but those that are about to follow it do.
    if (reason === null && old !== null && old.upstreams > 0) return;
    this.host = host;
    if (old === null || reason === null) this.log.info({}, `the clients use ${nameOf(host)}`);
    else {
      this.moves[reason]++;
      const why = reason === 'better' && this.isSpreading ? SPREADING : REASONS[reason];
      this.log.info({}, `the clients move from ${nameOf(old)} to ${nameOf(host)}, because ${why}`);
    }
  }
}
