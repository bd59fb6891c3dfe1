// @isolation shared
/**
 * A server is moved over with `--follow` while a program writes to it with random commands, and back again in the same
 * way. No key, deadline or consumer group differs.
 */
import assert from 'node:assert/strict';
import { cpSync } from 'node:fs';
import { after, type TestContext } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { Redis } from 'ioredis';
import { start as embed } from '../../src/index.ts';
import { effort, longTest, SEED, scaled, scaledTest } from '../../src/sim/effort.ts';
import { freshDirectory, killLeftovers, sleep } from '../durability/server.ts';
import { contents } from '../harness/contents.ts';
import { allReleases, releaseCases, startRelease } from '../harness/other-releases.ts';
import { Prng } from '../harness/prng.ts';
import { drawCommand } from '../harness/sequences/random-commands.ts';
import { run } from '../harness/tool.ts';
import { succeeds } from '../harness/tool-here.ts';
import { eventually } from '../nemesis/cluster.ts';

after(killLeftovers);

const FOLLOWED_ROUNDS = effort(6, 20);
const REWRITES = scaled(1, 4, 10);
const WRITES_PER_REWRITE = scaled(300, 1000);

const QUICK = ['--repl-diskless-sync-delay', '0', '--repl-ping-replica-period', '1'];
/** Approximate trimming only removes whole nodes. */
const SMALL_NODES = ['--stream-node-max-entries', '2'];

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

async function follow(t: TestContext, from: Redis, to: Redis, random: Prng): Promise<void> {
  const source = `redis://127.0.0.1:${from.options.port}`;
  const following = run('import', source, '--follow', '--replace', '--port', String(to.options.port));
  t.after(() => following.child.kill());
  await Promise.all([following.heard('up to date'), write(from, random, 500)]);
  for (let round = 0; round < FOLLOWED_ROUNDS; round++) {
    await write(from, random, 300);
    // a key may change while it is read
    const isSame = async () => isDeepStrictEqual(await contents(to).catch(() => null), await contents(from));
    if (!(await eventually(5000, isSame))) break;
  }
  following.child.kill('SIGINT');
  const { code, said } = await following.done;
  assert.equal(code, 0, said);
  assert.deepEqual(await contents(to), await contents(from));
}

for (const release of allReleases())
  longTest(`from ${release.name} and back, while a program writes`, async (t) => {
    const servers = [await startRelease(release, undefined, ...QUICK, ...SMALL_NODES), await embed()];
    const [theirs, ours] = servers.map(({ port }) => new Redis({ port, protocol: 2 }));
    t.after(() => Promise.all([theirs.disconnect(), ours.disconnect(), ...servers.map((server) => server.stop())]));
    const random = new Prng(effort(1, SEED));
    await write(theirs, random, 300);
    await follow(t, theirs, ours, random);
    // Redis 7.0 can't take deadlines of fields
    if (release.version < 7.4) await ours.call('ACL', 'SETUSER', 'default', '-hexpire', '-hsetex', '-hgetex');
    await follow(t, ours, theirs, random);
  });

for (const release of releaseCases(1))
  scaledTest(
    `the append-only files of ${release.name} after random commands, also when they are rewritten`,
    async (t) => {
      const options = '--appendonly yes --appendfsync no --aof-use-rdb-preamble no --enable-debug-command yes';
      const source = await startRelease(release, freshDirectory(), ...options.split(' '), ...SMALL_NODES);
      const target = await embed();
      const [theirs, ours] = [source, target].map(({ port }) => new Redis({ port, protocol: 2 }));
      t.after(() => Promise.all([theirs.disconnect(), ours.disconnect(), source.stop(), target.stop()]));
      const random = new Prng(effort(2, SEED));
      const isSame = async () => {
        await ours.flushall();
        await succeeds('import', `${source.directory}/appendonlydir`, '--port', `${target.port}`);
        // a server does not write down all that it does: what counts is what it loads. Releases differ in whether a
        // claim of a deleted entry makes a consumer
        await theirs.call('DEBUG', 'LOADAOF');
        assert.deepEqual(await contents(ours, false), await contents(theirs, false));
      };
      for (let round = 0; round < REWRITES; round++) {
        await write(theirs, random, WRITES_PER_REWRITE);
        await isSame();
        await theirs.bgrewriteaof();
        const isDone = async () => /aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/.test(await theirs.info());
        assert.ok(await eventually(10_000, isDone));
        await isSame();
      }
    },
  );

const SOON_MS = 4000;
const SHORT = `SET session 1 PX %; SET kept 1 PX %; SET renamed 1 PX %; SET goes 1 PX %; SET counter 1 PX %
  SET hour 1 EX 3600; HSET hash a 1 b 2 c 3 d 4; HPEXPIRE hash % FIELDS 3 a b c; HEXPIRE hash 60 FIELDS 1 d`;
const PROLONGED = `EXPIRE session 900000 GT; PERSIST kept; RENAME renamed new; EXPIRE new 100; INCR counter
  SET late 1 PX %; PERSIST late; HEXPIRE hash 50 GT FIELDS 2 a d; HEXPIRE hash 900000 GT FIELDS 1 b; COPY hour h DB 3`;

async function say(redis: Redis, lines: string): Promise<void> {
  const commands = lines.replaceAll('%', String(SOON_MS)).split(/\s*[;\n]\s*/);
  // Redis 7.0 has no deadlines of fields
  const lacks = (error: Error) => assert.match(error.message, /unknown command 'H/);
  await Promise.all(
    commands.map((line) => line.split(' ')).map(([name, ...args]) => redis.call(name, args).catch(lacks)),
  );
}

for (const release of releaseCases(1))
  scaledTest(`${release.name}: keys whose first deadlines have passed, and were prolonged in time`, async (t) => {
    const options = '--appendonly yes --appendfsync always --repl-diskless-sync-delay 1'.split(' ');
    const source = await startRelease(release, undefined, ...options);
    const connect = (server: { port: number; stop(): unknown }) => {
      const redis = new Redis({ port: server.port, protocol: 2 });
      t.after(() => Promise.all([redis.disconnect(), server.stop()]));
      return redis;
    };
    const [theirs, ours] = [connect(source), connect(await embed())];
    const shows = async (text: RegExp) =>
      assert.ok(await eventually(10_000, async () => text.test(await theirs.info())));

    // an import that takes long, and an append-only folder, both with the short deadlines in their snapshots
    const following = run(
      'import',
      `redis://127.0.0.1:${source.port}`,
      '--follow',
      '--port',
      String(ours.options.port),
    );
    t.after(() => following.child.kill('SIGKILL'));
    await shows(/connected_slaves:1/);
    following.child.kill('SIGSTOP');
    await say(theirs, `${SHORT}; BGREWRITEAOF`);
    await shows(/state=online/);
    await say(theirs, PROLONGED);
    await shows(/aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/);
    const directory = freshDirectory();
    cpSync(source.directory, directory, { recursive: true });
    await sleep(SOON_MS);
    following.child.kill('SIGCONT');
    await following.heard('up to date');
    const expected = await contents(theirs);
    assert.deepEqual(Object.keys(expected).sort().join(), '0 hash,0 hour,0 kept,0 late,0 new,0 session,3 h');
    assert.deepEqual(await contents(ours), expected, 'followed');

    await ours.flushall();
    await succeeds('import', `${directory}/appendonlydir`, '--port', String(ours.options.port));
    assert.deepEqual(await contents(ours), expected, 'from the folder');
    const started = await embed({ engine: 'sqlite', dir: directory, 'cluster-partitions': 4 });
    assert.deepEqual(await contents(connect(started)), expected, 'at a first start');
  });
