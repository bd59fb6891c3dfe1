// @isolation shared
/**
 * Bloom filters beside Redis 8.8, reply by reply, and against damaged dumps. The replies are recorded, since the usual
 * builds lack the module. `RECORD_BLOOM` names the port of an empty server with it, and records them again.
 */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import * as fs from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { FRAME_BYTES, framePayload } from '../../src/rdb/encoding.ts';
import { scaled, scaledTest, test } from '../../src/sim/effort.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { startNode } from '../harness/start.ts';

const RECORDED = join(import.meta.dirname, 'recorded', 'bloom.json');
const LONG_REPLY_BYTES = 200;

/** `x*3` stands for three items of several lengths, and `""` for an empty one. */
const LINES = `
  BF.RESERVE a x 10; BF.RESERVE a 0 10
  BF.RESERVE a 1 10; BF.RESERVE a 0.1 x
  BF.RESERVE a 0.1 0; BF.RESERVE a 0.1 1073741825
  BF.RESERVE a 0.1 10 EXPANSION; BF.RESERVE a 0.1 10 EXPANSION x
  BF.RESERVE a 0.1 10 EXPANSION -1; BF.RESERVE a 0.1 10 EXPANSION 32769
  BF.RESERVE a 0.1 10 EXPANSION 2 NONSCALING; BF.RESERVE a 0.1 10 a b c d
  BF.RESERVE a0 0.1 10 EXPANSION 0 NONSCALING; BF.SCANDUMP a0 0
  BF.RESERVE a1 0.1 10 EXPANSION 0; BF.SCANDUMP a1 0
  BF.RESERVE a 0.9 1 what; BF.SCANDUMP a 0
  BF.RESERVE a 0.1 10; BF.RESERVE n 0.01 2 NONSCALING
  BF.MADD n a b a c d a; BF.ADD n e
  BF.INSERT n ITEMS a x y; BF.INFO n
  BF.INFO n expansion; BF.INFO n size
  BF.INFO n x; BF.INFO n size x
  BF.INFO none; BF.CARD none
  BF.SCANDUMP n 0; BF.SCANDUMP n 1
  BF.SCANDUMP n 3; BF.SCANDUMP n 9
  BF.SCANDUMP n -1; BF.SCANDUMP n x
  BF.SCANDUMP none x; DUMP n
  BF.LOADCHUNK n x a; BF.LOADCHUNK n 1 a
  BF.LOADCHUNK n 1 ab; BF.LOADCHUNK n 0 ""
  BF.LOADCHUNK n 2 ""; BF.LOADCHUNK n 100 a
  BF.LOADCHUNK n 10 abc; BF.LOADCHUNK none 1 a
  BF.LOADCHUNK none 2 a; BF.MADD a a b c d e
  BF.INFO a; OBJECT ENCODING a
  SET s 1; BF.ADD s a
  BF.EXISTS s a; BF.MEXISTS s a b
  BF.CARD s; BF.INFO s
  BF.RESERVE s 0.1 1; BF.INSERT s NOCREATE ITEMS a
  BF.INSERT i NOCREATE ITEMS a; BF.INSERT i NOCREATE ITEMS
  BF.INSERT i NOCREATE NONSCALING; BF.INSERT i NOCREATE CAPACITY
  BF.INSERT i NOCREATE ERROR; BF.INSERT i NOCREATE EXPANSION
  BF.INSERT i CAPACITY x ITEMS a; BF.INSERT i CAPACITY 0 ITEMS a
  BF.INSERT i ERROR 1 ITEMS a; BF.INSERT i ERROR x ITEMS a
  BF.INSERT i EXPANSION -1 ITEMS a; BF.INSERT i what ITEMS a
  BF.INSERT i EXPANSION 3 NONSCALING ERROR 0.9 ITEMS a; BF.SCANDUMP i 0
  BF.INSERT i NOCREATE CAPACITY 5 ITEMS a; BF.RESERVE t 2e-323 1 EXPANSION 1
  BF.MADD t a b c d e f
  BF.ADD d ""; BF.MADD d x*1000; BF.MEXISTS d x*2000; BF.INFO d; BF.CARD d; BF.SCANDUMP d 1; BF.SCANDUMP d 200; TYPE d
  BF.INSERT e CAPACITY 7 ERROR 0.2 EXPANSION 1 ITEMS x*200; BF.INFO e; BF.EXISTS none a; BF.ADD d; BF.ADD d a b
  BF.RESERVE f 0.001 50000; BF.MADD f x*100; BF.SCANDUMP f 1; BF.INFO f capacity; BF.INFO f filters; BF.INFO f items
  BF.RESERVE g 0.01 100; BF.LOADCHUNK g 68 abcdefgh; BF.SCANDUMP g 1; GET g; DEL a a0 a1 n s i t d e f g`
  .trim()
  .split(/\s*[;\n]\s*/);

function wordsOf(word: string): string[] {
  if (!word.startsWith('x*')) return [word === '""' ? '' : word];
  return Array.from({ length: Number(word.slice(2)) }, (_, i) => String(i).padEnd(i % 27, '\xe9'));
}

async function connect(t: TestContext, port?: number) {
  const server = port === undefined ? await startNode(t, { directives: { 'cluster-partitions': 4 } }) : { port };
  const connection = await RawConnection.connect('127.0.0.1', server.port);
  t.after(() => connection.close());
  return (...words: string[]) => connection.send(words.map((word) => Buffer.from(word, 'latin1')));
}

async function repliesOf(send: Awaited<ReturnType<typeof connect>>): Promise<string[]> {
  const replies: string[] = [];
  for (const protocol of '23') {
    await send('HELLO', protocol);
    for (const line of LINES) {
      const whole = await send(...line.split(' ').flatMap(wordsOf));
      const reply = line.startsWith('DUMP') ? whole.slice(0, -2 - FRAME_BYTES) : whole;
      replies.push(`${line}: ${reply.length > LONG_REPLY_BYTES ? hash('sha256', reply) : reply}`);
    }
  }
  return replies;
}

test('the replies are those of Redis', async (t) => {
  const port = process.env['RECORD_BLOOM'];
  if (port) fs.writeFileSync(RECORDED, `${JSON.stringify(await repliesOf(await connect(t, Number(port))), null, 2)}\n`);
  assert.deepEqual(await repliesOf(await connect(t)), JSON.parse(fs.readFileSync(RECORDED, 'utf8')));
});

scaledTest(
  'a dump or header with any byte changed, or cut anywhere, makes no key or a filter that works',
  async (t) => {
    const send = await connect(t);
    const bulkIn = (reply: string) => reply.replace(/^[^$]*\$\d+\r\n/, '').slice(0, -2);
    await send('BF.INSERT', 'from', 'CAPACITY', '2', 'ITEMS', 'a', 'b', 'c');
    const ways: [string, (bytes: string) => Promise<string>][] = [
      [bulkIn(await send('BF.SCANDUMP', 'from', '0')), (bytes) => send('BF.LOADCHUNK', 'k', '1', bytes)],
      [
        bulkIn(await send('DUMP', 'from')).slice(0, -FRAME_BYTES),
        (bytes) => send('RESTORE', 'k', '0', framePayload((w) => w.rawStr(bytes)).latin1Slice()),
      ],
    ];
    for (const [whole, load] of ways)
      for (let i = 0; i < whole.length; i += scaled(7, 1))
        for (const rest of ['', `\0${whole.slice(i + 1)}`, `\xff${whole.slice(i + 1)}`]) {
          const reply = await load(whole.slice(0, i) + rest);
          const isTaken = reply === '+OK\r\n';
          if (isTaken) {
            assert.match(await send('BF.ADD', 'k', 'new'), /^:/);
            assert.equal(await send('BF.EXISTS', 'k', 'new'), ':1\r\n');
          } else assert.match(reply, /^-ERR .*(bad data|Bloom filter)/i);
          assert.equal(await send('DEL', 'k'), `:${Number(isTaken)}\r\n`);
        }
  },
);
