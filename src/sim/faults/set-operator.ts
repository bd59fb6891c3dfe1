/** An operator who keeps moving keys into and out of the colocated set, in several steps, whatever else goes wrong. */
import type { SimCluster } from '../cluster.ts';
import type { SeededRandom } from '../world/random.ts';

const MOST_STEPS = 6;
/** The longest pause between two requests, in ms. */
const PAUSE_MS = 150;

/** Asks a random member to colocate some of these prefixes, or to spread some. A refusal is no failure. */
export async function changeSet(site: SimCluster, random: SeededRandom, prefixes: readonly string[]): Promise<void> {
  const machine = random.pick(site.members.filter(({ state }) => state === 'up'));
  if (!machine?.server) return;
  const { keys, listChanges } = machine.server;
  const { colocation } = keys.groups;
  if (listChanges.isUnderWay) return;
  const some = (all: readonly string[]) => random.shuffled(all).slice(0, 1 + random.int(all.length));
  const spreads = colocation.prefixes.length > 0 && random.next() < 0.6;
  const wanted = spreads ? colocation.without(some(colocation.prefixes)) : colocation.with(some(prefixes));
  site.trace.note(`operator > ${machine.name} ${wanted.lines}`);
  const begun = listChanges.begin(keys.groups.withColocation(wanted), 1 + random.int(MOST_STEPS)).catch(() => {});
  // A node that dies never answers.
  await Promise.race([begun, site.time.sleep(3000)]);
}

/** Changes the set until the returned function is called. */
export function keepChangingSet(
  site: SimCluster,
  random: SeededRandom,
  prefixes: readonly string[],
): () => Promise<void> {
  let isStopped = false;
  const work = async () => {
    for (; !isStopped; await site.time.sleep(random.next() * PAUSE_MS)) await changeSet(site, random, prefixes);
  };
  const running = work();
  return () => {
    isStopped = true;
    return running;
  };
}
