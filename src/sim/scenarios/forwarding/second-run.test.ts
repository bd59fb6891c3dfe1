// @isolation simulated
/**
 * A forwarded command gets no answer, and is tried elsewhere. Whatever has become of its first run, one run counts: the
 * one whose reply the client got. Nothing that was written afterwards goes with the other.
 */
import assert from 'node:assert/strict';
import { SILENT_MS } from '../../../cluster/bus/failure-detector.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { scaledTest, seeds } from '../../effort.ts';

/** Lines with their replies: before, the command in question, and two that follow before and after the fault ends. */
const STORIES: Record<string, [string, unknown][]> = {
  counter: [
    ['SET K 5', 'OK'],
    ['INCR K', 6],
    ['INCR K', 7],
    ['GET K', '7'],
  ],
  taken: [
    ['SET K v', 'OK'],
    ['GETDEL K', 'v'],
    ['SETNX K w', 1],
    ['GET K', 'w'],
  ],
  replaced: [
    ['SET K old', 'OK'],
    ['GETSET K new', 'old'],
    ['APPEND K er', 5],
    ['GET K', 'newer'],
  ],
  overwritten: [
    ['SET K old', 'OK'],
    ['SET K first', 'OK'],
    ['SET K second', 'OK'],
    ['GET K', 'second'],
  ],
  list: [
    ['RPUSH K a b c', 3],
    ['LPOP K', 'a'],
    ['RPUSH K d', 3],
    ['LRANGE K 0 -1', ['b', 'c', 'd']],
  ],
};

/** Each begins a fault around the coordinator as the commands are sent, and returns what ends it. */
type Fault = (cluster: SimCluster, first: Machine, others: Machine[]) => Promise<() => void>;

const hasRun = ({ time }: SimCluster, first: Machine) => {
  const served = () => first.server!.routing!.stats.served;
  const before = served();
  return time.waitFor('it has run one', () => served() > before, 1000, 0.05);
};

const FAULTS: Record<string, Fault> = {
  async 'its coordinator stalls'(cluster, first) {
    await hasRun(cluster, first);
    cluster.pause(first);
    return () => cluster.resume(first);
  },
  async 'only the third node takes its write'(cluster, first, [origin]) {
    cluster.network.cut(first.host, origin.host);
    return () => cluster.network.healAll();
  },
  async 'its connections break'(cluster, first, others) {
    await hasRun(cluster, first);
    for (const { host } of others) cluster.network.reset(first.host, host);
    return () => {};
  },
  async 'it reaches its coordinator seconds late'({ network }, first, others) {
    for (const { host } of others) network.clog(host, first.host);
    return () => others.forEach(({ host }) => void network.unclog(host, first.host));
  },
};

for (const [i, [what, begin]] of Object.entries(FAULTS).entries())
  for (const seed of i === 0 ? seeds(1, 4) : seeds(0, 5))
    scaledTest(`a command counts once when ${what} (seed ${seed})`, () => {
      const cluster = new SimCluster({ seed, nodes: 3, partitions: 1 });
      return cluster.play(async () => {
        const [first, ...others] = cluster.homes('any');
        const clients = Object.keys(STORIES).map(() => cluster.client());
        const step = (n: number, at = others[0]) =>
          Promise.all(
            Object.entries(STORIES).map(async ([key, lines], i) => {
              const [line, reply] = lines[n];
              const words = line.split(' ').map((word) => (word === 'K' ? key : word));
              assert.deepEqual(await clients[i].call(at.address, words, 8000), { kind: 'ok', reply }, words.join(' '));
            }),
          );
        await cluster.time.sleep(2000);
        await step(0);
        const [end] = await Promise.all([begin(cluster, first, others), step(1)]);
        await step(2);
        await cluster.time.sleep(4 * SILENT_MS);
        end();
        assert.ok(await cluster.ready(60_000));
        await cluster.time.sleep(3000);
        for (const at of cluster.machines) await step(3, at);
      });
    });
