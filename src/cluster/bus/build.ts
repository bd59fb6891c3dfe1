/** Makes the objects of this folder. */
import type { BusOptions } from './bus.ts';
import { Bus } from './bus.ts';
import { Peers } from './peers.ts';
import { Rpc } from './rpc.ts';

export function buildBus(self: string, options: BusOptions) {
  const { clock, timers, log } = options;
  const bus = new Bus(options);
  const peers = new Peers({ self, clock, timers, log });
  return { bus, peers, rpc: new Rpc(peers, clock) };
}
