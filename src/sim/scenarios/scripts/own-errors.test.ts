// @isolation simulated
/**
 * No error of Gramme's own cuts a script or transaction in half. Every entry of ERRORS.md is either caused here after a
 * first write, or has a reason why it can't occur at that point.
 */
import assert from 'node:assert/strict';
import { ERROR_TOPICS } from '../../../../scripts/docs/errors-page.ts';
import { isOwnError } from '../../../base/error-codes.ts';
import { KEYS_MOVING, OLD_MAP, PARTS_CHANGED, PARTS_UNSETTLED, TOO_MANY_EDITS } from '../../../base/errors.ts';
import { MAX_SCRIPT_WAITS } from '../../../base/limits.ts';
import type { GrammeServer } from '../../../server/server.ts';
import type { ClusterOptions } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import { SiteScene } from '../../site-scene.ts';
import { ErrorReply } from '../../world/resp-reader.ts';

type Place = 'one node' | 'three nodes' | 'a group';
const EVERYWHERE: Place[] = ['one node', 'three nodes', 'a group'];
const KB = 1024;

interface Case {
  /** The title of the entry in ERRORS.md. */
  entry: string;
  error: RegExp;
  /** The command that fails, or Lua code that does. All keys begin with `k:`. */
  fails: string | { lua: string };
  places?: Place[];
  /** The commands that prepare the failure. */
  before?: string[];
  /** Lowers a limit or breaks something at each node, after those commands. */
  arrange?: (server: GrammeServer) => void;
  settings?: string[][];
  options?: Partial<ClusterOptions>;
  /** True if scripts may not call the command. */
  isNoScript?: boolean;
  isLong?: boolean;
}

const lowered = (limits: Partial<GrammeServer['memory']>) => (server: GrammeServer) => {
  server.memory = { ...server.memory, ...limits };
};
const noRoom = ({ keys }: GrammeServer) => {
  keys.wholeKeyBytes = 20 * KB;
};
const LONG = 'x'.repeat(20 * KB);
/** Makes the listing of keys fail, as it does for a moment while nodes or groups change. */
const listingFails = (entry: string, error: { message: string }): Case => ({
  entry,
  error: new RegExp(error.message.split(' ').slice(1, 9).join(' ')),
  fails: 'KEYS *',
  places: ['three nodes'],
  arrange: ({ allKeys }) => {
    allKeys.step = () => Promise.reject(error);
  },
});

const CASES: Case[] = [
  { entry: 'The channel is reserved', error: /only the server publishes/, fails: 'SPUBLISH __gramme__:writes 1' },
  ...[
    [`XADD k:x * f ${LONG}`, 'XGROUP CREATE k:x g $', 'XADD k:x * f v'],
    [`HSET k:x f ${LONG}`, 'HEXPIRE k:x 1000 FIELDS 1 f', 'HSET k:x g v'],
    [`JSON.SET k:x $ {"a":"${LONG}"}`, 'JSON.SET k:x $.b 1'],
  ].map((commands) => ({
    entry: 'The key is too large for memory',
    error: /OOM the key must fit/,
    before: commands.slice(0, -1),
    fails: commands.at(-1)!,
    arrange: noRoom,
  })),
  {
    entry: 'The command needs too much of a key',
    error: /OOM the command needs/,
    before: [`RPUSH k:x ${LONG} ${LONG}`],
    fails: 'COPY k:x k:y',
    arrange: ({ keys }) => {
      keys.spareBytes = 80 * KB;
    },
  },
  {
    entry: 'The command is too large',
    error: /the value would be larger/,
    fails: 'SETRANGE k:x 200000 v',
    arrange: lowered({ command: 100 * KB }),
  },
  {
    entry: 'The command is too large',
    error: /BY and GET need more/,
    before: ['RPUSH k:x 1 2', `MSET k:1 ${LONG} k:2 ${LONG}`],
    fails: 'SORT k:x GET k:*',
    arrange: lowered({ objects: 10 * KB }),
  },
  {
    entry: 'The command is too large',
    error: /names the same keys too often/,
    before: [`SET k:x ${LONG.repeat(50)}`],
    fails: `BITOP OR k:y${' k:x'.repeat(40)}`,
  },
  ...['MSET', 'MSETNX', 'MSETEX 50'].map((name) => ({
    entry: 'The command is too large',
    error: /the keys of this command hold more/,
    fails: name + ' k:x v'.repeat(50),
    arrange: lowered({ objects: 10 * KB }),
  })),
  // These limits concern the arguments of one command, and have no entry of their own.
  {
    entry: 'The command is too large',
    error: /out of range/,
    before: ['SADD k:x 1'],
    fails: 'SRANDMEMBER k:x -2000000',
  },
  { entry: 'The command is too large', error: /a Bloom filter has at most/, fails: 'BF.RESERVE k:x 1e-99 1000000000' },
  {
    entry: 'The command is too large',
    error: /a path has at most/,
    before: ['JSON.SET k:x $ {}'],
    fails: `JSON.GET k:x $.${LONG.repeat(4)}`,
  },
  {
    entry: 'The command is too large',
    error: /memory for LCS/,
    before: [`SET k:x ${LONG}`],
    fails: 'LCS k:x k:x',
    arrange: lowered({ objects: 10 * KB }),
  },
  {
    entry: 'The reply is too large',
    error: /the reply is longer/,
    before: [`RPUSH k:x${` ${LONG}`.repeat(20)}`],
    fails: 'LRANGE k:x 0 -1',
    arrange: ({ dispatch }) => {
      dispatch.output.w.limit = 100 * KB;
    },
  },
  {
    entry: 'The reply is too large',
    error: /the reply is longer/,
    fails: { lua: "local t = {} for i = 1, 400 do t[i] = string.rep('x', 1000) end return t" },
    arrange: ({ scripts, memory }) => scripts.vm.limit(memory.script, 100 * KB),
  },
  {
    entry: 'A script or transaction does too much',
    error: /the script or transaction writes more/,
    fails: { lua: "for i = 1, 20 do redis.pcall('SET', 'k:x', string.rep('x', 10000)) end" },
    arrange: lowered({ command: 100 * KB }),
  },
  ...["'SET', 'k:x', 1", "'PUBLISH', 'c', ''"].map((call) => ({
    entry: 'A script or transaction does too much',
    error: /the script or transaction writes more/,
    fails: { lua: `for i = 1, 500 do redis.pcall(${call}) end` },
    arrange: lowered({ objects: 100 * KB }),
  })),
  {
    entry: 'A cluster cannot run the command',
    error: /not allowed/,
    fails: { lua: "redis.pcall('FT.SEARCH', 'i', '*')" },
  },
  { entry: 'A cluster cannot run the command', error: /Unknown Redis/, fails: { lua: "redis.pcall('TS.GET', 'k:x')" } },
  {
    entry: 'A script or transaction does too much',
    error: /took too long/,
    fails: { lua: 'while os.clock() do for i = 1, 1e5 do end end' },
    options: { scriptsTakeTime: true },
    settings: [['busy-reply-threshold', '1']],
    places: ['one node'],
  },
  {
    entry: 'A script or transaction does too much',
    error: /not enough memory/,
    fails: { lua: "pcall(string.rep, 'x', 2 ^ 30)" },
  },
  {
    entry: 'A script or transaction lists keys too often',
    error: /has waited too often/,
    fails: { lua: `for i = 0, ${MAX_SCRIPT_WAITS} do redis.pcall('KEYS', i .. '*') end` },
    places: ['three nodes'],
    isLong: true,
  },
  { entry: 'The context is not valid', error: /BADCONTEXT /, fails: 'DSET k:x v CONTEXT nonsense' },
  {
    entry: 'The key has too many siblings',
    error: /TOOMANYSIBLINGS /,
    before: ['CONFIG SET max-siblings 2', 'DSET k:x 1', 'DSET k:x 2'],
    fails: 'DSET k:x 3',
    places: ['one node', 'three nodes'],
  },
  {
    entry: 'The quorum is larger than the cluster',
    error: /asks for more replicas/,
    fails: 'DSET k:x 1 W 9',
    places: ['three nodes'],
  },
  { entry: 'A cluster cannot run the command', error: /SWAPDB works/, fails: 'SWAPDB 0 0', places: ['three nodes'] },
  { entry: 'A cluster cannot run the command', error: /can not flush/, fails: 'FLUSHALL', places: ['a group'] },
  { entry: "The command crosses a key group's border", error: /CROSSSLOT /, fails: 'GET other', places: ['a group'] },
  listingFails('A scan met a change of nodes', PARTS_UNSETTLED),
  listingFails('A scan met a change of nodes', PARTS_CHANGED),
  listingFails('A scan met a change of nodes', OLD_MAP),
  listingFails('Keys are moving into or out of a group', KEYS_MOVING),
  {
    entry: 'There is no disk',
    error: /in memory only/,
    fails: 'BGSAVE',
    settings: [['engine', 'memory']],
    places: ['one node'],
    isNoScript: true,
  },
  {
    entry: 'Data is damaged',
    error: /IOERR /,
    fails: 'DBSIZE',
    arrange: ({ store }) => {
      store.damage.fileDamage = 'the data file is damaged';
    },
    places: ['one node'],
  },
  {
    entry: 'Connections or tables take too much',
    error: /OOM the libraries/,
    fails: "FUNCTION LOAD #!lua\tname=l\nredis.register_function('f',function()end)",
    arrange: ({ functions }) => {
      functions.budget.limitBytes = () => 1;
    },
    isNoScript: true,
  },
  {
    entry: 'Connections or tables take too much',
    error: /OOM the loaded scripts/,
    fails: 'SCRIPT LOAD return(1)',
    arrange: ({ scripts }) => {
      scripts.cache.budget.limitBytes = () => 1;
    },
    isNoScript: true,
  },
];

const IN_DOUBT = 'The outcome is unknown, or the command has run as a whole.';
const BEFOREHAND = 'The script or transaction is refused before a run, and any earlier run has been undone.';
const NOT_NESTED = 'Neither a script nor a transaction can run the command.';

/** The entries of ERRORS.md that `CASES` lacks, each with the reason. */
const OTHER_ENTRIES: Record<string, string> = {
  'A node failed with the command': IN_DOUBT,
  'Only some keys were reached': IN_DOUBT,
  'The write has too few copies': IN_DOUBT,
  'No other node has the message': IN_DOUBT,
  'A flush is not confirmed everywhere': IN_DOUBT,
  'A setting has not reached every node': IN_DOUBT,
  'One command of a script or transaction failed': 'It stands for another error, where no undo is possible.',
  'A node is failing or joining': BEFOREHAND,
  'A session is not available': BEFOREHAND,
  'Many commands compete for the same keys': BEFOREHAND,
  'The node keeps stalling': BEFOREHAND,
  'The node fetches its partitions again': BEFOREHAND,
  'A node is overloaded': BEFOREHAND,
  'A key group has no coordinator': BEFOREHAND,
  'The list of key groups is changing': BEFOREHAND,
  'A node is adopting the list of key groups': BEFOREHAND,
  'The node has not joined yet': BEFOREHAND,
  'The node waits for the other members': BEFOREHAND,
  'The node is replacing a member': BEFOREHAND,
  'The node knows no master': 'The Sentinel port runs no scripts or transactions.',
  'The node was expelled': BEFOREHAND,
  'Two servers have one identity': BEFOREHAND,
  'The node has lost data': BEFOREHAND,
  'No site owns the key group': BEFOREHAND,
  'A search cannot be complete': NOT_NESTED,
  'A search index is too large': NOT_NESTED,
  'Searches, aggregations or cursors take too much': NOT_NESTED,
  'The disk refuses writes': 'A script that has written may finish, and a transaction is refused beforehand.',
  'A removal is too large for the disk': 'The simulated disk reports no free space, so only pruner.test.ts has it.',
  'A string has too many pending edits': 'That takes millions of edits, so only its code is tested.',
  'Too few replicas answer': 'repeated-errors.test.ts has it.',
  'Another site owns the key': 'A test of its own follows.',
};

test("every entry of ERRORS.md about a node's errors is tried, or has a reason", () => {
  const { 'Connect and the proxy': _ofClients, ...ofNodes } = ERROR_TOPICS;
  const titles = Object.values(ofNodes).flatMap((entries) => entries.map(({ title }) => title));
  const covered = [...new Set(CASES.map(({ entry }) => entry)), ...Object.keys(OTHER_ENTRIES)];
  assert.deepEqual(covered.sort(), titles.sort());
  assert.ok(isOwnError(TOO_MANY_EDITS));
});

const words = (command: string) => command.split(' ');
const inLua = (call: string, command: string) => `redis.${call}(${words(command).map((word) => `[[${word}]]`)})`;
const WRITES = ['LPOP k:jobs', 'DECRBY k:balance 10', 'PUBLISH news taken'];
const LUA_WRITES = WRITES.map((command) => inLua('call', command)).join(' ');

/** Returns the pipelines in which the failure meets the writes. The last command of each gets the error. */
function formsOf({ fails, isNoScript }: Case): string[][][] {
  const script = (code: string) => ['EVAL', code, '1', 'k:jobs'];
  const transaction = (...commands: string[][]) => [['MULTI'], ...commands, ['EXEC']];
  const writes = WRITES.map(words);
  const codes = typeof fails === 'string' ? [inLua('call', fails), inLua('pcall', fails)] : [fails.lua];
  const failing = [...(typeof fails === 'string' ? [words(fails)] : []), ...(isNoScript ? [] : codes.map(script))];
  return [
    ...(isNoScript ? [] : codes).map((code) => [script(`${LUA_WRITES} ${code}`)]),
    ...failing.map((command) => transaction(...writes, command)),
    ...failing.map((command) => transaction(command, ...writes)),
  ];
}

function play(one: Case, place: Place): Promise<void> {
  const settings = [
    ['notify-keyspace-events', 'KA'],
    ...(one.settings ?? []),
    ...(place === 'a group' ? [['linearizable-keys', 'g', 'k:']] : []),
  ];
  const scene = new GroupScene(place === 'one node' ? 1 : 3, { partitions: 4, settings, ...one.options });
  return scene.play(async () => {
    const [client, listener] = [scene.strictClient(), scene.strictClient()];
    await client.connect(scene.machines[0].address);
    const prepared = await client.send(['RPUSH k:jobs job', 'SET k:balance 100', ...(one.before ?? [])].map(words));
    for (const { reply } of prepared) assert.ok(!(reply instanceof ErrorReply), JSON.stringify(reply));
    for (const { server } of scene.machines) one.arrange?.(server!);
    await scene.time.sleep(100);
    await listener.connect(scene.machines.at(-1)!.address);
    // The strict client reports any message that follows this reply.
    await listener.send([['PSUBSCRIBE', '*']]);
    const forms = formsOf(one);
    for (const commands of one.isLong ? forms.slice(0, 1) : forms) {
      const { reply } = (await client.send(commands)).at(-1)!;
      const what = `${JSON.stringify(reply).slice(0, 300)} for ${commands.join('; ').slice(0, 300)}`;
      assert.ok(reply instanceof ErrorReply && one.error.test(reply.message), what);
      for (const machine of scene.machines) {
        assert.deepEqual(await scene.call(machine, 'LRANGE', 'k:jobs', 0, -1), ['job'], what);
        assert.equal(await scene.call(machine, 'GET', 'k:balance'), '100', what);
      }
    }
    await scene.time.sleep(100);
  });
}

for (const one of CASES)
  for (const place of one.places ?? EVERYWHERE) {
    const what = typeof one.fails === 'string' ? words(one.fails)[0] : 'a script';
    const run = place === 'one node' && !one.isLong ? test : longTest;
    run(`"${one.error.source}" of ${what} undoes a script or transaction on ${place}`, () => play(one, place));
  }

test("a write to another site's key undoes the script", async () => {
  const scene = new SiteScene({ seed: 1, sizes: [1, 1], partitions: 8, settings: [['site-owner', 'jobs:*', 'b']] });
  await scene.play(async () => {
    await scene.startAll();
    const script = "redis.call('incr', 'n') redis.pcall('incr', 'jobs:n')";
    assert.match(String(await scene.call(scene.sites[0], 'EVAL', script, 0)), /^-READONLY /);
    await scene.time.sleep(1000);
    await scene.expectEverywhere(null, 'GET', 'n');
  });
});

test("Redis's errors undo nothing, and neither does an own error with nothing to undo or after a flush", () => {
  const scene = new GroupScene(1, { settings: [['databases', '2']] });
  return scene.play(async () => {
    const client = scene.strictClient();
    await client.connect(scene.machines[0].address);
    const last = async (...commands: string[][]) => JSON.stringify((await client.send(commands)).at(-1)!.reply);
    const inMulti = (...commands: string[]) => last(['MULTI'], ...commands.map(words), ['EXEC']);
    const BAD = 'DSET x v CONTEXT nonsense';
    assert.match(await inMulti('INCR n', 'LPOP n'), /^\[1,.*WRONGTYPE/);
    assert.match(await inMulti('GET n', BAD), /^\["1",.*BADCONTEXT/);
    assert.equal(await last(['EVAL', `${inLua('pcall', BAD)} return redis.call('INCR', 'n')`, '0']), '2');
    assert.match(await inMulti('SELECT 1', 'INCR n', BAD), /EXECABORT .* BADCONTEXT/);
    assert.equal(await last(['GET', 'n']), '"2"');
    assert.match(await inMulti('FLUSHALL', 'INCR n', BAD), /^\["OK",1,.*BADCONTEXT/);
    assert.equal(await last(['GET', 'n']), '"1"');
  });
});
