// @isolation shared
/**
 * A server is moved over with `--follow` while a program writes to it with random commands, and back again in the same
 * way. No key, deadline or consumer group differs.
 */
import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { effort, longTest, SEED, scaled, scaledTest } from '../../src/sim/effort.ts';
import { contents } from '../harness/contents.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { ALL_RELEASES, releaseCases } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { drawCommand } from '../harness/sequences/random-commands.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { follow, interrupt, PROMPT, rewritten } from './support.ts';

const FOLLOWED_ROUNDS = effort(6, 20);
const REWRITES = scaled(1, 4, 10);
const WRITES_PER_REWRITE = scaled(300, 1000);

/** Approximate trimming only removes whole nodes. */
const SMALL_NODES = { 'stream-node-max-entries': 2 };

/** Commands that reach a replica in another form, or that only some releases know. Each # becomes a digit. */
const LINES = `
  XADD s# * f #; XADD s# * g #; XADD s# MAXLEN ~ 1# * f #; XADD s# MAXLEN 1# * f #; XADD s# ACKED MAXLEN # * f #
  XADD s# IDMP p# i## * f #; XADD s# IDMPAUTO p# * f #; XCFGSET s# IDMP-MAXSIZE 1#; XTRIM s# MAXLEN 1# DELREF
  XGROUP CREATE s# g# 0 MKSTREAM; XGROUP CREATECONSUMER s# g# c#; XGROUP DELCONSUMER s# g# c#; XGROUP SETID s# g# 0
  XREADGROUP GROUP g# c# COUNT # STREAMS s# >; XREADGROUP GROUP g# c# NOACK COUNT 1 STREAMS s# >
  XREADGROUP GROUP g# c# COUNT 1 CLAIM 0 STREAMS s# >; XAUTOCLAIM s# g# c# 0 0 COUNT #; XCLAIM s# g# c# 0 ID
  XACK s# g# ID; XDEL s# ID; XACKDEL s# g# ACKED IDS 1 ID; XDELEX s# DELREF IDS 1 ID
  XNACK s# g# FAIL IDS 1 ID; XNACK s# g# SILENT IDS 1 ID
  HSET h# f# # f# #; HEXPIRE h# #000 FIELDS 1 f#; HPERSIST h# FIELDS 1 f#; HINCRBYFLOAT h# f# 0.#; HINCRBY h# f# #
  HSETEX h# FNX EX #000 FIELDS 1 f# #; HSETEX h# XX KEEPTTL FIELDS 1 f# #; HGETEX h# EX #000 FIELDS 1 f#
  HGETDEL h# FIELDS 1 f#; HEXPIRE h# 0 FIELDS 1 f#; HEXPIRE h# #000 GT FIELDS 2 f# f#
  SET t# # EX #000; SET t# # IFEQ #; DELEX t# IFEQ #; DELIFEQ t# #; MSETEX 2 t# # t# # EX #000; GETEX t# PX #000000
  INCREX t# BYINT # EX #000; INCRBYFLOAT t# 0.#; BITOP DIFF b# t# t#; BITOP ONE b# t# t# t#; BITOP ANDOR b# t# t#
  BITOP DIFF1 b# t# t#; SADD m# ## ##; SPOP m# #; ZADD z# # m#; ZUNIONSTORE z# 2 z# z# AGGREGATE COUNT
  GEOADD geo #.# #.# m#; GEOSEARCHSTORE near geo FROMLONLAT # # BYRADIUS #00 km; COPY h# h# DB 3 REPLACE
  XADD s# MAXLEN ~ # LIMIT # * f #; XADD s# NOMKSTREAM MINID ~ ID LIMIT 1# * LIMIT #; XADD s# MAXLEN ~ # LIMIT 0 * f #
  XTRIM s# MAXLEN ~ # LIMIT #; XTRIM s# LIMIT # MINID ~ ID; XTRIM s# MINID ~ 9999999999999 LIMIT #
  XADD s# DELREF MAXLEN ~ # LIMIT # * f #; XTRIM s# MAXLEN ~ # LIMIT # ACKED; XGROUP SETID s# g# $ ENTRIESREAD #
  XCLAIM s# g# c# 0 ID FORCE RETRYCOUNT # JUSTID; XGROUP DESTROY s# g#
  PFADD p# # ##; PFMERGE p# p# p#; PFCOUNT p#; SORT m# LIMIT 0 # STORE l#; SPOP m#; BLMOVE l# l# LEFT RIGHT 0.001
  BLMPOP 0.001 2 l# l# LEFT COUNT #; BZMPOP 0.001 1 z# MIN COUNT #; BZPOPMAX z# 0.001; BRPOP l# 0.001; RPUSH l# # #
  GEORADIUS geo # # #00 km STORE near; PUBLISH news #; SET t# # NX GET PXAT 1; GETEX t# PERSIST; MOVE t# 3`
  .trim()
  .split(/\s*[;\n]\s*/);

/** What would leave the compared databases empty, and indexes of which newer servers read only 32 bits. */
const LEFT_OUT = /^(select|flush|swapdb|lset .* -?\d{10})/is;

/** Sends random commands. Many are refused, which changes nothing. */
async function write(redis: Redis, random: Prng, count: number): Promise<void> {
  for (let i = 0; i < count; i++) {
    const words = LINES[random.int(LINES.length)].replaceAll('#', () => String(1 + random.int(3))).split(' ');
    if (words.includes('ID')) words[words.indexOf('ID')] = (await redis.xrange(words[1], '-', '+'))[0]?.[0] ?? '1-1';
    // servers don't tell their replicas of a consumer that has claimed nothing
    if (words[0].endsWith('CLAIM')) await redis.call('XGROUP', 'CREATECONSUMER', ...words.slice(1, 4)).catch(() => {});
    const drawn = drawCommand(random, false);
    for (const [name, ...args] of LEFT_OUT.test(drawn.join(' ')) ? [words] : [words, drawn])
      await redis.call(String(name), args).catch(() => {});
  }
}

const connect = (node: TestNode) => node.connect({ protocol: 2 });

async function move(scope: Scope, source: TestNode, target: TestNode, random: Prng): Promise<void> {
  const [from, to] = [await connect(source), await connect(target)];
  const tool = follow(scope, source, target, '--replace');
  await Promise.all([tool.printed('up to date'), write(from, random, 500)]);
  for (let round = 0; round < FOLLOWED_ROUNDS; round++) {
    await write(from, random, 300);
    await eventually(async () => assert.deepEqual(await contents(to), await contents(from)));
  }
  await interrupt(tool);
  assert.deepEqual(await contents(to), await contents(from));
}

for (const { name, program, version, skip } of ALL_RELEASES)
  longTest(`from ${name} and back, while a program writes`, { skip }, async (t) => {
    const theirs = await startRedis(t, { program, directives: { ...PROMPT, ...SMALL_NODES } });
    const ours = await startNode(t);
    const random = new Prng(effort(1, SEED));
    await write(await connect(theirs), random, 300);
    await move(t, theirs, ours, random);
    // Redis 7.0 has no TTLs of fields.
    if (version < 7.4) await ours.call('ACL', 'SETUSER', 'default', '-hexpire', '-hsetex', '-hgetex');
    await move(t, ours, theirs, random);
  });

for (const { name, program, skip } of releaseCases(1))
  scaledTest(
    `the append-only files of ${name} after random commands, also when they are rewritten`,
    { skip },
    async (t) => {
      const files = {
        appendonly: true,
        appendfsync: 'no',
        'aof-use-rdb-preamble': false,
        'enable-debug-command': true,
      };
      const source = await startRedis(t, { program, directives: { ...files, ...PROMPT, ...SMALL_NODES } });
      const target = await startNode(t);
      const [theirs, ours] = [await connect(source), await connect(target)];
      const random = new Prng(effort(2, SEED));
      const assertSame = async () => {
        await ours.flushall();
        await succeeds('import', `${source.directory}/appendonlydir`, ...target.at);
        // A server does not log all that it does, so the import is compared with what the server itself loads. Releases
        // differ in whether a claim of a deleted entry creates a consumer.
        await theirs.call('DEBUG', 'LOADAOF');
        assert.deepEqual(await contents(ours, false), await contents(theirs, false));
      };
      for (let round = 0; round < REWRITES; round++) {
        await write(theirs, random, WRITES_PER_REWRITE);
        await assertSame();
        await theirs.bgrewriteaof();
        await rewritten(source);
        await assertSame();
      }
    },
  );
