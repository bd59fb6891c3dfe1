/**
 * The worker thread that runs the beacons of all nodes in this process. A beacon tells peers that its node is alive
 * while the node's main thread is busy (`ports/beacon`).
 */
import { parentPort, workerData } from 'node:worker_threads';
import { BeaconLoop, type BeaconPlan } from '../../ports/beacon.ts';
import type { Clock } from '../../ports/clock.ts';
import { TcpTransport } from './tcp.ts';

/**
 * The `workerData` that identifies this thread. It is needed because a program may run the whole server in a worker.
 */
export const BEACON_THREAD = 'gramme: beacon';

/** Starts or updates the beacon of one node. A `plan` of null stops it. */
export interface BeaconOrder {
  id: number;
  cells: Int32Array;
  plan: BeaconPlan | null;
}

/** A clock that all threads of the process share. `performance.now` may count from the start of its thread. */
export const beaconClock: Clock = {
  now: () => Date.now(),
  monotonic() {
    const [seconds, nanoseconds] = process.hrtime();
    return seconds * 1000 + nanoseconds / 1e6;
  },
};

function after(ms: number, run: () => void) {
  const timer = setTimeout(run, ms);
  return { cancel: () => clearTimeout(timer) };
}

if (workerData === BEACON_THREAD) {
  const transport = new TcpTransport();
  const beacons = new Map<number, { loop: BeaconLoop; stop: () => void }>();
  parentPort!.on('message', ({ id, cells, plan }: BeaconOrder) => {
    let beacon = beacons.get(id);
    if (beacon === undefined) {
      const loop = new BeaconLoop(cells, transport, beaconClock);
      beacon = { loop, stop: loop.start({ after }) };
      beacons.set(id, beacon);
    }
    if (plan !== null) return beacon.loop.setPlan(plan);
    beacon.stop();
    beacon.loop.close();
    beacons.delete(id);
  });
}
