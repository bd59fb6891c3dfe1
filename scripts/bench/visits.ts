/**
 * Measures what a short connection costs behind the proxy, on the cluster of `gramme init --local`. A *visit* is a login,
 * a `GET` and a `SETEX`. It runs on a connection that is kept, and on a new one each time, in turns.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { HOST } from '../../compat-tests/harness/clients.ts';
import { temporaryDirectory } from '../../compat-tests/harness/directories.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { RawConnection } from '../../compat-tests/harness/raw-connection.ts';
import { ManualScope } from '../../compat-tests/harness/scope.ts';
import { processorUs } from './processes.ts';
import { appLogin, HOSTS, Rehearsal } from './size/rehearsal.ts';
import { machine, markdown, middleRound, type Row, thousands } from './table.ts';

const VISITS = 2000;
const VALUE = 'v'.repeat(400);

export async function visitsTable(rounds: number): Promise<string> {
  const scope = new ManualScope();
  try {
    const cluster = await Rehearsal.init(scope, join(temporaryDirectory(scope), 'cluster'));
    await cluster.startAll();
    const [port, { username, password }] = [await freePort(), appLogin(cluster.folder)];
    const proxy = cluster.launchTool(
      'proxy',
      ...HOSTS,
      '--port',
      String(port),
      '--cacert',
      join(cluster.folder, 'ca.crt'),
    );
    await proxy.printed('ready at');
    const visit = async (connection: RawConnection, n: number) => {
      assert.equal(await connection.send(['AUTH', username, password]), '+OK\r\n');
      assert.match(await connection.send(['GET', `session:${n}`]), /^\$/);
      assert.equal(await connection.send(['SETEX', `session:${n}`, '3600', VALUE]), '+OK\r\n');
    };
    const kept = await RawConnection.connect(HOST, port);
    const onNew = async (n: number) => {
      const connection = await RawConnection.connect(HOST, port);
      await visit(connection, n);
      await connection.close();
    };
    const used = () => [proxy, ...cluster.nodes.values()].map((child) => processorUs(child.process.pid!));
    /** Returns the µs of one visit at the proxy, at the busiest node, and at all of them with the proxy. */
    const turn = async (run: (n: number) => Promise<void>) => {
      const before = used();
      for (let n = 0; n < VISITS; n++) await run(n);
      const [atProxy, ...atNodes] = used().map((us, i) => (us - before[i]) / VISITS);
      return [atProxy, atProxy + Math.max(...atNodes), atNodes.reduce((sum, us) => sum + us, atProxy)];
    };
    const [short, long]: number[][][] = [[], []];
    for (let round = 0; round < 2 * rounds; round++) {
      short.push(await turn(onNew));
      long.push(await turn((n) => visit(kept, n)));
    }
    await kept.close();
    const rows = ['the proxy', 'the proxy and its node', 'the proxy and all three nodes'].map((name, i): Row => {
      const [ofNew, ofKept, ratio] = middleRound(short.slice(rounds), long.slice(rounds), (us) => us[i]);
      return [name, `${thousands(ofNew[i])} us`, `${thousands(ofKept[i])} us`, ratio.toFixed(2)];
    });
    const how = `${thousands(VISITS)} visits, one at a time; the middle of ${rounds} warm rounds`;
    return markdown(rows, [`${machine()}; ${how}`], ['a visit costs', 'on a new connection', 'on a kept one', 'ratio']);
  } finally {
    await scope.end();
  }
}
