/** What all circuits to one cluster share. */
import type { Login } from './front.ts';
import type { Address, Ports } from './ports.ts';
import { Scripts } from './scripts.ts';
import type { Tracking } from './tracking.ts';
import { Watch } from './watch.ts';

export class Upstream {
  readonly watch: Watch;
  readonly scripts = new Scripts();
  /** The circuits whose programs have been told their ids. */
  readonly toldIds = new Set<Tracking>();

  /** @param login the login of the probes. Without one they borrow that of a circuit. */
  constructor(addresses: readonly Address[], ports: Ports, login: Login | null) {
    this.watch = new Watch(addresses, ports, login);
  }
}
