// @isolation shared
/**
 * JSON as clients see it, on real sockets. The replies are those of Redis's manual; no server with its module is at
 * hand.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createClient } from 'redis';
import { cases, longTest, scaledTest, test } from '../../src/sim/effort.ts';
import { embedOn } from '../durability/on-disk.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { Pipeline } from '../harness/pipeline.ts';
import { ROOT } from '../harness/project.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';

/** Commands and their replies in RESP2, as JSON. An error is `!` and a part of its text. */
const SESSION = String.raw`
JSON.SET k $.a 1 => !must be created at the root
JSON.SET k $ 1 XX => null
JSON.GET k => null
JSON.TYPE k $ => null
JSON.ARRLEN k => null
JSON.ARRLEN k $ => !key that doesn't exist
JSON.NUMINCRBY k $ 1 => !key that doesn't exist
JSON.DEL k => 0
JSON.SET k . {"n":9223372036854775806,"2":"ü","a-b":{"n":0.1,"t":true},"l":[1,[2],{"x":1,"y":2},null]} => "OK"
TYPE k => "ReJSON-RL"
JSON.OBJKEYS k => ["n","2","a-b","l"]
JSON.OBJKEYS k $.l[*] => [null,null,["x","y"],null]
JSON.OBJLEN k .none => null
JSON.OBJLEN k .l => !expected object but found array
JSON.TYPE k $.* => ["integer","string","object","array"]
JSON.TYPE k a-b.n => "number"
JSON.GET k .none => !Path '$.none' does not exist
JSON.GET k $.none => "[]"
JSON.GET k l[0] .l.[1] => "{\"l[0]\":1,\".l.[1]\":[2]}"
JSON.GET k l[0] $..t => "{\"l[0]\":[1],\"$..t\":[true]}"
JSON.GET k INDENT > NEWLINE | SPACE _ $.l[2] => "[|>{|>>\"x\":_1,|>>\"y\":_2|>}|]"
JSON.GET k $.l[?(@.x==$.l[0]&&@.y!=1)].y => "[2]"
JSON.GET k $[?@=~'(?i)^Ü$'] => "[\"ü\"]"
JSON.GET k $.l[ => !position 5
JSON.NUMINCRBY k n 1 => "9223372036854775807"
JSON.NUMINCRBY k $..n 1 => !overflow
JSON.NUMINCRBY k $.a-b.* 0.2 => "[0.30000000000000004,null]"
JSON.NUMINCRBY k a-b.n 0.3 => "0.6000000000000001"
JSON.NUMINCRBY k n "1" => !bad input number
JSON.NUMMULTBY k l[0] 3 => "3"
JSON.NUMPOWBY k l[0] 9223372036854775807 => !overflow
JSON.NUMPOWBY k l[0] 2.0 => "9.0"
JSON.NUMMULTBY k l[0] 1e308 => !not a number
JSON.TOGGLE k $.a-b.* => [null,0]
JSON.TOGGLE k a-b.t => "true"
JSON.STRAPPEND k $.2 "\n" => [3]
JSON.STRAPPEND k $.2 1 => !expected string
JSON.STRLEN k $["2",'n'] => [3,null]
JSON.ARRINDEX k l {"y":2,"x":1} => 2
JSON.ARRINDEX k l null 0 -1 => -1
JSON.ARRINSERT k l 5 1 => !out of bounds
JSON.ARRINSERT k l -1 "a" => 5
JSON.ARRAPPEND k l 1 oops => !expected value
JSON.RESP k l => ["[","9",["[",2],["{","x",1,"y",2],"a",null]
JSON.ARRPOP k l 99 => "null"
JSON.ARRTRIM k $.l 1 -2 => [2]
JSON.SET k $.l[2] 1 => !index out of range
JSON.SET k $..new 1 => !wrong static path
JSON.SET k $.x.y 1 => null
JSON.SET k $.n 1 NX => null
JSON.SET k $.n 1 NX XX => !syntax
JSON.CLEAR k $.* => 3
JSON.FORGET k $['2','none'] => 1
JSON.MERGE k $ {"a-b":null,"o":{"gone":null}} => "OK"
JSON.GET k => "{\"n\":0,\"l\":[],\"o\":{}}"
JSON.DEBUG MEMORY k $.l => [2]
SET text 1 => "OK"
JSON.SET text $ 1 => !WRONGTYPE
JSON.MSET k n 1 other $ {} text $ 1 => !WRONGTYPE
JSON.MSET k n 1 other $ {} k $.x[0] 1 => !index out of range
JSON.MGET k other text $.n => ["[0]",null,null]
JSON.MSET k n 2 other $ {} other n 3 => "OK"
JSON.MGET k other n => ["2","3"]
EXPIREAT k 9999999999 => 1
JSON.SET k $ [] => "OK"
EXPIRETIME k => 9999999999
RENAME k moved => "OK"
EVAL return(redis.call('JSON.ARRAPPEND',KEYS[1],'$',1)) 1 moved => [1]
JSON.DEL moved $ => 1
EXISTS k moved => 0`;

const LARGE = JSON.stringify(
  Array.from({ length: 12_000 }, (_, id) => ({ id, tags: ['a', 'b'], note: 'x'.repeat(50) })),
);

const connect = (port: number, RESP: 2 | 3 = 2) =>
  createClient({ socket: { port, host: '127.0.0.1' }, RESP }).connect();

async function withServer(
  scope: Scope,
  nodes: number,
  body: (call: (...args: string[]) => Promise<unknown>, port: number) => Promise<void>,
) {
  const { port } = nodes === 1 ? await startNode(scope) : (await startNodes(scope, { count: nodes })).node(0);
  const client = await connect(port);
  try {
    await body((...args) => client.sendCommand(args), port);
  } finally {
    client.destroy();
  }
}

for (const nodes of cases([1], [3, 5]))
  scaledTest(`a pipeline of all commands, and large documents, on ${nodes}`, (t) =>
    withServer(t, nodes, async (call) => {
      const steps = SESSION.trim()
        .split('\n')
        .map((line) => line.split(' => '));
      const replies = await Promise.all(steps.map(([line]) => call(...line.split(' ')).catch((error) => error)));
      for (const [i, [line, reply]] of steps.entries())
        if (reply.startsWith('!'))
          assert.ok((replies[i] as Error)?.message?.includes(reply.slice(1)), `${line}: ${replies[i]}`);
        else assert.deepEqual(replies[i], JSON.parse(reply), line);
      for (const key of nodes === 1 ? ['a'] : ['a', 'b', 'c']) {
        const [, bytes, , text] = await Promise.all([
          call('JSON.SET', key, '$', LARGE),
          call('JSON.DEBUG', 'MEMORY', key),
          call('JSON.NUMINCRBY', key, '$[?(@.id==7000)].id', '-7001'),
          call('JSON.GET', key),
        ]);
        assert.ok(text === LARGE.replace(':7000,', ':-1,'));
        assert.ok(Number(bytes) < 1.1 * LARGE.length);
      }
    }),
  );

test('unsigned integers keep their digits in RESP3, and through DUMP and RESTORE', (t) =>
  withServer(t, 1, async (call, port) => {
    const text = '[18446744073709551614,-9223372036854775808,1e20]';
    await call('JSON.SET', 'k', '$', text);
    await call('EVAL', "return redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]))", '2', 'k', 'copy');
    assert.equal(await call('JSON.GET', 'copy'), text);
    const raw = await Pipeline.connect(port);
    try {
      await raw.call('HELLO', '3');
      assert.equal(
        await raw.call('JSON.NUMINCRBY', 'k', '$[:2]', '1'),
        '*2\r\n,18446744073709551615\r\n:-9223372036854775807\r\n',
      );
    } finally {
      raw.close();
    }
  }));

test('what is too deep, or multiplies, is refused and changes nothing', (t) =>
  withServer(t, 1, async (call) => {
    const deep = `${'[1,'.repeat(128)}"${'a'.repeat(40)}!"${']'.repeat(128)}`;
    await call('JSON.SET', 'k', '$', deep);
    await assert.rejects(call('JSON.ARRAPPEND', 'k', '$..*', '[]'), /128 levels/);
    await assert.rejects(call('JSON.DEL', 'k', `$${'..*'.repeat(6)}`), /too many values/);
    await assert.rejects(call('JSON.GET', 'k', '$..[?(@..[?(@..*)])]'), /too many values/);
    await assert.rejects(call('JSON.GET', 'k', `$[?${'('.repeat(9999)}`), /32 levels/);
    await assert.rejects(call('JSON.SET', 'k', '$..[0]', `"${'x'.repeat(1e6)}"`), /too many matches/);
    assert.equal(await call('JSON.GET', 'k', '$..[?(@=~"^(a+)+$")]'), '[]');
    assert.equal(await call('JSON.GET', 'k'), deep);
  }));

test("RESP3 through node-redis's own commands; events, rights, and the list of modules", (t) =>
  withServer(t, 1, async (call, port) => {
    const client = await connect(port, 3);
    const reader = await Pipeline.connect(port);
    const events: string[] = [];
    try {
      await call('CONFIG', 'SET', 'notify-keyspace-events', 'Kd');
      await client.subscribe('__keyspace@0__:k', (event) => events.push(event));
      await client.json.set('k', '$', { n: 1, f: 0.5, s: 'x' });
      assert.deepEqual(await client.json.numIncrBy('k', '$.*', 1), [2, 1.5, null]);
      assert.deepEqual(await client.json.type('k', { path: '$.n' }), ['integer']);
      assert.deepEqual(await client.json.get('k'), { n: 2, f: 1.5, s: 'x' });
      assert.deepEqual(await call('SCAN', '0', 'COUNT', '1000', 'TYPE', 'rejson-rl'), ['0', ['k']]);
      await assert.rejects(call('JSON.MSET', 'k', 'n', '5', 'none', 'n', '5'));

      await call('ACL', 'SETUSER', 'reader', 'on', 'nopass', '~*', '+@json', '-@write');
      await reader.call('AUTH', 'reader', '-');
      assert.equal(await reader.call('JSON.OBJLEN', 'k'), ':3\r\n');
      assert.match(await reader.call('JSON.DEL', 'k'), /NOPERM/);

      await client.json.del('k');
      assert.deepEqual(
        (await client.moduleList()).map(({ name }) => name),
        ['ReJSON', 'bf', 'search'],
      );
      assert.deepEqual(events, ['json.set', 'json.numincrby', 'json.del']);
    } finally {
      client.destroy();
      reader.close();
    }
  }));

longTest('documents come back from disk, with what was written into them', async (t) => {
  const dir = temporaryDirectory(t);
  const model = JSON.parse(LARGE);
  for (let round = 0; round < 3; round++) {
    const server = await embedOn(t, dir);
    const client = await connect(server.port);
    try {
      if (round === 0) await client.json.set('k', '$', model);
      assert.equal(await client.type('k'), 'ReJSON-RL');
      await client.json.arrTrim('k', '$', 100, -1);
      await client.json.arrInsert('k', '$', 5000, round);
      model.splice(0, 100);
      model.splice(5000, 0, round);
      assert.ok((await client.sendCommand(['JSON.GET', 'k'])) === (JSON.stringify(model) as unknown));
    } finally {
      client.destroy();
      await server.terminate();
    }
  }
});

test('the example of docs/JSON.md', (t) =>
  withServer(t, 1, async (call) => {
    const page = readFileSync(join(ROOT, 'docs', 'JSON.md'), 'utf8');
    const steps = /```console\n> (.*?)\n```/s.exec(page)![1].split('\n> ');
    for (const [line, ...printed] of steps.map((step) => step.split('\n'))) {
      const words = [...line.matchAll(/'([^']*)'|\S+/g)].map(([word, quoted]) => quoted ?? word);
      assert.deepEqual([await call(...words)].flat(2).map(String), printed, line);
    }
  }));
