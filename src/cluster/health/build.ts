/** Makes the objects of this folder. */
import type { Clock, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import type { Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import type { Ring } from '../membership/ring-state.ts';
import { ClockSkew } from './clock-skew.ts';
import { DeadLinks } from './dead-links.ts';
import { StartupGate } from './startup-gate.ts';

interface Deps {
  ring: Ring;
  peers: Peers;
  rpc: Rpc;
  clock: Clock;
  timers: Timers;
  log: Log;
  /** Other nodes step aside now, or commands need not wait any longer. */
  onDeadLinksChange: () => void;
}

export function buildHealth({ ring, peers, rpc, clock, timers, log, onDeadLinksChange }: Deps) {
  return {
    startupGate: new StartupGate(ring, peers),
    clockSkew: new ClockSkew({ peers, rpc, clock, timers, log }),
    deadLinks: new DeadLinks({ peers, ring, rpc, clock, timers, log, onChange: onDeadLinksChange }),
  };
}
