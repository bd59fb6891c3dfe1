/**
 * Measures the time of the main thread for a command, when many connections each send one command at a time. That time
 * limits the rate on a machine where the other threads have cores of their own. The systems are those of `first-cluster`.
 */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { fieldsOf, HOST } from '../../compat-tests/harness/clients.ts';
import { KEYS, VALUE, withFirstCluster } from './first-cluster.ts';
import { processorUs } from './processes.ts';
import { peerName } from './servers.ts';
import { appLogin } from './size/rehearsal.ts';
import { machine, markdown, middleRound, type Row } from './table.ts';

const CLIENTS = 200;
const REQUESTS = 60_000;
/** A short run is subtracted from a long one, so that the handshakes do not count. */
const FEW_REQUESTS = 1000;

interface System {
  pid: number;
  options: string[];
}

async function mainThreadUs({ pid, options }: System, test: string): Promise<number> {
  const run = async (requests: number) => {
    const before = processorUs(pid, 'main');
    const load = ['-c', CLIENTS, '-n', requests, '-r', KEYS, '-d', VALUE.length, '-t', test, '--csv'];
    await promisify(execFile)('redis-benchmark', [...options, ...load.map(String)]);
    return processorUs(pid, 'main') - before;
  };
  return ((await run(FEW_REQUESTS + REQUESTS)) - (await run(FEW_REQUESTS))) / REQUESTS;
}

function rowsWith(threads: number, rounds: number): Promise<Row[]> {
  return withFirstCluster(
    async ([, openOpponent], _, cluster) => {
      const { username, password } = appLogin(cluster.folder);
      const [lead] = (await cluster.status()).singleCoordinator!.split(':');
      const tls = ['--tls', '--cacert', join(cluster.folder, 'ca.crt')];
      const primary = openOpponent();
      const systems: System[] = [
        { pid: cluster.nodes.get(lead)!.pid, options: [...tls, '-h', lead, '--user', username, '-a', password] },
        {
          pid: Number(fieldsOf(await primary.info('server')).get('process_id')),
          options: [...tls, '-h', HOST, '-p', String(primary.options.port)],
        },
      ];
      const rows: Row[] = [];
      for (const test of ['set', 'get']) {
        const times = systems.map((): number[] => []);
        for (let round = 0; round < 2 * rounds; round++)
          for (const [i, system] of systems.entries()) times[i].push(await mainThreadUs(system, test));
        const [ours, theirs, ratio] = middleRound(times[0].slice(rounds), times[1].slice(rounds), (us) => 1 / us);
        const name = `\`${test.toUpperCase()}\`, \`io-threads ${threads}\``;
        rows.push([name, `${ours.toFixed(1)} us`, `${theirs.toFixed(1)} us`, ratio.toFixed(2)]);
      }
      return rows;
    },
    ['--io-threads', String(threads)],
  );
}

export async function connectionsTable(rounds: number): Promise<string> {
  const rows = [...(await rowsWith(1, rounds)), ...(await rowsWith(3, rounds))];
  const how = `${CLIENTS} connections of redis-benchmark, ${VALUE.length} bytes; the middle of ${rounds} warm rounds`;
  return markdown(rows, [`${machine()}; ${how}`], ['main thread for', 'Gramme', peerName(), 'ratio']);
}
