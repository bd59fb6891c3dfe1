// @isolation shared
// A web page can make a browser send requests to any port, but must not be able to run a command. These tests send what
// browsers send, with the parts that a page controls: path, names, values and body.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { before, test } from 'node:test';
import { connect as connectTls } from 'node:tls';
import { type EmbeddedOnDisk, embedOn } from '../durability/on-disk.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { fileScope } from '../harness/scope.ts';
import { arrival, eventually, sleep } from '../harness/waiting.ts';

const COMMANDS = '\r\nSET stolen yes\r\n*3\r\n$3\r\nSET\r\n$6\r\nstolen\r\n$3\r\nyes\r\n';
const scope = fileScope();
let server: EmbeddedOnDisk;
let bus: number;

before(async () => {
  bus = await freePort();
  server = await embedOn(scope, temporaryDirectory(scope), { 'cluster-port': bus, 'cluster-secret': 's' });
});

/** Sends these bytes one after the other. Resolves with the replies when the server closes the connection. */
async function answerTo(port: number, pieces: readonly (string | Buffer)[]): Promise<string> {
  const socket = connect({ host: '127.0.0.1', port, noDelay: true });
  let answer = '';
  socket.on('data', (bytes) => {
    answer += bytes.toString('latin1');
  });
  socket.on('error', () => {});
  // closing with unread bytes resets the connection, and `once` would reject on that
  const closed = new Promise((resolve) => socket.on('close', resolve));
  for (const piece of pieces) {
    socket.write(piece);
    if (pieces.length > 1) await sleep(2);
  }
  await arrival('the end of the connection', closed);
  return answer;
}

async function noneHasRun(): Promise<void> {
  assert.equal(await server.call('DBSIZE'), 0);
}

const headers = (more = '') => `Host: localhost:6379\r\nOrigin: http://evil.example\r\n${more}`;
const length = `Content-Length: ${COMMANDS.length}\r\n`;

const REQUESTS: Record<string, string> = {
  'fetch, without a preflight': `POST / HTTP/1.1\r\n${headers(length)}Content-Type: text/plain\r\n\r\n${COMMANDS}`,
  'fetch, with one': `OPTIONS / HTTP/1.1\r\n${headers('Access-Control-Request-Method: PUT\r\n')}\r\n${COMMANDS}`,
  'an address that now leads here, and any method': `SET /stolen HTTP/1.1\r\n${headers(length)}\r\n${COMMANDS}`,
  'a form': `POST /?a='b' HTTP/1.1\r\n${headers(length)}Content-Type: multipart/form-data; boundary=x\r\n\r\n--x${COMMANDS}`,
  'a quote in the path': `GET /'a HTTP/1.1\r\n${headers()}X: '\r\n\r\n${COMMANDS}`,
  'a WebSocket': `GET /chat HTTP/1.1\r\n${headers('Upgrade: websocket\r\nConnection: Upgrade\r\n')}\r\n${COMMANDS}`,
  'a header alone': `x\r\nhost: localhost${COMMANDS}`,
  'a path that is too long': `POST /${'a'.repeat(70_000)} HTTP/1.1\r\n${headers()}\r\n${COMMANDS}`,
};

for (const [name, request] of Object.entries(REQUESTS))
  test(`${name}: no command runs`, async () => {
    for (const port of [server.port, bus]) {
      await answerTo(port, [request]);
      await answerTo(port, [request.slice(0, 3), request.slice(3, 9), request.slice(9, 17), request.slice(17)]);
    }
    await noneHasRun();
  });

test('TLS at a port without TLS: no command runs, whatever a session ticket holds', async () => {
  const hello = Buffer.concat([Buffer.from([0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3]), Buffer.from(COMMANDS)]);
  for (const port of [server.port, bus]) {
    await answerTo(port, [hello]);
    await answerTo(port, [hello.subarray(0, 1), hello.subarray(1)]);
    const socket = connectTls({ host: '127.0.0.1', port, servername: 'localhost' });
    await assert.rejects(once(socket, 'secureConnect'));
  }
  await noneHasRun();
});

test('the log reports it once a minute', () =>
  eventually(() => {
    assert.equal(server.readLog().match(/possible SECURITY ATTACK/g)?.length, 1);
    assert.equal(server.readLog().match(/speaks TLS at a port without it/g)?.length, 1);
  }));

test('clients that send inline commands are served', async () => {
  const answer = await answerTo(server.port, ['SET k HTTP/1.1\r\nGET k\r\nDEL k\r\nQUIT\r\n']);
  assert.equal(answer, '+OK\r\n$8\r\nHTTP/1.1\r\n:1\r\n+OK\r\n');
});
