// @isolation shared
/**
 * Invalid or incomplete requests: each gets an error or a closed connection, and other clients are still
 * served.
 */
import assert from 'node:assert/strict';
import { afterEach, before, describe, test } from 'node:test';
import { varied } from '../../src/sim/world/random.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { fileScope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { sleep } from '../harness/waiting.ts';
import { Attacker, isServed, MB } from './attacker.ts';

const VALUE = 'v'.repeat(10_000);

describe('hostile bytes', () => {
  const scope = fileScope();
  let server: TestNode;
  before(async () => {
    server = await startNode(scope);
    await server.call('SET', 'value', VALUE);
  });
  afterEach(async () => {
    await isServed(server);
  });

  test('random bytes', async () => {
    for (let seed = 1; seed <= 300; seed++) {
      const random = new Prng(varied(seed));
      const bytes = Buffer.from(Array.from({ length: 1 + random.int(400) }, () => random.int(256)));
      if (seed % 3 === 0) bytes[0] = 42;
      const attacker = await Attacker.connect(server.port);
      for (let at = 0; at < bytes.length;) {
        const n = 1 + random.int(bytes.length);
        await attacker.write(bytes.subarray(at, at + n));
        at += n;
      }
      attacker.close();
    }
  });

  test('valid requests that are cut off at every byte, by a close or a half-close', async () => {
    const whole = Buffer.concat([
      encodeCommand(['SET', 'cut', 'x'.repeat(12)]),
      Buffer.from('GET cut\r\n'),
      encodeCommand(['GET', 'cut']),
    ]);
    for (let n = 0; n <= whole.length; n++) {
      const closed = await Attacker.connect(server.port);
      await closed.write(whole.subarray(0, n));
      closed.close();
      const half = await Attacker.connect(server.port);
      half.socket.end(whole.subarray(0, n));
      await half.until(() => half.ended, `half-closed after ${n} bytes`);
      assert.ok('+OK\r\n$12\r\nxxxxxxxxxxxx\r\n$12\r\nxxxxxxxxxxxx\r\n'.startsWith(half.received), half.received);
      half.close();
    }
  });

  test('a client that closes its side after a pipeline gets every reply', async () => {
    const n = 4000;
    const attacker = await Attacker.connect(server.port);
    let bytes = 0;
    attacker.onData = (chunk) => {
      bytes += chunk.length;
    };
    const commands = Array.from({ length: n }, (_, i) =>
      encodeCommand(i % 2 ? ['GET', 'value'] : ['SET', `half:${i}`, 'x']),
    );
    attacker.socket.end(Buffer.concat(commands));
    await attacker.until(() => attacker.ended, 'the server closing its side');
    assert.equal(bytes, (n / 2) * ('+OK\r\n'.length + `$${VALUE.length}\r\n${VALUE}\r\n`.length));
    attacker.close();
  });

  test('a client that closes its side before it reads gets every reply', async () => {
    const n = 2000;
    const attacker = await Attacker.connect(server.port);
    attacker.socket.pause();
    attacker.socket.end(Buffer.concat(Array.from({ length: n }, () => encodeCommand(['GET', 'value']))));
    await isServed(server);
    let bytes = 0;
    attacker.onData = (chunk) => {
      bytes += chunk.length;
    };
    attacker.socket.resume();
    await attacker.until(() => attacker.ended, 'the server closing its side');
    assert.equal(bytes, n * `$${VALUE.length}\r\n${VALUE}\r\n`.length);
    attacker.close();
  });

  test('a request that comes byte by byte, with the start of the next one at its end', async () => {
    const attacker = await Attacker.connect(server.port);
    const first = encodeCommand(['SET', 'slow', 'x'.repeat(300)]);
    await attacker.write(first.subarray(0, 100));
    await sleep(5);
    // the second command's header is in the same segment as the end of the first
    await attacker.write(Buffer.concat([first.subarray(100), Buffer.from('*1')]));
    await sleep(5);
    await attacker.write('\r\n$4\r\nPI');
    await sleep(5);
    await attacker.write('NG\r\n');
    await attacker.until(() => attacker.received === '+OK\r\n+PONG\r\n', 'both replies');
    for (const byte of encodeCommand(['GET', 'slow'])) await attacker.write(Buffer.from([byte]));
    await attacker.until(() => attacker.received.endsWith(`$300\r\n${'x'.repeat(300)}\r\n`), 'the third');
    attacker.close();
  });

  test('lengths that are huge, negative or not numeric', async () => {
    const facts: [string, RegExp][] = [
      ['*4294967296\r\n', /^-ERR Protocol error: invalid multibulk length\r\n$/],
      [`*${'9'.repeat(40)}\r\n`, /^-ERR Protocol error: invalid multibulk length\r\n$/],
      ['*x\r\n', /^-ERR Protocol error: invalid multibulk length\r\n$/],
      ['*1\r\n$-2\r\n', /^-ERR Protocol error: invalid bulk length\r\n$/],
      ['*1\r\n$99999999999\r\n', /^-ERR Protocol error: invalid bulk length\r\n$/],
      [`*1\r\n$${'9'.repeat(40)}\r\n`, /^-ERR Protocol error: invalid bulk length\r\n$/],
      ['*2\r\n$3\r\nGET\r\n:1\r\n', /^-ERR Protocol error: expected '\$', got ':'\r\n$/],
      ['PING\r\n*1\r\n!\r\n', /^\+PONG\r\n-ERR Protocol error: expected '\$', got '!'\r\n$/],
      ["SET k 'v\r\n", /^-ERR Protocol error: unbalanced quotes in request\r\n$/],
    ];
    for (const [bytes, said] of facts) {
      const attacker = await Attacker.connect(server.port);
      assert.match(await attacker.dies(bytes), said, bytes);
    }
    for (const empty of ['*-1\r\n', '*0\r\n', '*-100\r\n', '\r\n']) {
      const attacker = await Attacker.connect(server.port);
      await attacker.write(`${empty}PING\r\n`);
      await attacker.until(() => attacker.received === '+PONG\r\n', `a PING after ${JSON.stringify(empty)}`);
      attacker.close();
    }
  });

  test('arrays in arrays', async () => {
    const attacker = await Attacker.connect(server.port);
    assert.match(await attacker.dies('*1\r\n'.repeat(100_000)), /^-ERR Protocol error: expected '\$', got '\*'\r\n$/);
  });

  test('a line of a megabyte without an end', async () => {
    for (const head of ['', '*', '*1\r\n$']) {
      const attacker = await Attacker.connect(server.port);
      assert.match(await attacker.dies(head + '1'.repeat(MB)), /^-ERR Protocol error: too big /);
    }
  });

  test('a command with very many arguments', async () => {
    const attacker = await Attacker.connect(server.port);
    const n = 300_000;
    const bytes = Buffer.from(`*${n}\r\n$4\r\nECHO\r\n${'$1\r\na\r\n'.repeat(n - 1)}`, 'latin1');
    await attacker.write(bytes);
    await attacker.until(() => attacker.received.endsWith('\r\n'), 'an answer');
    assert.match(attacker.received, /^-ERR wrong number of arguments for 'echo' command\r\n$/);
    attacker.close();
  });

  test('command names that are long, empty or strange', async () => {
    const attacker = await Attacker.connect(server.port);
    const names = ['', '\0', 'x'.repeat(100_000), 'constructor', '__proto__', 'toString', 'GET\r\n', '\xff\xfe'];
    for (const name of names) await attacker.write(encodeCommand([Buffer.from(name, 'latin1'), 'a\r\nb']));
    await attacker.write('PING\r\n');
    await attacker.until(() => attacker.received.endsWith('+PONG\r\n'), 'all answers');
    const replies = attacker.received.split('\r\n').slice(0, -1);
    assert.equal(replies.length, names.length + 1, 'a reply each, and no line break within one');
    for (const reply of replies.slice(0, -1)) assert.match(reply, /^-ERR unknown command '/);
    attacker.close();
  });
});
