// @isolation process
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { BUS_OFFSET, freePort } from './ports.ts';

const MODULE = import.meta.url.replace('ports.test.', 'ports.');

test('processes that begin their search at the same block get different ports, though none is in use yet', async () => {
  const program = `
    Object.defineProperty(process, 'pid', { value: 7 });
    const { freePort } = await import(${JSON.stringify(MODULE)});
    console.log(JSON.stringify(await Promise.all(Array.from({ length: 40 }, () => freePort(3)))));
    process.stdin.resume();`;
  const children = [1, 2, 3].map(() =>
    spawn(process.execPath, ['--input-type=module', '-e', program], { stdio: ['pipe', 'pipe', 'inherit'] }),
  );
  try {
    const rows = await Promise.all(children.map(async ({ stdout }) => JSON.parse(`${await once(stdout, 'data')}`)));
    const ports = rows.flat().flatMap((first) => [first, first + 1, first + 2]);
    assert.equal(new Set(ports.flatMap((port) => [port, port + BUS_OFFSET])).size, 3 * 40 * 3 * 2);
  } finally {
    for (const child of children) child.stdin.end();
  }
});

test('a port that another program uses is left out, and so is one whose bus is in use', async () => {
  const first = await freePort();
  const others = [first + 1, first + 2 + BUS_OFFSET].map((port) => createServer().listen(port, '127.0.0.1'));
  try {
    await Promise.all(others.map((server) => once(server, 'listening')));
    assert.ok((await freePort()) > first + 2);
  } finally {
    for (const server of others) server.close();
  }
});
