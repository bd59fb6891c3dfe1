/** Two linked nodes behind a slow link, beside a node that is alone: what does a second site cost? */

import { info, Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { Relay } from '../../src/cli/relay.ts';
import { fill, run } from './load.ts';
import { endServer, type Started, startServer } from './servers.ts';
import { machine, markdown, median, type Row, thousands } from './table.ts';

const RTT_MS = 80;
const COMMANDS = [
  ['GET', 'k'],
  ['SET', 'k', 'x'.repeat(100)],
  ['INCR', 'n'],
  ['HSET', 'h', 'f', 'v'],
  ['EVAL', 'return redis.call("incr", KEYS[1])', '1', 'n'],
];

async function msOf(work: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  await work();
  return performance.now() - began;
}

/** The median time of a command at each server, asked in turns. */
async function latencies(clients: readonly Pipeline[], words: readonly string[], samples: number): Promise<number[]> {
  const times = clients.map((): number[] => []);
  for (let i = 0; i < samples; i++)
    for (const [k, client] of clients.entries()) times[k].push(await msOf(() => client.call(...words)));
  return times.map(median);
}

export async function sitesTable(quick: boolean): Promise<string> {
  const ports = [await freePort(), await freePort()];
  const links = ports.map((port) => Object.assign(new Relay(port), { rttMs: RTT_MS }));
  const addresses = await Promise.all(links.map(async (link) => `127.0.0.1:${await link.listen(0)}`));
  const startSite = (i: number) =>
    startServer(
      'gramme',
      'everysec',
      undefined,
      ...['--site-port', String(ports[i]), '--site-announce', addresses[i], '--site-seeds', addresses[1 - i]],
    );
  const started: Started[] = [await startSite(0), await startServer('gramme', 'everysec')];
  const [site, alone] = await Promise.all(started.map(({ server }) => Pipeline.connect(server.port)));
  const delivered = () => site.call('DYNAMO', 'SITES', 'WAIT', '1', '0');
  const field = async (name: string) => Number((await info(site, 'dynamo')).get(name));
  const rows: Row[] = [];

  const keys = quick ? 20_000 : 300_000;
  await fill(started[0].server.port, keys, 100);
  started.push(await startSite(1));
  const copyMs = await msOf(delivered);

  for (const words of COMMANDS) {
    const [linked, single] = await latencies([site, alone], words, quick ? 500 : 5000);
    const name = `${words[0] === 'EVAL' ? 'a script' : words[0]}, one client, median`;
    rows.push([name, `${linked.toFixed(3)} ms`, `${single.toFixed(3)} ms`, (single / linked).toFixed(2)]);
  }
  const requests = quick ? 50_000 : 500_000;
  const rates: number[] = [];
  for (const { server } of started.slice(0, 2)) {
    rates.push((await run(server.port, 'set', { requests, pipeline: 16, keyspace: 100_000 })).perSecond);
    await delivered();
  }
  rows.push(['SET -P 16', ...rates.map((rate) => `${thousands(rate)}/s`), (rates[0] / rates[1]).toFixed(2)]);

  await sleep(1000);
  const waits: number[] = [];
  for (let i = 0; i < 11; i++) waits.push(await msOf(() => site.call(...COMMANDS[1]).then(delivered)));
  rows.push(['SET, then `DYNAMO SITES WAIT`', `${Math.round(median(waits))} ms`, '', '']);
  const [before, writes] = [await field('site_bytes_sent'), 5000];
  await fill(started[0].server.port, writes, 100);
  await delivered();
  rows.push([
    'bytes on the link for a SET of 100',
    thousands(((await field('site_bytes_sent')) - before) / writes),
    '',
    '',
  ]);
  rows.push([`an empty site gets ${thousands(keys)} keys of 100 bytes`, `${(copyMs / 1000).toFixed(1)} s`, '', '']);

  for (const client of [site, alone]) client.close();
  for (const server of started) await endServer(server);
  for (const link of links) link.close();
  const note = `${machine()}; a round trip between the sites takes ${RTT_MS} ms; both sites, the link and the clients share the cores`;
  return markdown(rows, [note], ['', 'one of two sites', 'alone', 'ratio']);
}
