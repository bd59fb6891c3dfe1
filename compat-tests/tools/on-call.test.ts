// @isolation shared
/** A real server with a disk, as whoever is on call finds it: by `gramme status` and by the console. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { Activity } from '../../src/cli/console/activity.ts';
import { startConsole } from '../../src/cli/console/console.ts';
import { type Overview, targetOf } from '../../src/cli/console/observer.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { atEnd } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { FEW_PARTITIONS } from './support.ts';

longTest(
  'status tells of the disk and of a crash, and the console tells what clients did and how to start it',
  async (t) => {
    const server = await startNode(t, { mode: 'process', directives: FEW_PARTITIONS });
    const { directory } = server;
    await eventually(() => assert.match(fs.readFileSync(path.join(directory, 'events.log'), 'latin1'), /\n/));
    await server.restart();
    const redis = await server.connect();
    const page = await startConsole(
      { host: '127.0.0.1', port: server.port, user: '', password: '', isSecure: false },
      0,
    );
    atEnd(t, () => page.stop());
    const ask = async <T>(question: string, asked = {}) => {
      const { origin, searchParams } = new URL(page.url);
      const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(asked) };
      return (await (await fetch(`${origin}/${searchParams.get('key')}/api/${question}`, request)).json()) as T;
    };
    await redis.call('ACL', 'SETUSER', 'looks', 'on', 'nopass', '+info', '+dynamo|ring', '+dynamo|hints');
    await redis.set('k', 'v');
    await redis.flushdb();
    const status = async (...more: string[]) =>
      (await runHere('status', ...server.at, '--user', 'looks', ...more)).said;
    assert.match(await status(), /has started .*\d\n.* after a crash or a kill\n.* flush of database 0/);
    assert.match(await status('--events', '1'), /\(2 earlier; --events shows all\)\n.* flush of/);
    const { blocks, bsize } = fs.statfsSync(directory);
    assert.equal(JSON.parse(await status('--json')).nodes[0].room.sizeBytes, blocks * bsize);

    await ask('about');
    await assert.rejects(redis.call('NOSUCH'));
    await redis.set('k', 'v');
    await assert.rejects(redis.lpop('k'));
    const seen = await eventually(async () => {
      const activity = await ask<Activity>('activity');
      assert.deepEqual(activity.errors.map(({ error, count }) => `${error} ${count}`).sort(), ['ERR 1', 'WRONGTYPE 1']);
      return activity;
    });
    assert.deepEqual(
      seen.clients.filter(({ name }) => name !== ''),
      [],
    );
    assert.deepEqual(
      seen.events.map(({ kind }) => kind),
      ['flushed', 'started', 'started'],
    );

    redis.disconnect();
    await server.terminate();
    const offered = async () => (await ask<Overview>('overview', { after: 0 })).allWell.advice[0]?.command ?? '';
    await eventually(async () => assert.ok((await offered()).includes(`--dir ${directory}`)));
    assert.match(fs.readFileSync(path.join(directory, 'events.log'), 'latin1'), /was stopped\n$/);
  },
);

test('the commands of the console reach a node as the console does', () => {
  const address = { host: '', port: 0, user: 'a b', password: 'hidden', isSecure: true, tls: { cacert: '/ca.crt' } };
  assert.equal(targetOf('[::1]:7001', address), "--host ::1 --port 7001 --user 'a b' --tls --cacert /ca.crt");
});
