/** Random commands for the source of an import. */
import type { Redis } from 'ioredis';
import type { Prng } from '../harness/prng.ts';
import { drawCommand } from '../harness/sequences/random-commands.ts';

export const linesOf = (text: string) => text.trim().split(/\s*[;\n]\s*/);

/** Approximate trimming only removes whole nodes. */
export const SMALL_NODES = { 'stream-node-max-entries': 2 };

/** Commands that reach a replica in another form, or that only some releases know. Each # becomes a digit. */
const LINES = linesOf(`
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
  GEORADIUS geo # # #00 km STORE near; PUBLISH news #; SET t# # NX GET PXAT 1; GETEX t# PERSIST; MOVE t# 3`);

/** What would leave the compared databases empty, and indexes of which newer servers read only 32 bits. */
const LEFT_OUT = /^(select|flush|swapdb|lset .* -?\d{10})/is;

/**
 * Sends random commands. Many are refused, which changes nothing.
 * @param more further lines, in which ␣ and ␤ stand for a space and a line break within a word, and HASH! for #!
 */
export async function write(redis: Redis, random: Prng, count: number, more: readonly string[] = []): Promise<void> {
  for (let i = 0; i < count; i++) {
    const lines = more.length > 0 && random.int(4) === 0 ? more : LINES;
    const line = lines[random.int(lines.length)].replaceAll('#', () => String(1 + random.int(3)));
    const words = line.split(' ').map((word) =>
      word
        .replaceAll('␣', ' ')
        .replaceAll('␤', '\n')
        .replace(/^HASH!/, '#!'),
    );
    if (words.includes('ID'))
      words[words.indexOf('ID')] = (await redis.xrange(words[1], '-', '+').catch(() => []))[0]?.[0] ?? '1-1';
    // Servers don't tell their replicas of a consumer that has claimed nothing, so it arrives only after ^C.
    if (words[0].endsWith('CLAIM') && more.length === 0)
      await redis.call('XGROUP', 'CREATECONSUMER', ...words.slice(1, 4)).catch(() => {});
    const drawn = drawCommand(random, false);
    for (const [name, ...args] of LEFT_OUT.test(drawn.join(' ')) ? [words] : [words, drawn])
      await redis.call(String(name), args).catch(() => {});
  }
}
