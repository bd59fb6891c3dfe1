/**
 * Looks up the names of hosts. The dials to one name share a lookup, because one without an answer occupies a thread
 * that the program's own lookups need. While the DNS is silent, they use the name's last known addresses.
 */
import dns from 'node:dns';
import type { LookupFunction } from 'node:net';

/** A lookup that has an earlier result gets this many ms for a new one. */
const PATIENCE_MS = 250;

type Done = Parameters<LookupFunction>[2];

interface Name {
  known: Parameters<Done> | null;
  /**
   * The callbacks of the lookup that is under way. It is `late` once they have got the known result, and null without
   * one.
   */
  waiting: Done[] | 'late' | null;
}

const names = new Map<string, Name>();

export const lookup: LookupFunction = (host, options, done) => {
  const key = `${host} ${options.family} ${options.hints} ${options.all}`;
  const name = names.get(key) ?? { known: null, waiting: null };
  names.set(key, name);
  const { known } = name;
  if (name.waiting === 'late') return process.nextTick(() => done(...known!));
  if (name.waiting?.push(done)) return;
  const waiting = (name.waiting = [done]);
  const answer = (result: Parameters<Done>) => {
    for (const callback of waiting.splice(0)) callback(...result);
  };
  const useKnown = () => {
    name.waiting = 'late';
    answer(name.known!);
  };
  const timer = name.known === null ? undefined : setTimeout(useKnown, PATIENCE_MS).unref();
  dns.lookup(host, options, (...result) => {
    const [error] = result;
    clearTimeout(timer);
    name.waiting = null;
    // If the DNS says that the name is gone, its old address may belong to another machine by now.
    if (error?.code !== 'EAI_AGAIN') name.known = error === null ? result : null;
    answer(name.known ?? result);
  });
};
