// A fixed-window rate limiter: INCR a counter, give it a TTL when it is new.

import assert from 'node:assert/strict';
import { tieredTest } from '../../../src/sim/effort.ts';
import { sleep } from '../../harness/waiting.ts';
import { type Client, clientCases } from './clients.ts';
import { onEveryServer } from './targets.ts';

const LIMIT = 10;
/** No window ends by itself during the test. */
const WINDOW_MS = 3_600_000;

async function allowed(client: Client, who: string): Promise<boolean> {
  const key = `rate:${who}`;
  const count = await client.incr(key);
  if (count === 1) await client.pexpire(key, WINDOW_MS);
  return count <= LIMIT;
}

onEveryServer('rate limiter', (target) => {
  for (const [name, connect] of clientCases('ioredis 5')) {
    tieredTest(`over ${name}`, async () => {
      const clients = await Promise.all([connect(target), connect(target)]);
      try {
        const ask = (who: string) => Promise.all(Array.from({ length: 40 }, (_, i) => allowed(clients[i % 2], who)));
        const answers = await ask('ada');
        assert.equal(answers.filter(Boolean).length, LIMIT);
        assert.equal((await ask('grace')).filter(Boolean).length, LIMIT, 'counted apart');
        const left = await clients[0].pttl('rate:ada');
        assert.ok(left > 0 && left <= WINDOW_MS, `TTL is ${left}`);
        // The test brings the end of the window forward.
        await clients[0].pexpire('rate:ada', 20);
        await sleep(50);
        assert.equal(await allowed(clients[1], 'ada'), true, 'a new window');
        assert.equal(await clients[0].get('rate:grace'), '40');
        assert.equal(await allowed(clients[0], 'grace'), false);
      } finally {
        await Promise.all(clients.map((client) => client.close()));
      }
    });
  }
});
