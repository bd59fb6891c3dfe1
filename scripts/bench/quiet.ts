/**
 * The processor time of a cluster that has little to do, beside a primary with two replicas.
 *
 * An idle node wakes about 40 times a second, which is about a third of its figure. The rest is spent once, by the full
 * garbage collections in the first 20 s after a load. A single command wakes a node four times in all, and mostly runs
 * code that is too rare to be optimized or to stay in the processor's cache.
 */
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { startPeers } from './cluster-costs.ts';
import { paced } from './paced.ts';
import { processorUs } from './processes.ts';
import { endServer, isInstalled, startProcesses, VALKEY } from './servers.ts';
import { machine, markdown, thousands } from './table.ts';

const RATE = 1000;
const KEYS = 5000;
const VALUE = 'x'.repeat(200);

const setOrGet = (i: number) => (i % 2 === 0 ? ['SET', `k:${i % KEYS}`, VALUE] : ['GET', `k:${(i - 1) % KEYS}`]);

/** Returns the µs of all processes for a command, and the percent of a core that one idle process takes. */
async function measure(pids: readonly number[], ports: readonly number[], seconds: number) {
  const usedUs = async (during: Promise<unknown>) => {
    const total = () => pids.reduce((sum, pid) => sum + processorUs(pid), 0);
    const before = total();
    await during;
    return total() - before;
  };
  await paced(ports, RATE, 2 * seconds, setOrGet);
  const commandUs = (await usedUs(paced(ports, RATE, seconds, setOrGet))) / (RATE * seconds);
  await sleep(seconds * 1000);
  return { commandUs, idlePercent: (100 * (await usedUs(sleep(seconds * 1000)))) / (seconds * 1e6 * pids.length) };
}

export async function quietTable(seconds: number): Promise<string> {
  const peers = await startPeers();
  const peerPids = peers.map(({ server }) => server.child.pid!);
  const theirs = await measure(peerPids, [peers[0].server.port], seconds);
  for (const server of peers.reverse()) await endServer(server);
  const cluster = await startProcesses(3, '--appendfsync', 'everysec');
  try {
    const [pids, ports] = [cluster.nodes.map(({ child }) => child.pid!), cluster.nodes.map(({ port }) => port)];
    const ours = await measure(pids, ports, seconds);
    const row = (what: string, which: keyof typeof ours, digits: number) => [
      what,
      ours[which].toFixed(digits),
      theirs[which].toFixed(digits),
      (theirs[which] / ours[which]).toFixed(2),
    ];
    return markdown(
      [
        row('an idle node, in % of a core', 'idlePercent', 1),
        row(`a command at ${thousands(RATE)} a second, in µs of all three`, 'commandUs', 0),
      ],
      [
        `${machine()}; ${seconds} s each, after ${2 * seconds} s of the same load; half are \`SET\`s of ${VALUE.length} bytes`,
      ],
      ['processor time', 'Gramme', isInstalled(VALKEY) ? 'Valkey' : 'redis-server', 'ratio'],
    );
  } finally {
    await cluster.stop();
  }
}
