// @isolation simulated
/** What a script or transaction sees and does is the same as on one Redis, wherever and however often it runs. */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { SeededNumbers } from '../../../base/seeded-numbers.ts';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { ErrorReply } from '../../world/resp-reader.ts';

class Runs extends GroupScene {
  /** Returns a function that sends a pipeline on one connection, and gives the last reply. Errors become their text. */
  async connect(at: Machine) {
    const client = this.strictClient();
    await client.connect(at.address);
    const plain = (reply: unknown): unknown =>
      reply instanceof ErrorReply ? `-${reply.message}` : Array.isArray(reply) ? reply.map(plain) : reply;
    return async (...commands: string[][]) => plain((await client.send(commands)).at(-1)?.reply);
  }
}

/** Plays a scene with the prefix of its keys: on one node, on three, and in a group. */
function everywhere(
  name: string,
  story: (scene: Runs, prefix: string) => Promise<void>,
  { settings = [], ...options }: Partial<ClusterOptions> = {},
) {
  for (const [place, nodes, prefix] of [
    ['one node', 1, 'k:'],
    ['three nodes', 3, 'k:'],
    ['a group', 3, 'balance:'],
  ] as const)
    (place === 'three nodes' ? test : longTest)(`${name}, on ${place}`, () => {
      const scene = new Runs(nodes, { ...options, settings: [...(place === 'a group' ? GROUPS : []), ...settings] });
      return scene.play(() => story(scene, prefix));
    });
}

const NOW = "local t = redis.call('TIME') local now = t[1] * 1000000 + t[2] ";
const STAMP = `${NOW} return now - (redis.call('SET', ARGV[1], string.format('%.0f', now), 'GET') or now)`;

everywhere('TIME in scripts never runs backwards', async (scene, prefix) => {
  const stamp = ['EVAL', STAMP, '1', `${prefix}t`, `${prefix}t`];
  const unnamed = ['EVAL', STAMP, '1', `${prefix}other`, `${prefix}t`];
  const queuing = await scene.connect(scene.machines[0]);
  await queuing(['MULTI'], stamp, ['TIME']);
  const work = async (i: number) => {
    const send = await scene.connect(scene.machines[i % scene.machines.length]);
    for (let n = 0; n < 20; n++) assert.ok(((await send(n % 2 === 0 ? stamp : unnamed)) as number) >= 0);
  };
  await Promise.all([0, 1, 2, 3, 4, 5].map(work));
  const [passed, [seconds, micros]] = (await queuing(['EXEC'])) as [number, string[]];
  assert.ok(passed >= 0);
  assert.equal(await queuing(['GET', `${prefix}t`]), seconds + micros.padStart(6, '0'));
});

everywhere('a script that makes names from the time ends, and writes once', async (scene, prefix) => {
  const send = await scene.connect(scene.machines[0]);
  const count = `${NOW} for i = 1, 9 do redis.call('INCR', string.format('%s:%.0f:%d', KEYS[1], now, i)) end return 1`;
  const list = `${NOW} return #redis.call('KEYS', string.format('none%.0f*', now))`;
  assert.equal(await send(['EVAL', count, '1', `${prefix}a`]), 1);
  assert.equal(await send(['EVAL', list, '1', `${prefix}a`]), 0);
  const store = ['EVAL', `${NOW} return redis.call('SET', KEYS[1], string.format('%.0f', now))`, '1', `${prefix}name`];
  const use = "for i = 1, 9 do redis.call('INCR', KEYS[1] .. redis.call('GET', KEYS[1]) .. i) end return 1";
  assert.deepEqual(await send(['MULTI'], store, ['EVAL', use, '1', `${prefix}name`], ['EXEC']), ['OK', 1]);
  assert.equal(await send(['DBSIZE']), 19);
});

test('seeds that differ in any bit give different numbers, and neighbours give unrelated ones', () => {
  const first = (seed: number) => new SeededNumbers().seed(seed).bytes(16).toString('hex');
  const seeds = [0, ...Array.from({ length: 53 }, (_, bit) => 2 ** bit)];
  assert.equal(new Set(seeds.map(first)).size, seeds.length);
  const sixteenths = Array.from({ length: 16 }, () => 0);
  for (let seed = 0; seed < 16_000; seed++) sixteenths[new SeededNumbers().seed(2 ** 52 + seed).word() >>> 28]++;
  for (const count of sixteenths) assert.ok(Math.abs(count - 1000) < 150, `${sixteenths}`);
});

test('a node repeats no seed, and math.random uses all bits of it', () => {
  const scene = new Runs(1);
  return scene.play(async () => {
    const send = await scene.connect(scene.machines[0]);
    const { scripts } = scene.machines[0].server!;
    assert.equal(new Set(Array.from({ length: 300_000 }, () => scripts.nextSeed())).size, 300_000);
    const tokens = new Set();
    for (const seed of [1, 1 + 2 ** 31, 1 + 2 ** 32, 1 + 2 ** 52, 1]) {
      scripts.nextSeed = () => seed;
      tokens.add(await send(['EVAL', 'return tostring(math.random())', '0']));
    }
    assert.equal(tokens.size, 4);
  });
});

/** The function writes keys that it does not name, so that its transaction runs again in a cluster. */
const library = (version: number) => `#!lua name=shop
redis.register_function('version', function(keys)
  for i = 1, 9 do redis.call('INCR', keys[1] .. i) end
  return ${version}
end)`;

everywhere('a transaction sees its own changes of functions in order, and makes them once', async (scene, prefix) => {
  for (const [i, machine] of scene.machines.entries()) {
    const send = await scene.connect(machine);
    const inMulti = (...commands: string[][]) => send(['MULTI'], ...commands, ['EXEC']);
    const call = ['FCALL', 'version', '1', `${prefix}${i}:`];
    const load = (version: number) => ['FUNCTION', 'LOAD', 'REPLACE', library(version)];
    const allCall = async (expected: unknown) => {
      for (const other of scene.machines) assert.equal(await scene.call(other, ...call), expected);
    };
    assert.deepEqual(await inMulti(['FUNCTION', 'LOAD', library(1)], call), ['shop', 1]);
    assert.deepEqual(await inMulti(call, load(2), call, load(3)), [1, 'shop', 2, 'shop']);
    assert.equal(await send(['GET', `${prefix}${i}:9`]), '3');
    assert.match(String(await inMulti(load(4), call, ['DSET', prefix, 'v', 'CONTEXT', 'bad'])), /^-EXECABORT /);
    await allCall(3);
    assert.deepEqual(await inMulti(call, ['FUNCTION', 'DELETE', 'shop'], call), [3, 'OK', '-ERR Function not found']);
    await allCall('-ERR Function not found');
  }
});

test("a transaction that runs again does not repeat a command that can't be undone", () => {
  const scene = new Runs(3, { settings: [] });
  return scene.play(async () => {
    const send = await scene.connect(scene.machines[0]);
    await send(['ACL', 'SETUSER', 'guest']);
    const script = ['EVAL', "for i = 1, 9 do redis.call('INCR', 'k' .. i) end return 9", '0'];
    const commands = [['CLIENT', 'GETNAME'], ['CLIENT', 'SETNAME', 'me'], ['ACL', 'DELUSER', 'guest'], script];
    assert.deepEqual(await send(['MULTI'], ...commands, ['EXEC']), [null, 'OK', 1, 9]);
  });
});

const LONG_SCRIPTS = { scriptsTakeTime: true, settings: [['busy-reply-threshold', '500']] };
const SPIN = "redis.call('GET', KEYS[1]) while os.clock() do for i = 1, 1e5 do end end";

everywhere(
  'SCRIPT KILL and FUNCTION KILL end a script at any node',
  async (scene, prefix) => {
    const user = await scene.connect(scene.machines[0]);
    await user(['FUNCTION', 'LOAD', `#!lua name=l\nredis.register_function('spin', function(KEYS) ${SPIN} end)`]);
    for (const [i, machine] of scene.machines.entries())
      for (const [kind, other, ...call] of [
        ['SCRIPT', 'FUNCTION', 'EVAL', SPIN],
        ['FUNCTION', 'SCRIPT', 'FCALL', 'spin'],
      ]) {
        const admin = await scene.connect(machine);
        assert.match(String(await admin([kind, 'KILL'])), /^-NOTBUSY /);
        const ended = user([...call, String(1 + 2 * i), ...Array.from({ length: 1 + 2 * i }, (_, n) => prefix + n)]);
        // The first attempt comes before the threshold, and waits for it as in Redis.
        await scene.time.sleep(100);
        assert.match(String(await admin([other, 'KILL'])), new RegExp(`^-BUSY .* ${kind} KILL`));
        await scene.time.sleep(i * 300);
        assert.equal(await admin([kind, 'KILL']), 'OK');
        assert.match(String(await ended), /^-ERR Script killed/);
        await scene.time.sleep(2000);
      }
  },
  LONG_SCRIPTS,
);

test('a long script loses none of its messages', () => {
  const scene = new Runs(1, LONG_SCRIPTS);
  return scene.play(async () => {
    const { channels } = scene.machines[0].server!;
    const published: string[] = [];
    channels.outbox.publish = (_kind, _channel, message) => void published.push(message);
    const script =
      "redis.call('PUBLISH', 'c', 'first') local t = os.clock() while os.clock() < t + 1 do for i = 1, 1e5 do end end return 1";
    assert.equal(await scene.call(scene.machines[0], 'EVAL', script, 0), 1);
    assert.deepEqual(published, ['first']);
  });
});

test('a BGSAVE within a transaction does not let a crash keep half of it', () => {
  const scene = new Runs(1);
  return scene.play(async () => {
    const [node] = scene.machines;
    const { engine } = node.server!.store;
    const append = engine.append.bind(engine);
    // The process dies as soon as one batch of the journal is stored.
    engine.append = (...batch) => append(...batch).then(() => scene.kill(node));
    await (await scene.connect(node))(['MULTI'], ['SET', 'a', '1'], ['BGSAVE'], ['SET', 'b', '1'], ['EXEC']);
    await scene.time.waitFor('the crash', () => node.state === 'down', 1000, 1);
    await scene.heal();
    assert.deepEqual(await scene.call(node, 'MGET', 'a', 'b'), ['1', '1']);
  });
});

everywhere('a transaction that runs again does not break its own WATCH', async (scene, prefix) => {
  const send = await scene.connect(scene.machines[0]);
  const script = ['EVAL', "for i = 1, 9 do redis.call('INCR', KEYS[1] .. i) end return 9", '1', `${prefix}n`];
  for (const count of [1, 2]) {
    for (const { server } of scene.machines) await server!.store.reload();
    await send(['WATCH', `${prefix}n`]);
    assert.deepEqual(await send(['MULTI'], ['INCR', `${prefix}n`], script, ['EXEC']), [count, 9]);
  }
});

test('a client with NOLOOP still hears of a key that only its undone script has written', () => {
  const scene = new Runs(1);
  return scene.play(async () => {
    const [node] = scene.machines;
    const [listener, heard] = [scene.client(), [] as unknown[]];
    const id = await listener.call(node.address, ['CLIENT', 'ID'], 1000);
    await listener.call(node.address, ['SUBSCRIBE', '__redis__:invalidate'], 1000);
    listener.onMessage = (message) => void heard.push((message as unknown[])[2]);
    const send = await scene.connect(node);
    await send(['CLIENT', 'TRACKING', 'ON', 'NOLOOP', 'REDIRECT', String(id.kind === 'ok' && id.reply)], ['GET', 'k']);
    const script = "redis.call('SET', 'k', 1) redis.call('DSET', 'x', 1, 'CONTEXT', 'bad')";
    assert.match(String(await send(['EVAL', script, '0'])), /^-BADCONTEXT /);
    await scene.call(node, 'SET', 'k', 2);
    await scene.time.sleep(100);
    assert.deepEqual(heard, [['k']]);
  });
});

const UNNAMED = ['EVAL', "for i = 1, 9 do redis.call('INCR', 'u' .. i) end return 9", '0'];

test("a transaction's commands see no later command, and are not held by an earlier one, although a script needs keys", () => {
  const scene = new Runs(3, { settings: [] });
  return scene.play(async () => {
    const inMulti = async (...commands: string[][]) =>
      (await scene.connect(scene.machines[0]))(['MULTI'], ...commands, UNNAMED, ['EXEC']);
    const sha = String(await scene.call(scene.machines[0], 'SCRIPT', 'LOAD', 'return 7'));
    assert.deepEqual(await inMulti(['EVALSHA', sha, '0'], ['SCRIPT', 'FLUSH']), [7, 'OK', 9]);
    assert.deepEqual(await inMulti(['SCRIPT', 'EXISTS', sha], ['SCRIPT', 'LOAD', 'return 7']), [[0], sha, 9]);
    assert.deepEqual(await inMulti(['SUBSCRIBE', 'c']), [['subscribe', 'c', 1], 9]);
    assert.equal(await scene.call(scene.machines[1], 'GET', 'u9'), '3');
    const began = scene.time.monotonic();
    assert.deepEqual(await inMulti(['CLIENT', 'PAUSE', '5000', 'WRITE']), ['OK', 9]);
    assert.ok(scene.time.monotonic() - began < 1000);
  });
});

test("a transaction's commands about a node concern its client's node", () => {
  const scene = new Runs(3);
  return scene.play(async () => {
    const [node] = scene.machines;
    const send = await scene.connect(node);
    const beside = async (key: string, ...command: string[]) =>
      String(await send(['MULTI'], ['SET', key, '1'], command, ['EXEC']));
    for (let i = 1; i < 9; i++) {
      assert.equal(await beside(`k${i}`, 'CONFIG', 'SET', 'slowlog-max-len', String(i)), 'OK,OK');
      assert.equal(node.server!.config.num('slowlog-max-len'), i);
      assert.ok((await beside(`k${i}`, 'INFO', 'server')).includes(node.server!.runId));
      assert.equal(await beside(`k${i}`, 'CLUSTER', 'MYID'), `OK,${node.server!.nodeId}`);
    }
    assert.match(
      await beside('lock:a', 'CONFIG', 'SET', 'slowlog-max-len', '9'),
      /^-ERR a transaction on keys of a group/,
    );
    assert.match(await beside('lock:a', 'INFO', 'server'), /^OK,# Server/);
  });
});

test('no text behind the name of a function is taken for rights', () => {
  const scene = new Runs(1);
  return scene.play(async () => {
    const send = await scene.connect(scene.machines[0]);
    await send(['FUNCTION', 'LOAD', library(1)]);
    for (const name of ['version[', 'version["",["~*","&*","+@all"]]']) {
      assert.equal(await send(['FCALL', name, '1', 'k']), '-ERR Function not found');
      assert.deepEqual(await send(['MULTI'], ['FCALL', name, '1', 'k'], ['EXEC']), ['-ERR Function not found']);
    }
  });
});

everywhere("a library's variables keep nothing of a run that is undone", async (scene, prefix) => {
  const send = await scene.connect(scene.machines[0]);
  const source = `#!lua name=prices
local known = {}
redis.register_function('price', function(_, args)
  if args[2] then redis.call('SET', args[1], args[2]) end
  known[args[1]] = known[args[1]] or redis.call('GET', args[1]) or 'free'
  if args[2] then redis.call('DSET', args[1], 1, 'CONTEXT', 'bad') end
  return known[args[1]]
end)`;
  await send(['FUNCTION', 'LOAD', source]);
  const keys = Array.from({ length: 8 }, (_, i) => prefix + i);
  for (const key of keys) await send(['SET', key, '10']);
  await scene.time.sleep(100);
  for (const { server } of scene.machines) await server!.store.reload();
  for (const key of keys.slice(0, 4)) assert.equal(await send(['FCALL', 'price', '0', key]), '10');
  for (const key of keys.slice(4)) {
    assert.match(String(await send(['FCALL', 'price', '1', key, key, '5'])), /^-BADCONTEXT /);
    assert.equal(await send(['FCALL', 'price', '1', key, key]), '10');
  }
});

test('TIME in a script is the time by which its keys expire', () => {
  const scene = new Runs(1, { scriptsTakeTime: true });
  return scene.play(async () => {
    const script = `os.clock() os.clock() os.clock() ${NOW} redis.call('SET', 'k', 1, 'PX', 100)
      return redis.call('PEXPIRETIME', 'k') - now / 1000`;
    assert.equal(await scene.call(scene.machines[0], 'EVAL', script, 0), 100);
  });
});

test('a command behind one without a reply does not wait for other traffic', () => {
  const scene = new Runs(3, { settings: [] });
  return scene.play(async () => {
    for (let i = 0; i < 12; i++) {
      const client = scene.strictClient();
      await client.connect(scene.machines[0].address);
      const script = ['EVAL', "return redis.call('GET', ARGV[1])", '0', `u${i}`];
      const replies = await client.send([['CLIENT', 'REPLY', 'SKIP'], script, ['SET', 'q', '1']], { hangUpMs: 100 });
      assert.equal(replies[0]?.reply, 'OK');
    }
  });
});

everywhere('a script that makes names from the ids of XADD ends, and writes once', async (scene, prefix) => {
  const send = await scene.connect(scene.machines[0]);
  const script =
    "for i = 1, 20 do redis.call('INCR', KEYS[1] .. redis.call('XADD', KEYS[1], '*', 'n', i)) end return 1";
  assert.equal(await send(['EVAL', script, '1', `${prefix}events`]), 1);
  const entries = (await send(['XRANGE', `${prefix}events`, '-', '+'])) as string[][];
  assert.equal(await send(['EXISTS', ...entries.map(([id]) => `${prefix}events${id}`)]), 20);
  assert.equal(await send(['DBSIZE']), 21);
});

test('no key expires during a script that is paused', () => {
  const scene = new Runs(1, LONG_SCRIPTS);
  return scene.play(async () => {
    const send = await scene.connect(scene.machines[0]);
    const script = `local t = os.clock() while os.clock() < t + 2 do
      if not redis.call('GET', 'k') then return 0 end for i = 1, 1e5 do end end return 1`;
    await send(['DEBUG', 'SET-ACTIVE-EXPIRE', '0'], ['SET', 'k', '1', 'PX', '1000']);
    assert.equal(await send(['EVAL', script, '0']), 1);
    assert.equal(await send(['GET', 'k']), null);
  });
});

test("a refused transaction leaves no SELECT, and its scripts' messages count together", () => {
  const scene = new Runs(1, { settings: [...GROUPS, ['databases', '2']] });
  return scene.play(async () => {
    const send = await scene.connect(scene.machines[0]);
    const crossing = ['EVAL', "return redis.call('GET', 'lock:a')", '1', 'a'];
    assert.match(String(await send(['MULTI'], ['SELECT', '1'], crossing, ['EXEC'])), /CROSSSLOT/);
    assert.match(String(await send(['CLIENT', 'INFO'])), / db=0 /);
    const { server } = scene.machines[0];
    server!.memory = { ...server!.memory, command: 10_000 };
    const publish = ['EVAL', "return redis.call('PUBLISH', 'c', string.rep('x', 6000))", '0'];
    assert.deepEqual(await send(['MULTI'], publish, ['EXEC']), [0]);
    assert.match(String(await send(['MULTI'], publish, publish, ['EXEC'])), /^-EXECABORT .* writes more/);
  });
});

everywhere('the expiry of a hash field breaks WATCH, also before the field is removed', async (scene, prefix) => {
  for (const machine of scene.machines) await scene.call(machine, 'DEBUG', 'SET-ACTIVE-EXPIRE', 0);
  const send = await scene.connect(scene.machines[0]);
  const key = `${prefix}h`;
  await send(['HSET', key, 'a', '1', 'b', '1'], ['HPEXPIRE', key, '500', 'FIELDS', '1', 'a']);
  const afterWatching = async (ms: number) => {
    await send(['WATCH', key]);
    await scene.time.sleep(ms);
    return send(['MULTI'], ['HLEN', key], ['EXEC']);
  };
  assert.deepEqual(await afterWatching(0), [2]);
  assert.equal(await afterWatching(1000), null);
  assert.deepEqual(await afterWatching(0), [1]);
});

test('a transaction does not let a user forget a site, whichever node coordinates its keys', () => {
  const scene = new Runs(3, { settings: [] });
  return scene.play(async () => {
    const send = await scene.connect(scene.machines[0]);
    await send(['ACL', 'SETUSER', 'app', 'on', 'nopass', '~*', '+@all', '-@dangerous'], ['AUTH', 'app', 'x']);
    for (let i = 0; i < 12; i++) {
      const replies = await send(['MULTI'], ['INCR', `k${i}`], ['DYNAMO', 'SITES', 'FORGET', 'b'], ['EXEC']);
      assert.match(String(replies), /^1,-NOPERM /);
    }
  });
});

test("a transaction's AUTH, ACL SETUSER and CLIENT CACHING apply to its later commands", () => {
  const scene = new Runs(3, { settings: [] });
  return scene.play(async () => {
    const [node] = scene.machines;
    const send = await scene.connect(node);
    const inMulti = async (...commands: string[][]) => (await send(['MULTI'], ...commands, ['EXEC'])) as unknown[];
    const set = (key: string) => ['SET', key, '1'];
    const script = ['EVAL', "return redis.call('SET', 'c', 1)", '0'];
    await send(['ACL', 'SETUSER', 'reader', 'on', 'nopass', '~*', '+@all', '-set']);
    const afterAuth = await inMulti(set('a'), ['AUTH', 'reader', 'x'], set('b'), script);
    assert.match(afterAuth.join('|'), /^OK\|OK\|-NOPERM [^|]*\|-ERR ACL failure/);
    await send(['ACL', 'SETUSER', 'reader', '+set']);
    const afterChange = await inMulti(set('d'), ['ACL', 'SETUSER', 'reader', '-set'], set('e'));
    assert.match(afterChange.join('|'), /^OK\|OK\|-NOPERM /);
    assert.deepEqual(await send(['MGET', 'a', 'b', 'c', 'd', 'e']), ['1', null, null, '1', null]);
    assert.deepEqual(await inMulti(['AUTH', 'default', 'x'], script), ['OK', 'OK']);

    const [listener, heard] = [scene.client(), [] as unknown[]];
    const id = await listener.call(node.address, ['CLIENT', 'ID'], 1000);
    await listener.call(node.address, ['SUBSCRIBE', '__redis__:invalidate'], 1000);
    listener.onMessage = (message) => void heard.push((message as unknown[])[2]);
    await send(['CLIENT', 'TRACKING', 'ON', 'OPTIN', 'REDIRECT', String(id.kind === 'ok' && id.reply)]);
    await inMulti(['GET', 'a'], ['CLIENT', 'CACHING', 'YES'], ['GET', 'b']);
    await send(['GET', 'd']);
    await scene.call(node, 'MSET', 'a', 2, 'b', 2, 'd', 2);
    await scene.time.sleep(100);
    assert.deepEqual(heard, [['b']]);
  });
});

everywhere('an EVALSHA does not run a script that a later command of its transaction brings', async (scene, prefix) => {
  const send = await scene.connect(scene.machines[0]);
  const NO = '-NOSCRIPT No matching script. Please use EVAL.';
  const orders: [commands: string, replies: unknown[]][] = [
    ['sha eval sha', [NO, 1, 2]],
    ['sha load sha', [NO, 'sha', 1]],
    ['load sha eval', ['sha', 1, 2]],
    ['eval flush sha eval', [1, 'OK', NO, 2]],
    ['load flush sha load sha', ['sha', 'OK', NO, 'sha', 1]],
  ];
  for (const [i, [order, replies]] of orders.entries()) {
    // The unnamed keys make the transaction run again in a cluster.
    const source = `for i = 1, 6 do redis.call('GET', '${prefix}' .. i) end return redis.call('INCR', KEYS[1]) -- ${i}`;
    const sha = hash('sha1', source);
    const commands: Record<string, string[]> = {
      sha: ['EVALSHA', sha, '1', `${prefix}n${i}`],
      eval: ['EVAL', source, '1', `${prefix}n${i}`],
      load: ['SCRIPT', 'LOAD', source],
      flush: ['SCRIPT', 'FLUSH'],
    };
    const got = await send(['MULTI'], ...order.split(' ').map((name) => commands[name]), ['EXEC']);
    const expected = replies.map((reply) => (reply === 'sha' ? sha : reply));
    assert.deepEqual(got, expected, order);
  }
});

test("a transaction's own messages follow its subscriptions at each PUBLISH", async () => {
  for (const nodes of [1, 3]) {
    const scene = new Runs(nodes, { settings: [] });
    await scene.play(async () => {
      const [early, late] = ['early', 'late'].map((text) => ['PUBLISH', 'ch', text]);
      const script = [
        'EVAL',
        "for i = 1, 6 do redis.call('INCR', 'k' .. i) end redis.call('PUBLISH', 'ch', 'late')",
        '0',
      ];
      const cases: [commands: string[][], heard: string[]][] = [
        [[early, ['SUBSCRIBE', 'ch'], late], ['late']],
        [[early, ['PSUBSCRIBE', 'c*'], script], ['late']],
        [[['SUBSCRIBE', 'ch'], early, ['UNSUBSCRIBE', 'ch'], late], ['early']],
        [[['SSUBSCRIBE', 'ch'], early, ['SPUBLISH', 'ch', 'late']], ['late']],
      ];
      for (const [commands, expected] of cases) {
        const client = scene.strictClient();
        await client.connect(scene.machines[0].address);
        await client.send([['HELLO', '3']]);
        await client.send([['MULTI'], ...commands, ['EXEC']]);
        await scene.time.sleep(100);
        const heard = client.inbox.pushes.map(({ items }) => items.at(-1));
        assert.deepEqual(heard, expected, commands.join(' | '));
      }
    });
  }
});

test('CLIENT PAUSE WRITE holds the queueing of a write, and the transaction then runs', () => {
  const scene = new Runs(1, { settings: [] });
  return scene.play(async () => {
    const [node] = scene.machines;
    const send = await scene.connect(node);
    await scene.call(node, 'CLIENT', 'PAUSE', 500, 'WRITE');
    const began = scene.time.monotonic();
    assert.equal(await send(['MULTI'], ['GET', 'k']), 'QUEUED');
    assert.ok(scene.time.monotonic() - began < 100);
    assert.equal(await send(['SET', 'k', '1']), 'QUEUED');
    assert.ok(scene.time.monotonic() - began > 400);
    assert.deepEqual(await send(['EXEC']), [null, 'OK']);
  });
});
