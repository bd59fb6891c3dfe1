// @isolation shared
/** A replica that is given up frees its spool, also if nobody has read it. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import * as net from 'node:net';
import { test } from '../../sim/effort.ts';
import { RedisReplica } from './redis-replica.ts';

test('a source that refuses a replica leaves no open spool', async (t) => {
  const source = net.createServer((socket) =>
    socket
      .on('error', () => {})
      .resume()
      .write('-LOADING not yet\r\n'),
  );
  await once(source.listen(0, '127.0.0.1'), 'listening');
  const opened = t.mock.method(fs, 'openSync');
  syncBuiltinESMExports();
  try {
    const { port } = source.address() as net.AddressInfo;
    const address = { host: '127.0.0.1', port, isSecure: false, user: '', password: '' };
    await assert.rejects(RedisReplica.open(address, null), /LOADING/);
    const spool = opened.mock.calls.find((call) => String(call.arguments[0]).endsWith('spool'))!;
    assert.throws(() => fs.fstatSync(spool.result!), /EBADF/);
  } finally {
    opened.mock.restore();
    syncBuiltinESMExports();
    source.close();
  }
});
