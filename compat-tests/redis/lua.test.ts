// @isolation shared
/**
 * Compares the Lua machine with a real redis-server: the same scripts must give the same bytes, errors included.
 * Thousands of random values go through the libraries. Replies of commands within scripts are taken from the
 * redis-server.
 */
import assert from 'node:assert/strict';
import { before } from 'node:test';
import { LuaVM } from '../../src/lua/vm.ts';
import { systemClock } from '../../src/platform/os/system.ts';
import type { ScriptHost } from '../../src/ports/script-vm.ts';
import { Argv } from '../../src/resp/argv.ts';
import { scaled, scaledTest, test } from '../../src/sim/effort.ts';
import { varied } from '../../src/sim/world/random.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { type Argument, encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { atEnd, fileScope } from '../harness/scope.ts';

const skip = noReference;
const BATCH = 500;
const SHOWN = 8;

const scope = fileScope();
let server: TestNode;
let connection: RawConnection;
const vm = new LuaVM(systemClock);

before(async () => {
  if (skip) return;
  server = await startReference(scope, { directives: { 'enable-debug-command': true } });
  connection = await RawConnection.connect(server.host, server.port);
  atEnd(scope, () => connection.close());
});

async function ask(...args: Argument[]): Promise<string> {
  connection.write(encodeCommand(args));
  return connection.next();
}

/** Replies of commands within our scripts, in RESP2 and RESP3. */
const canned = new Map<string, [string, string]>([['del n', [':0\r\n', ':0\r\n']]]);
const host: ScriptHost = {
  call(args, resp3) {
    const words = Array.from({ length: args.argc }, (_, i) =>
      args.buf.latin1Slice(args.offsets[2 * i], args.offsets[2 * i + 1]),
    );
    const command = words.join(' ');
    const buf = Buffer.from(canned.get(command)?.[resp3 ? 1 : 0] ?? '-ERR not canned\r\n', 'latin1');
    return { buf, start: 0, end: buf.length };
  },
  mayCall: () => true,
  log: () => {},
  interrupt: () => false,
};

interface Case {
  source: string;
  args?: string[];
}

function ours({ source, args = [] }: Case, resp3 = false): string {
  let script: ReturnType<LuaVM['compile']>;
  try {
    script = vm.compile(Buffer.from(source, 'latin1'));
  } catch (error) {
    return `-ERR Error compiling script (new function): ${(error as Error).message}\r\n`;
  }
  const run = { name: 'SHA', args: Argv.from(args), firstKey: 0, firstArg: 0, seed: 0, resp3, shortestDoubles: true };
  const reply = vm.run(script, run, host);
  vm.drop(script);
  assert.ok(reply !== null);
  return Buffer.from(reply.buf.subarray(reply.start, reply.end)).latin1Slice();
}

/** Runs all scripts on both sides, and shows the first few differences. */
async function compare(cases: Case[], resp3 = false): Promise<void> {
  const connection = await RawConnection.connect(server.host, server.port);
  if (resp3) {
    connection.write(encodeCommand(['HELLO', '3']));
    await connection.next();
  }
  const differences: unknown[] = [];
  for (let from = 0; from < cases.length && differences.length < SHOWN; from += BATCH) {
    const batch = cases.slice(from, from + BATCH);
    for (const { source, args = [] } of batch) {
      const bytes = args.map((a) => Buffer.from(a, 'latin1'));
      connection.write(encodeCommand(['EVAL', Buffer.from(source, 'latin1'), '0', ...bytes]));
    }
    for (const c of batch) {
      const redis = (await connection.next()).replace(/ script: [0-9a-f]{40},/, ' script: SHA,');
      const lua = ours(c, resp3);
      if (lua !== redis) differences.push({ ...c, redis, lua });
    }
  }
  connection.close();
  assert.deepEqual(differences.slice(0, SHOWN), []);
}

const scripts = (text: string): Case[] =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '' && !line.startsWith('#'))
    .map((source) => ({ source }));

test('results of scripts become replies', { skip }, async () => {
  await compare(
    scripts(String.raw`
      return
      return nil
      return 1, 2
      return true
      return false
      return 'a\0b\r\n'
      return ''
      return 3.99
      return -3.99
      return 2^53
      return 2^63
      return -2^63
      return 1e30
      return 0/0
      return 1/0
      return -0.5
      return function() end
      return coroutine.create(function() end)
      return cjson.null
      return {}
      return {1, 2, nil, 4}
      return {1, {2, {3, {}}}, x = 1}
      return {1, false, 'x', true, {ok = 'fine'}, {err = 'ERR bad'}}
      return {[1] = 'a', [2] = 'b', [4] = 'd'}
      return {ok = 'fine'}
      return {ok = 'a\r\nb'}
      return {ok = 'a\0b'}
      return {ok = 1}
      return {err = 'MY error'}
      return {err = 'a\r\nb\r\n'}
      return {err = ''}
      return {err = 1}
      return {err = 'first', ok = 'second'}
      return {double = 3.5}
      return {double = 1e100}
      return {double = 0.1}
      return {double = 1/0}
      return {double = '3.5'}
      return {big_number = '123456789012345678901234567890'}
      return {big_number = 5}
      return {verbatim_string = {string = 'text', format = 'txt'}}
      return {verbatim_string = {string = 'text'}}
      return {verbatim_string = {}, 1}
      return {map = {a = 1}}
      return {map = {a = {map = {b = {1, 2}}}}}
      return {map = {10, 20}}
      return {set = {a = true}}
      return {set = {}}
      return {map = 1}
      return setmetatable({}, {__index = function() return 'x' end})
      redis.setresp(3) return true
      redis.setresp(3) return false
      redis.setresp(3) return {true, false}
      local t = {} for i = 1, 1000 do t[i] = i end return t
      local t = {} for i = 1000, 1, -1 do t[i] = i end return t
    `),
  );
});

test('the same for a client of RESP3', { skip }, async () => {
  await compare(
    scripts(String.raw`
      return nil
      return true
      return false
      return {1, false, nil}
      return {double = 3.5}
      return {double = 1/0}
      return {double = -1/0}
      return {big_number = '123456789012345678901234567890'}
      return {verbatim_string = {string = 'te\r\nxt', format = 'mkd'}}
      return {map = {a = 1}}
      return {map = {10, 20}}
      return {set = {a = true}}
      redis.setresp(3) return true
      redis.setresp(3) return false
    `),
    true,
  );
});

test('replies of commands become values, in both protocols', { skip }, async () => {
  await ask('DEBUG', 'SET-DISABLE-DENY-SCRIPTS', '1');
  const three = await RawConnection.connect(server.host, server.port);
  three.write(encodeCommand(['HELLO', '3']));
  await three.next();
  const kinds = 'string integer double null array set map attrib bignum true false verbatim'.split(' ');
  const commands = [
    ...kinds.map((kind) => ['debug', 'protocol', kind]),
    ['get', 'nothing'],
    ['ping'],
    ['echo', 'x'.repeat(70_000)],
  ];
  commands.push(
    ['incr', 'word'],

    ['incrby', 'n', '9007199254740993'],
    ['client', 'getname'],
  );
  await ask('SET', 'word', 'x');
  for (const command of commands) {
    const two = await ask(...command);
    await ask('DEL', 'n');
    three.write(encodeCommand(command));
    canned.set(command.join(' '), [two, await three.next()]);
    await ask('DEL', 'n');
  }
  three.close();
  const show = `
    local function show(v)
      if type(v) ~= 'table' then return type(v) .. ':' .. tostring(v) end
      local t = {}
      for k, x in pairs(v) do t[#t + 1] = show(k) .. '=' .. show(x) end
      table.sort(t)
      return '{' .. table.concat(t, ',') .. '}'
    end `;
  const cases: Case[] = [];
  for (const command of commands) {
    const args = command.map((word) => `'${word}'`).join(', ');
    for (const version of [2, 3]) {
      const clean = `redis.call('del', 'n') `;
      const set = `redis.setresp(${version}) `;
      cases.push({ source: `${show}${clean}${set}return show(redis.pcall(${args}))` });
      cases.push({ source: `${clean}${set}return redis.pcall(${args})` });
      cases.push({ source: `${clean}${set}return redis.call(${args})` });
      cases.push({ source: `${clean}${set}return {pcall(redis.call, ${args})}` });
    }
  }
  await compare(cases);
  await ask('DEBUG', 'SET-DISABLE-DENY-SCRIPTS', '0');
});

test('errors have the same texts as in Redis', { skip }, async () => {
  await compare(
    scripts(String.raw`
      x = 1
      return x
      return "a" ..
      return
      return return
      local x = nil return x.y
      local x = {} return x.y.z
      return 1 + nil
      return 1 + {}
      return 'a' + 1
      return 'a' < 1
      return {} < {}
      return #5
      return ('x')()
      return nope()
      string.nope()
      return ('x'):nope()
      error('x')
      error('x', 0)
      error('x', 2)
      error()
      error(5)
      error({err = 'CODE text'})
      error({err = 5})
      error(redis.error_reply('MY error'))
      local function f() error('deep') end f()
      local function f() error('deep', 2) end f()
      pcall(error) return 1
      return {pcall(error, 'x')}
      return {pcall(error, {err = 'x'})}
      return type(select(2, pcall(error, {1})))
      return select('#', pcall(error, {1}))
      return {pcall(function() local x = nil; x.y = 1 end)}
      return {xpcall(function() error('x') end, function(e) return e .. '!' end)}
      return {xpcall(function() error({err = 'x'}) end, function(e) return e.err end)}
      assert(false)
      assert(nil, 'why')
      assert(false, {err = 'why'})
      return select('#', assert(1, 2, 3))
      _G.x = 1
      KEYS = 1
      KEYS[1] = 'a' return KEYS[1]
      string.x = 1
      redis.call = 1
      math.pi = 3
      table.insert(string, 1)
      rawset(_G, 'x', 1)
      rawset(redis, 'call', 1)
      setmetatable(_G, nil)
      setmetatable(string, {})
      getmetatable('').__index = 1
      getmetatable(_G).__index = 1
      return _G[{}]
      return _G[1]
      return rawget(_G, 'nope')
      return type(io)
      return type(debug)
      return type(package)
      return type(require)
      return type(getfenv)
      return type(setfenv)
      return type(newproxy)
      return type(dofile)
      return type(print)
      coroutine.yield(1)
      coroutine.wrap(function() error('x') end)()
      return {coroutine.resume(coroutine.create(function() error('x') end))}
      return {coroutine.resume(coroutine.create(function(a) return a, coroutine.yield(a) end), 5)}
      return tostring(coroutine.running())
      return {coroutine.wrap(function() return type(coroutine.running()) end)()}
      return {loadstring('return 1 +')}
      return loadstring('return 1 + 1')()
      return {loadstring('\27Lua')}
      return {loadstring(string.dump(function() end))}
      return {load(function() return nil end)}
      for k in pairs(nil) do end
      local t = setmetatable({}, {__newindex = function(t, k, v) rawset(t, k, v .. '!') end}) t.a = 'x' return t.a
      return string.rep('x', 10, ',')
      return string.rep()
      return string.format('%d', 'x')
      return string.format('%y', 1)
      return string.format('%10.123f', 1)
      return ('x'):rep(1e6):len()
      return string.char(256)
      return unpack({}, 1, 8000)
      return {unpack({1, 2, 3}, 2)}
      return string.find('a', '[a')
      return string.find('a', '%')
      return string.gsub('abc', '%w', '%2')
      return string.gsub('abc', '%w', {a = '1', b = true})
      return math.random(0)
      return math.random(2, 1)
      return math.random(1, 2, 3)
      return math.randomseed()
      return tonumber('10', 99)
      redis.call()
      return redis.pcall()
      redis.call({})
      return redis.pcall('get', true)
      redis.log()
      redis.log(1)
      redis.log('a', 'b')
      redis.log(9, 'b')
      redis.log(-1, 'b')
      return redis.log(0, 'a', 'b')
      redis.sha1hex()
      return redis.sha1hex('')
      return redis.sha1hex('a\0b')
      return redis.sha1hex(5)
      return redis.sha1hex({})
      redis.sha1hex(1, 2)
      return redis.error_reply('MY error')
      return redis.error_reply('-MY error')
      return redis.error_reply('error')
      return redis.error_reply('-error')
      return redis.error_reply('')
      return redis.error_reply('-')
      return redis.error_reply('a b\r\n')
      return redis.error_reply(1)
      return redis.error_reply()
      return redis.error_reply('a', 'b')
      return redis.status_reply('fine')
      return redis.status_reply(1)
      redis.setresp()
      redis.setresp(1)
      redis.setresp('x')
      redis.setresp('3')
      return redis.set_repl(redis.REPL_ALL)
      redis.set_repl()
      redis.set_repl(9)
      return redis.replicate_commands()
      return redis.breakpoint()
      return redis.debug('x')
      return redis.acl_check_cmd('get', 'x')
      redis.acl_check_cmd()
      return {redis.REPL_ALL, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_NONE}
      return {redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING}
    `),
  );
});

test('an error stays on one line, though Redis 8 breaks it', () => {
  assert.equal(ours({ source: "error({err = 'a\\nb'})" }), '-a b script: SHA, on @user_script:1.\r\n');
});

test('unpack refuses wide ranges, and cjson may keep empty arrays', { skip }, async () => {
  await compare(
    scripts(`
      return {unpack({1}, -40, 2^31 - 41)}
      return {unpack({1}, -2^31, 2^31 - 1)}
      return {unpack({1}, -2^31)}
      return {unpack({1}, 0, 2^31)}
      return {unpack({1}, 1, 2^32 + 1)}
      return select('#', unpack({1}, 2^31 - 2, 2^31 - 1))
      return {unpack({1, 2, 3}, '2')}
      return {unpack({1, 2, 3}, nil, 2)}
      return {unpack({1}, 'x')}
      return {unpack(1, 2)}
      return cjson.decode_array_with_array_mt()
      return cjson.decode_array_with_array_mt('x')
      return cjson.encode{setmetatable({a = 1}, {__is_cjson_array = 1}), setmetatable({}, {__is_cjson_array = false})}
      local j = cjson.new() j.decode_array_with_array_mt(true) return j.encode(j.decode('{"a":[[],{},[1,null,[]]]}'))
      local j = cjson.new() j.decode_array_with_array_mt(true) return j.encode(getmetatable(j.decode('[]')))
      local j = cjson.new() j.decode_array_with_array_mt(true) getmetatable(j.decode('[]')).x = 1
      return cjson.encode(cjson.decode('[]'))
    `),
  );
});

test("the library has the same functions as Redis's", { skip }, async () => {
  // `server` is Valkey's: newer.test.ts has it
  const names = (table: string) =>
    `local t = {} for k, v in pairs(${table}) do if k ~= '__redis__err__handler' and k ~= 'server' then t[#t + 1] = k .. ':' .. type(v) end end table.sort(t) return t`;
  await compare(
    ['_G', 'redis', 'string', 'math', 'table', 'coroutine', 'cjson', 'cmsgpack', 'struct', 'bit'].map((table) => ({
      source: names(table),
    })),
  );
});

scaledTest('numbers are written as in C', { skip }, async () => {
  const random = new Prng(varied(1));
  const number = () => {
    const kind = random.int(8);
    if (kind === 0) return String(random.int(1000) - 500);
    if (kind === 1) return String((random.int(2 ** 31) * 2 ** random.int(34)) / 2 ** random.int(3));
    if (kind === 2) return String(random.int(2 ** 31) / 2 ** random.int(40));
    if (kind === 3) return `-${random.int(1e9)}.${random.int(1e9)}`;
    if (kind === 4) return `${random.int(1e9)}e${random.int(600) - 300}`;
    if (kind === 5) return `(2^${random.int(64)} - ${random.int(2)})`;
    if (kind === 6)
      return random.pick(['1/0', '-1/0', '0', '-0', '2^63', '-2^63', '1e15', '1e14', '123456789012345.5']);
    return `0x${random.int(2 ** 31).toString(16)}`;
  };
  const flags = () =>
    random.pick(['', '', '-', '+', ' ', '0', '#', '-+', '010', '10', '-10', '.3', '12.3', '+.0', '.15']);
  const cases: Case[] = [];
  for (let i = 0; i < scaled(600, 3000); i++) {
    const x = number();
    const format = `%${flags()}${random.pick([...'diuxXogeEfG'])}`;
    const value = random.chance(0.3) ? `'${x.replace(/[()]|\^.*/g, '') || 1}'` : x;
    cases.push({
      source: `return {string.format('a${format}b%s', ${value}, 'x'), tostring(${x}), cjson.encode({(${x}) % 1e300})}`,
    });
    cases.push({
      source: `return {tostring(tonumber('${x}')), tostring(tonumber('${random.int(1e9).toString(16)}${random.int(1e9).toString(16)}', ${10 + random.int(27)}))}`,
    });
  }
  await compare(cases);
});

scaledTest('bit and struct', { skip }, async () => {
  const random = new Prng(varied(2));
  const cases: Case[] = [];
  const x = () =>
    random.pick([
      '1',
      '-1',
      '0xffffffff',
      '2^31',
      '2^32',
      '2^40+5',
      '1.5',
      '-2.5',
      '1e20',
      "'7'",
      'nil',
      '31',
      '33',
      '{}',
    ]);
  for (let i = 0; i < scaled(300, 1500); i++) {
    const name = random.pick([
      'tobit',
      'bnot',
      'band',
      'bor',
      'bxor',
      'lshift',
      'rshift',
      'arshift',
      'rol',
      'ror',
      'bswap',
      'tohex',
    ]);
    const args = Array.from({ length: random.int(4) }, x).join(', ');
    cases.push({ source: `return {pcall(bit.${name}, ${args || 1})}` });
  }
  const formats = [
    ...'bBhHlLTiIfdsx>< !',
    'i1',
    'I3',
    'i8',
    'I16',
    'i33',
    'c0',
    'c1',
    'c5',
    '!2',
    '!8',
    '!3',
    'i99999999999',
    'z',
  ];
  const values = [
    '1',
    '-1',
    '255',
    '-129',
    '65536.7',
    '2^40',
    '-2^40',
    '2^63',
    '1e300',
    "'abc'",
    "'a\\0bcdef'",
    '0.1',
    "'5'",
    'nil',
  ];
  for (let i = 0; i < scaled(200, 4000); i++) {
    const format = Array.from({ length: 1 + random.int(5) }, () => random.pick(formats)).join('');
    const args = Array.from({ length: random.int(6) }, () => random.pick(values));
    cases.push({ source: `return {pcall(struct.pack, ${[`'${format}'`, ...args].join(', ')})}` });
    cases.push({ source: `return {pcall(struct.size, '${format}')}` });
    const data = Array.from({ length: random.int(40) }, () =>
      String.fromCharCode(random.chance(0.3) ? 0 : random.int(256)),
    ).join('');
    const show = `local t = {pcall(struct.unpack, '${format}', ARGV[1]${random.chance(0.3) ? `, ${random.int(6) - 1}` : ''})}
      for i = 1, #t do t[i] = tostring(t[i]) end return t`;
    cases.push({ source: show, args: [data] });
  }
  await compare(cases);
});

/** A random value as Lua source text. */
function value(random: Prng, depth: number): string {
  const kind = random.int(depth > 3 ? 7 : 11);
  if (kind === 0) return random.pick(['true', 'false', 'nil', 'cjson.null']);
  if (kind === 1) return String(random.int(300) - 150);
  if (kind === 2) return String((random.int(2 ** 31) - 2 ** 30) * 2 ** random.int(33));
  if (kind === 3) return String((random.int(2 ** 31) - 2 ** 30) / 2 ** random.int(40));
  if (kind === 4)
    return random.pick(['1e300', '2^63', '-2^63', '2^53', '0.1', '-0', '1e14', '1e15', '-32', '-33', '65536']);
  if (kind <= 6) return text(random);
  const length = random.int(random.chance(0.1) ? 40 : 6);
  if (kind <= 8) return `{${Array.from({ length }, () => value(random, depth + 1)).join(', ')}}`;
  const key = () =>
    random.chance(0.7) ? text(random) : random.pick(['1', '2', '3', '7', '30', '-1', '1.5', '0', '2^40']);
  return `{${Array.from({ length }, () => `[${key()}] = ${value(random, depth + 1)}`).join(', ')}}`;
}

function text(random: Prng): string {
  const length = random.chance(0.05) ? random.int(400) : random.int(9);
  const byte = () => (random.chance(0.2) ? random.int(256) : 97 + random.int(26));
  return `'${Array.from({ length }, () => `\\${String(byte()).padStart(3, '0')}`).join('')}'`;
}

scaledTest('cjson and cmsgpack: encoding', { skip }, async () => {
  const random = new Prng(varied(3));
  const cases: Case[] = [];
  for (let i = 0; i < scaled(200, 4000); i++) {
    const v = value(random, 0);
    cases.push({ source: `return {pcall(cjson.encode, ${v})}` });
    cases.push({ source: `return {pcall(cmsgpack.pack, ${v})}` });
    cases.push({ source: `return {pcall(cjson.encode, cmsgpack.unpack(cmsgpack.pack(${v})))}` });
    cases.push({ source: `local ok, s = pcall(cjson.encode, ${v}) return ok and cmsgpack.pack(cjson.decode(s))` });
  }
  await compare(cases);
});

scaledTest('cjson and cmsgpack: decoding whole and damaged input', { skip }, async () => {
  const random = new Prng(varied(4));
  const json = (depth: number): string => {
    const blank = random.pick(['', '', '', ' ', '\n\t', '\r']);
    const kind = random.int(depth > 3 ? 6 : 9);
    const items = (item: () => string) => Array.from({ length: random.int(5) }, item).join(',');
    if (kind === 0)
      return blank + random.pick(['true', 'false', 'null', 'nul', 'True', 'nan', 'inf', '-Infinity', 'NaN']);
    if (kind <= 2)
      return (
        blank +
        random.pick([
          '0',
          '-0',
          '12',
          '1.5',
          '1e3',
          '-1.5E-7',
          '0x1F',
          '0x1.8p3',
          '012',
          '1.',
          '.5',
          '+5',
          '-',
          '--1',
          '1e',
          '1e999',
          '123456789012345678901234567890',
        ])
      );
    if (kind <= 5)
      return `${blank}"${items(() => random.pick(['a', 'é', '\\n', '\\u00e9', '\\ud83d\\ude00', '\\ud83d', '\\udc00', '\\u12', '\\x', '\\/', '\\"', '\x01', '\x7f', '\xff', 'long text with many letters'])).replaceAll(',', '')}"`;
    if (kind <= 7) return `${blank}[${items(() => json(depth + 1))}${blank}]`;
    return `${blank}{${items(() => `"${random.pick(['a', 'b', 'key', '1', 'a\\u0062'])}"${blank}:${json(depth + 1)}`)}}`;
  };
  const damage = (s: string): string => {
    if (random.chance(0.6) || s === '') return s;
    const at = random.int(s.length);
    if (random.chance(0.5)) return s.slice(0, at);
    return (
      s.slice(0, at) +
      String.fromCharCode(random.pick([0, 32, 34, 44, 58, 91, 93, 123, 125, random.int(256)])) +
      s.slice(at + 1)
    );
  };
  const cases: Case[] = [];
  for (let i = 0; i < scaled(300, 6000); i++) {
    const blanks = random.chance(0.1) ? ' x' : '';
    cases.push({
      source: 'local ok, v = pcall(cjson.decode, ARGV[1]) if ok then return {cmsgpack.pack(v)} end return v',
      args: [damage(json(0)) + blanks],
    });
    const bytes = Array.from({ length: random.int(12) }, () =>
      String.fromCharCode(
        random.chance(0.5) ? random.int(256) : random.pick([0x81, 0x92, 0xa1, 0xc0, 0xc3, 0xcc, 0xd9, 0xdc, 0]),
      ),
    ).join('');
    const call = random.pick([
      'unpack, ARGV[1]',
      'unpack_one, ARGV[1], 1',
      'unpack_limit, ARGV[1], 2',
      'unpack_limit, ARGV[1], 1, 3',
      'unpack_one, ARGV[1], -1',
    ]);
    cases.push({
      source: `local t = {pcall(cmsgpack.${call})} if not t[1] then return t[2] end
        for i = 1, 30 do if type(t[i]) == 'number' then t[i] = tostring(t[i]) end end return {#t, t}`,
      args: [bytes],
    });
  }
  await compare(cases);
});

test('settings and limits of cjson and cmsgpack', { skip }, async () => {
  await compare(
    scripts(String.raw`
      return cjson.encode()
      return cjson.encode(1, 2)
      return cjson.decode()
      return cjson.decode({})
      return cjson.decode(5)
      return cjson.decode('')
      return cjson.encode(function() end)
      return cjson.encode({[true] = 1})
      return cjson.encode({[{}] = 1})
      return cjson.encode({[1] = 1, [100] = 2})
      return cjson.encode({[1] = 1, [11] = 2})
      return cjson.encode({[1] = 1, [10] = 2})
      return cjson.encode(1/0)
      return cjson.encode({0/0})
      local t = {} for i = 1, 999 do t = {t} end return cjson.encode(t)
      local t = {} for i = 1, 1000 do t = {t} end return cjson.encode(t)
      local t = {} t[1] = t return cjson.encode(t)
      return #cjson.encode(cjson.decode(string.rep('[', 1000) .. string.rep(']', 1000)))
      return cjson.decode(string.rep('[', 1001) .. string.rep(']', 1001))
      return cjson.decode(string.rep('{"a":', 1001) .. '1' .. string.rep('}', 1001))
      local c = cjson.new() c.encode_sparse_array(true) return {c.encode({[1000] = 1}), select(2, pcall(cjson.encode, {[1000] = 1}))}
      local c = cjson.new() return {c.encode_sparse_array(true, 3, 4)}
      local c = cjson.new() return {c.encode_sparse_array(), c.encode_max_depth(), c.decode_max_depth(), c.encode_number_precision()}
      local c = cjson.new() return {c.encode_keep_buffer(), c.encode_invalid_numbers(), c.decode_invalid_numbers()}
      local c = cjson.new() return {c.encode_invalid_numbers('null'), c.encode({1/0, 0/0})}
      local c = cjson.new() return {c.encode_invalid_numbers(true), c.encode({1/0, -1/0})}
      local c = cjson.new() return {c.decode_invalid_numbers(false), pcall(c.decode, '0x10')}
      local c = cjson.new() c.decode_invalid_numbers('off') return c.decode('[+1]')
      local c = cjson.new() c.encode_number_precision(3) return c.encode({1/3, 12345})
      local c = cjson.new() c.encode_number_precision(99)
      local c = cjson.new() c.encode_max_depth(2) return {c.encode({{}}), pcall(c.encode, {{{}}})}
      local c = cjson.new() c.encode_max_depth(0)
      local c = cjson.new() c.encode_max_depth(1, 2)
      local c = cjson.new() c.encode_keep_buffer('x')
      local c = cjson.new() c.encode_keep_buffer(5)
      return tostring(cjson.null)
      return cjson.decode('null') == cjson.null
      return cmsgpack.pack()
      return cmsgpack.unpack()
      return cmsgpack.unpack({})
      return cmsgpack.pack(1, 'a', nil, {}, function() end)
      return {cmsgpack.unpack(cmsgpack.pack(1, 'a', true, {}))}
      local t = {} t[1] = t return cmsgpack.pack(t)
      local t = {} t.a = t return cmsgpack.pack(t)
      return cmsgpack.unpack_limit('\1')
      return {cmsgpack.unpack_limit('\1\2\3', 0, 1)}
      return cmsgpack.unpack_one('\1\2\3', 9)
      return cmsgpack.pack(string.rep('x', 70000))
      local t = {} for i = 1, 70000 do t[i] = 1 end return #cmsgpack.pack(t)
      local t, n = cmsgpack.unpack(string.rep('\145', 1000) .. '\1'), 0 while type(t) == 'table' do t = t[1] n = n + 1 end return n
      return cmsgpack.unpack(string.rep('\145', 9000) .. '\1')
    `),
  );
});
