// @isolation exclusive
/** More commands than a cluster can run: they wait unread, and none is refused, sent again or run twice. */

import assert from 'node:assert/strict';
import { laterTest, tiers } from '../../src/sim/effort.ts';
import { Pipeline } from '../harness/pipeline.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const CLIENTS = 48;
/** Commands that each client sends without waiting for a reply: more than a node takes at once, or work for seconds. */
const EACH = tiers([], [400], [4000]);

const threeNodes = sharedNodes({ count: 3, mode: 'process' });

for (const each of EACH)
  laterTest(`${CLIENTS * each} commands at once are all answered, in order, and each runs once`, async () => {
    const { nodes } = await threeNodes();
    const clients = await Promise.all(
      Array.from({ length: CLIENTS }, (_, i) => Pipeline.connect(nodes[i % nodes.length].port)),
    );
    const wrong = new Map<string, number>();
    const not = (reply: unknown) => wrong.set(String(reply), (wrong.get(String(reply)) ?? 0) + 1);
    const value = 'v'.repeat(100);
    for (const [c, client] of clients.entries()) {
      for (let i = 0; i < each / 4; i++) {
        client.send(['SET', `k:${c}:${i}`, `${i}${value}`], (reply) => reply === '+OK\r\n' || not(reply));
        client.send(['INCR', `n:${each}:${c}`], (reply) => reply === `:${i + 1}\r\n` || not(reply));
        client.send(['GET', `none:${c}:${i}`], (reply) => reply === '$-1\r\n' || not(reply));
        client.send(['ECHO', 'there'], (reply) => String(reply).includes('there') || not(reply));
      }
    }
    // other clients are served meanwhile
    for (const m of nodes) assert.equal(await m.call('PING'), 'PONG');
    await Promise.all(clients.map((client) => client.drained()));
    for (const client of clients) client.close();
    assert.deepEqual([...wrong], []);
    for (const m of nodes) {
      const info = await m.info('dynamo');
      assert.ok(Number(info.get('inputs_held')) > 0, 'input has waited');
      await eventually(async () => assert.ok(Number((await m.info('dynamo')).get('commands_under_way')) < 10));
    }
  });
