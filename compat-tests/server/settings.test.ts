// @isolation process
// What a node's files say, beside what its cluster has kept. The server is a process, since it rewrites its own files.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freshDirectory, killLeftovers, NODE_FLAGS, Server } from '../durability/server.ts';
import { freePort } from '../harness/ports.ts';
import { RawConnection } from '../harness/raw-connection.ts';

const SERVER = fileURLToPath(new URL('../../bin/gramme-server', import.meta.url));

after(killLeftovers);

test('what the server has written into its files is no change at the next start, and what a person has is', async () => {
  const [dir, port] = [freshDirectory(), await freePort()];
  const [conf, acl] = [join(dir, 'gramme.conf'), join(dir, 'users.acl')];
  writeFileSync(conf, `port ${port}\ndir ${dir}\naclfile users.acl\ncluster-enabled yes\ncluster-partitions 16\n`);
  writeFileSync(acl, 'user ann on >a +@read ~*\nuser bob on >b +@all\n');
  /** Starts the server, sends it commands, and kills it. */
  const life = async (...commands: string[]) => {
    const server = await new Server(
      process.execPath,
      [...NODE_FLAGS, SERVER, conf, '--max-siblings', '7'],
      port,
    ).ready();
    const connection = await RawConnection.connect('127.0.0.1', port);
    const replies: string[] = [];
    for (const command of commands) replies.push(await connection.send(command.split(' ')));
    await connection.close();
    await server.kill();
    return replies
      .join('')
      .split('\r\n')
      .filter((line) => !/^([*$]|$)/.test(line))
      .join(' ');
  };
  const SHOW = ['CONFIG GET majority-keys max-siblings', 'ACL USERS'];
  const saved = ['CONFIG SET majority-keys a:* max-siblings 8', 'ACL SETUSER cid', 'CONFIG REWRITE', 'ACL SAVE'];
  const later = ['CONFIG SET majority-keys b:* max-siblings 9', 'ACL DELUSER cid ann'];
  assert.equal(await life(...saved, ...later), '+OK +OK +OK +OK +OK :2');
  assert.equal(await life(...SHOW), 'majority-keys b:* max-siblings 9 bob default');
  writeFileSync(conf, readFileSync(conf, 'utf8').replace('a:*', 'c:*'));
  writeFileSync(acl, readFileSync(acl, 'utf8').replace('user bob', 'user dan'));
  assert.equal(await life(...SHOW), 'majority-keys c:* max-siblings 9 dan default');
});
