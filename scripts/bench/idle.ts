/** Measures how long a new client waits for its first reply while thousands of connections are open and idle. */
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { endServer, startServer, type Who } from './servers.ts';
import { median } from './table.ts';

const SAMPLES = 50;
/** More connections at once would overflow the server's listen backlog. */
const CONNECTS_AT_ONCE = 200;

/** Returns the median wait in ms. The limit on open files must exceed `idle`. */
export async function waitBesideIdle(who: Who, idle: number): Promise<number> {
  const started = await startServer(who, 'everysec', undefined, '--maxclients', String(2 * idle));
  const { port } = started.server;
  const clients: Pipeline[] = [];
  try {
    while (clients.length < idle)
      clients.push(...(await Promise.all(Array.from({ length: CONNECTS_AT_ONCE }, () => Pipeline.connect(port)))));
    const waits: number[] = [];
    for (let i = 0; i < SAMPLES; i++) {
      const began = performance.now();
      const client = await Pipeline.connect(port);
      await client.call('GET', 'key');
      waits.push(performance.now() - began);
      client.close();
    }
    return median(waits);
  } finally {
    for (const client of clients) client.close();
    await endServer(started);
  }
}
