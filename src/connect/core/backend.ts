/** What all circuits to one cluster share. */

import { HealthChecker } from '../health/health-checker.ts';
import type { Login } from '../wire/login.ts';
import type { Address, Ports } from '../wire/ports.ts';
import { newOriginals } from './heard.ts';
import type { IdlePool } from './idle-pool.ts';
import { Scripts } from './scripts.ts';
import type { Tracking } from './tracking.ts';

export class Backend {
  readonly health: HealthChecker;
  readonly scripts = new Scripts();
  readonly originals = newOriginals();
  /** The circuits whose programs have been told their ids. */
  readonly toldIds = new Set<Tracking>();
  /** The idle sockets, or null if each circuit dials its own. */
  readonly pool: IdlePool | null;

  /** @param login the login of the probes. Without one they borrow that of a circuit. */
  constructor(addresses: readonly Address[], ports: Ports, login: Login | null, pool: IdlePool | null = null) {
    this.pool = pool;
    this.health = new HealthChecker(addresses, ports, login);
  }
}
