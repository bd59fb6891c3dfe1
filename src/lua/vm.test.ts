// @isolation shared
/** Tests the limits for hostile scripts, and pauses and exceptions of the host in the middle of a script. */
import assert from 'node:assert/strict';
import { LUA_CALL_MS, LUA_KEPT_BYTES } from '../base/limits.ts';
import { type ScriptArguments, ScriptError, type ScriptHost } from '../ports/script-vm.ts';
import { Argv } from '../resp/argv.ts';
import { cases, longTest, scaledTest, test } from '../sim/effort.ts';
import { Machine } from './machine.ts';
import { Random } from './sandbox.ts';
import { LuaVM } from './vm.ts';

/** The clock advances by this many ms at each reading. */
let pace = 0;
let time = 1;
const vm = new LuaVM({ now: () => 0, monotonic: () => (time += pace) });

const OK = Buffer.from('+OK\r\n');
const words = (args: ScriptArguments) =>
  Array.from({ length: args.argc }, (_, i) => args.buf.latin1Slice(args.offsets[2 * i], args.offsets[2 * i + 1]));

const quiet: ScriptHost = {
  call: () => ({ buf: OK, start: 0, end: OK.length }),
  mayCall: () => true,
  log: () => {},
  interrupt: () => false,
};

const TIME_OVER = new Error('time is over');
/** Returns a host that ends a script after this many safe points. */
const stoppingAfter = (points: number): ScriptHost => ({
  ...quiet,
  interrupt: () => {
    if (--points < 0) throw TIME_OVER;
    return false;
  },
});

function start(source: string, host = quiet, args: string[] = [], keys = 0, seed = 0): string | null {
  const script = vm.compile(Buffer.from(source, 'latin1'));
  const argv = Argv.from(args);
  const reply = vm.run(
    script,
    { name: 'test', args: argv, firstKey: 0, firstArg: keys, seed, resp3: false, shortestDoubles: true },
    host,
  );
  vm.drop(script);
  return reply === null ? null : Buffer.from(reply.buf.subarray(reply.start, reply.end)).latin1Slice();
}

/** Checks that the machine works and holds nothing of other scripts. */
function assertClean(): void {
  assert.equal(
    start('local n = 0 for k in pairs(_G) do n = n + 1 end return n .. type(string.len) .. #KEYS'),
    '$11\r\n36function0\r\n',
  );
}

test('keys and arguments are bytes', () => {
  const bytes = Array.from({ length: 256 }, (_, i) => String.fromCharCode(i)).join('');
  assert.equal(
    start('return KEYS[1] .. ARGV[1] .. #KEYS .. #ARGV', quiet, [bytes, '\0', 'b'], 1),
    `$259\r\n${bytes}\x0012\r\n`,
  );
  let seen: string[] = [];
  const host = {
    ...quiet,
    call: (args: ScriptArguments) => {
      seen = words(args);
      return quiet.call(args, false);
    },
  };
  start('return redis.call(ARGV[1], 1, 2^53, 0.1, -0.5, 1e300, ARGV[1])', host, [bytes]);
  assert.deepEqual(seen, [bytes, '1', '9007199254740992', '0.1', '-0.5', '1e+300', bytes]);
  const many = Array.from({ length: 3000 }, (_, i) => String(i));
  start('return redis.call(unpack(ARGV))', host, many);
  assert.deepEqual(seen, many);
});

scaledTest('an endless loop is ended wherever it is, and a script cannot catch that', () => {
  for (const source of cases(
    [
      'while true do end',
      'repeat until false',
      'local function f() return f() end f()',
      'pcall(function() while true do end end)',
      'while true do pcall(function() while true do end end) end',
      'while true do pcall(error) end',
      'coroutine.wrap(function() while true do end end)()',
      'while true do coroutine.wrap(function() end)() end',
      'while true do pcall(coroutine.wrap(function() while true do end end)) end',
      'return setmetatable({}, {__index = function() while true do end end}).x',
      "string.gsub('a', 'a', function() while true do end end)",
      'table.sort({1, 2, 3}, function() while true do end end)',
      "xpcall(function() error('x') end, function() while true do end end)",
      'load(function() while true do end end)',
      "while true do redis.call('ping') end",
      "while true do pcall(redis.call, 'ping') end",
    ],
    [
      "local s = string.rep('a', 3e7) while true do local t = s .. 'b' end",
      "local a, b = string.rep('a', 2e7) .. 'b', string.rep('a', 2e7) .. 'c' while a < b do end",
      "local s = string.rep('a', 1e7) while true do redis.sha1hex(s) end",
    ],
  )) {
    assert.throws(
      () => start(source, stoppingAfter(3)),
      (error) => error === TIME_OVER,
      source,
    );
    assertClean();
  }
});

test('a single call that never ends is cut off', () => {
  pace = 1000;
  for (const source of [
    "return string.find(string.rep('a', 100), string.rep('a-', 12) .. 'b')",
    "return string.gsub(string.rep('a', 3e4), '.-.-.-b', '')",
    "for x in string.gmatch(string.rep('a', 3e4), '.-.-.-b') do end",
    "return string.find(string.rep('a', 3e6), string.rep('a', 15e5) .. 'b', 1, true)",
    "local s, t = string.rep('a', 1e7), {} for i = 1, 1e4 do t[i] = s end table.sort(t)",
    'local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)',
    'local t = {} for i = 1, 15 do t = {t, t, t, t, t, t, t, t, t} end return cmsgpack.pack(t)',
    'local t = {} for i = 1, 60 do t = {t, t} end return t',
  ]) {
    const before = time;
    assert.match(
      start(source) ?? '',
      /^-ERR (Script stopped: a single function call took too long|user_script:1: not enough memory)/,
      source,
    );
    assert.ok(time - before >= LUA_CALL_MS);
    assertClean();
  }
  pace = 0;
});

scaledTest('memory is limited, and freed afterwards', () => {
  for (const source of cases(
    ["return string.rep('x', 2^30)"],
    [
      "local s = 'x' while true do s = s .. s end",
      "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 2e7) .. i end",
      "local s = string.rep('x', 2^27) return s .. s",
    ],
  ))
    assert.match(start(source) ?? '', /not enough memory/, source);
  for (const caught of cases([], ["local s = 'x' return pcall(function() while true do s = s .. s end end)"]))
    assert.match(start(caught) ?? '', /\$-1/);
  assertClean();
  const { place } = vm as unknown as { place: { m: Machine } };
  assert.ok(place.m.size <= LUA_KEPT_BYTES);
});

test('recursion is limited', () => {
  for (const [source, expected] of [
    ['local function f() return 1 + f() end f()', /stack overflow/],
    ['local function f() return pcall(f) end return select("#", f())', /:\d+/],
    ["local function f(s) return (s:gsub('.', f)) end f('a')", /C stack overflow/],
    ['local function f() return coroutine.wrap(f)() end f()', /C stack overflow/],
    ['local t = setmetatable({}, {}) getmetatable(t).__index = t return t.x', /loop in gettable/],
    ['local t = {} t[1] = t return t', /reached lua stack limit/],
    ["return string.find(string.rep('a', 2e5), string.rep('a?', 2e5))", /stack overflow|^\*/],
    ["return {loadstring(string.rep('(', 1e5))}", /^\*0/],
  ] as const) {
    assert.match(start(source) ?? '', expected, source);
    assertClean();
  }
  assert.throws(() => vm.compile(Buffer.from(`return ${'{'.repeat(1e5)}`)), ScriptError);
  assertClean();
});

test('a script cannot change anything for others', () => {
  for (const source of [
    'x = 1',
    'string.len = nil',
    'redis.call = nil',
    "table.insert(string, 'x')",
    'table.remove(table)',
    'table.sort(KEYS, nil) setmetatable(_G, {})',
    "getmetatable('').__index = nil",
    "rawset(getmetatable(''), '__index', nil)",
    'rawset(_G, "x", 1)',
    'getmetatable(_G).__index = nil',
    'cjson.encode = nil',
    'cjson.encode_max_depth(1)',
    "cjson.encode_sparse_array(true) cjson.decode_invalid_numbers('off')",
    "collectgarbage('stop')",
    'math.randomseed(7)',
    'redis.setresp(3)',
    'KEYS[1], ARGV[1] = 1, 2',
    'coroutine.wrap(coroutine.yield)()',
    'setmetatable({}, {__gc = function() error() end}) collectgarbage()',
    "local f = loadstring('y = 1') f()",
    "loadstring(string.dump(loadstring('return 1')))()",
  ]) {
    start(source);
    assertClean();
  }
  assert.equal(start('return cjson.encode({{{}}})'), '$8\r\n[[{}]]\r\n'.replace('$8', '$6'));
  assert.equal(start('return false'), '$-1\r\n');
  for (const name of [
    'io',
    'debug',
    'package',
    'require',
    'module',
    'dofile',
    'loadfile',
    'getfenv',
    'setfenv',
    'newproxy',
    'print',
  ])
    assert.match(start(`return ${name}`) ?? '', /nonexistent global variable/);
});

test('random numbers depend only on the seed', () => {
  const three = 'return {math.random(1000), math.random(1000), tostring(math.random())}';
  assert.equal(start(three, quiet, [], 0, 5), start(three, quiet, [], 0, 5));
  assert.notEqual(start(three, quiet, [], 0, 5), start(three, quiet, [], 0, 6));
  // Every C library gives these numbers for `lrand48` after `srand48(1)`.
  const random = new Random();
  random.seed(1);
  assert.deepEqual([random.next(), random.next(), random.next()], [89400484, 976015093, 1792756325]);
});

longTest('exceptions of the host pass through scripts ten thousand times and leave nothing behind', () => {
  const MISS = { miss: true };
  let n = 0;
  const host: ScriptHost = {
    ...quiet,
    call: (args) => {
      if (words(args)[0] === 'get' && ++n % 3 !== 0) throw MISS;
      return quiet.call(args, false);
    },
  };
  const scripts = [
    "return redis.call('get')",
    "return {pcall(pcall, pcall, redis.call, 'get')}",
    "return {xpcall(function() return redis.pcall('get') end, function() return 'caught' end)}",
    "return (string.gsub('abc', '.', function() redis.call('get') return 'x' end))",
    "return coroutine.wrap(function() return {pcall(function() return redis.call('get') end)} end)()",
    'local t = setmetatable({}, {__index = function(t, k) return redis.call(k) end}) return t.get',
    "local t = {3, 2, 1} table.sort(t, function(a, b) redis.call('get') return a < b end) return t",
  ].map((source) => vm.compile(Buffer.from(source)));
  const run = { name: 'test', args: Argv.from([]), firstKey: 0, firstArg: 0, seed: 0, resp3: false };
  const once = () => {
    for (const script of scripts)
      try {
        const reply = vm.run(script, run, host);
        assert.ok(reply !== null && reply.buf[reply.start] !== 45);
      } catch (error) {
        assert.equal(error, MISS);
      }
  };
  const { m } = (vm as unknown as { place: { m: Machine } }).place;
  for (let i = 0; i < 300; i++) once();
  m.ex.lua_gc(m.L, 2, 0);
  // These two options of `lua_gc` give the memory of Lua's values: its kilobytes, and the remaining bytes.
  const usedBytes = () => 1024 * m.ex.lua_gc(m.L, 3, 0) + m.ex.lua_gc(m.L, 4, 0);
  const [used, size] = [usedBytes(), m.size];
  for (let i = 0; i < 1500; i++) once();
  m.ex.lua_gc(m.L, 2, 0);
  assert.ok(usedBytes() < used + 20_000, `${used} bytes have become ${usedBytes()}`);
  assert.equal(m.size, size);
  assertClean();
});

test('a long script can be paused, but not within a call', () => {
  let asked = 0;
  let refused = 0;
  const host: ScriptHost = {
    ...quiet,
    interrupt: (mayPause) => {
      asked++;
      if (!mayPause) refused++;
      return true;
    },
  };
  const count = 'local x = 0 for i = 1, 1e6 do x = x + 1 end';
  let reply = start(`${count} pcall(function() ${count} end) return {x, KEYS[1], pcall(error, 'e')}`, host, ['k'], 1);
  let pauses = 0;
  while (reply === null) {
    pauses++;
    const bytes = vm.resume();
    reply = bytes === null ? null : Buffer.from(bytes.buf.subarray(0, bytes.end)).latin1Slice();
  }
  assert.equal(reply, '*4\r\n:1000000\r\n$1\r\nk\r\n$-1\r\n$1\r\ne\r\n');
  assert.ok(refused > 5 && pauses > 5 && pauses === asked - refused, `${asked} ${refused} ${pauses}`);
  assert.equal(start(count, host), null);
  vm.abandon();
  assertClean();
});

test('a coroutine can be made at the moment when the memory grows', () => {
  const m = new Machine(() => 0);
  const { size } = m;
  for (let n = 10_000; m.size === size; n++) assert.ok(m.newThread(n) > 0);
});
