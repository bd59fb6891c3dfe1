// @isolation shared
// What a node's files say, beside what its cluster has kept. The server is a process, since it rewrites its own files.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { longTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { GRAMME, nodePort, startNode } from '../harness/start.ts';

longTest(
  'what the server has written into its files is no change at the next start, and what a person has is',
  async (t) => {
    const [dir, port] = [temporaryDirectory(t), await nodePort()];
    const [conf, acl] = [join(dir, 'gramme.conf'), join(dir, 'users.acl')];
    writeFileSync(conf, `port ${port}\ndir ${dir}\naclfile users.acl\ncluster-enabled yes\ncluster-partitions 16\n`);
    writeFileSync(acl, 'user ann on >a +@read ~*\nuser bob on >b +@all\n');
    /** Starts the server, sends it commands, and kills it. */
    const life = async (...commands: string[]) => {
      const server = await startNode(t, {
        mode: 'process',
        command: [...GRAMME, conf],
        directory: dir,
        port,
        directives: { 'max-siblings': 7 },
      });
      const connection = await RawConnection.connect(server.host, port);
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
  },
);
