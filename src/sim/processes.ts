/** The steps with which faults end and start processes. Another fault may kill the process during any of them. */
import type { Machine, SimCluster } from './cluster.ts';
import type { SeededRandom } from './world/random.ts';

/** The longest time for which a fault waits for a clean stop, in ms. It outlasts a disk that hangs. */
const STOP_MS = 120_000;

/** Polls a condition. Resolves with false if it has not come true within `limitMs`. */
export async function until(
  { time }: SimCluster,
  is: () => boolean | Promise<boolean>,
  limitMs: number,
  everyMs = 100,
): Promise<boolean> {
  for (const endMs = time.monotonic() + limitMs; !(await is()); await time.sleep(everyMs))
    if (time.monotonic() >= endMs) return false;
  return true;
}

/** Starts a machine that is down. It may be killed meanwhile, so nobody waits for `start` itself. */
export async function restart(cluster: SimCluster, machine: Machine): Promise<void> {
  if (machine.state !== 'down') return;
  void cluster.start(machine);
  const starting = () => machine.state === 'starting';
  for (let i = 0; i < 200 && starting(); i++) await cluster.time.sleep(50);
}

/**
 * Ends a process by a kill, a power cut or a clean stop.
 * @param mayCrash false if the process has the only copy of writes that are on no disk yet
 */
export async function endProcess(
  cluster: SimCluster,
  random: SeededRandom,
  machine: Machine,
  mayCrash: boolean,
): Promise<void> {
  const how = mayCrash ? random.pick(['kill', 'power', 'stop']) : 'stop';
  if (how === 'kill') return cluster.kill(machine);
  if (how === 'power') return cluster.powerCut(machine);
  const { time } = machine;
  const hasEnded = () => time === null || machine.time !== time;
  // A paused process handles the signal when it runs again.
  await until(cluster, () => hasEnded() || machine.state === 'up', STOP_MS);
  if (hasEnded()) return;
  void cluster.stop(machine, { isUrgent: true });
  if (!(await until(cluster, hasEnded, STOP_MS))) cluster.problems.push(`${machine.name} does not stop`);
}
