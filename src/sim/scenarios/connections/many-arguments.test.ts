// @isolation simulated
/**
 * Each command with a repeatable argument gets more of them than fit on the stack as the arguments of a call. It must
 * succeed, or be refused for a reason that the table names.
 */

import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { COMMANDS } from '../../../commands/index.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';

/** The stack has room for about 123,000 arguments. */
const COUNT = 130_000;
const NUMBERS = Array.from({ length: COUNT }, (_, i) => String(i + 1));

/**
 * A command, and after ` -> ` the beginning of its error if it must be refused. The words in braces are repeated
 * `COUNT` times, with `#` as the number of the repetition. `N` stands for `COUNT`. The commands of one list run in
 * order.
 */
const FAMILIES: Record<string, string[]> = {
  strings: [
    'MGET {#}',
    'EXISTS {#}',
    'TOUCH {#}',
    'MSET {#,v}',
    'DEL {#}',
    'UNLINK {#}',
    'MSETNX {k,v}',
    'MSETEX N {k,v} EX 100',
    'BITOP OR bits {#}',
    'BITFIELD bits {SET,u1,#,1}',
    'BITFIELD_RO bits {GET,u1,#}',
    'PFADD hll {#}',
    'PFCOUNT {#}',
    'PFMERGE hll {#}',
    'BF.MADD bf {item}',
    'BF.INSERT bf ITEMS {item}',
    'BF.MEXISTS bf {item}',
  ],
  lists: [
    'RPUSH l {#}',
    'SORT l BY w* GET h*->f LIMIT 0 10 STORE one',
    'LTRIM one 0 0',
    'SORT one ALPHA {GET,#*}',
    'SORT_RO one ALPHA {GET,#*}',
    'LPUSH l2 {#}',
    'LPUSHX one {#}',
    'RPUSHX l2 {#}',
    'LMPOP N {#} LEFT',
    'BLPOP l {#} 1',
    'BRPOP l {#} 1',
    'BLMPOP 1 N {l} LEFT',
  ],
  hashes: [
    'HSET h {#,v}',
    'HMSET h {f,#}',
    'HMGET h {#}',
    'HEXPIRE h 1000 FIELDS N {#}',
    'HPEXPIRE h 1000000 FIELDS N {f}',
    'HEXPIREAT h 9999999999 FIELDS N {f}',
    'HPEXPIREAT h 9999999999000 FIELDS N {f}',
    'HEXPIRETIME h FIELDS N {f}',
    'HPEXPIRETIME h FIELDS N {f}',
    'HTTL h FIELDS N {f}',
    'HPTTL h FIELDS N {f}',
    'HPERSIST h FIELDS N {f}',
    'HGETEX h PERSIST FIELDS N {f}',
    'HSETEX h EX 1000 FIELDS N {f,#}',
    'HGETDEL h FIELDS N {f}',
    'HDEL h {#}',
  ],
  sets: [
    'SADD s {#}',
    'SMISMEMBER s {#}',
    'SREM s {#}',
    ...['SDIFF', 'SINTER', 'SUNION'].flatMap((name) => [`${name} {#}`, `${name}STORE s {#}`]),
    'SINTERCARD N {#}',
    'ZADD z {#,#}',
    'ZMSCORE z {#}',
    'BZPOPMIN z {#} 1',
    'BZPOPMAX z {#} 1',
    'BZMPOP 1 N {z} MIN',
    'ZREM z {#}',
    'ZMPOP N {#} MIN',
    'ZDIFF N {#}',
    'ZDIFFSTORE z N {#}',
    ...['ZINTER', 'ZUNION'].flatMap((name) => [`${name} N {#} WEIGHTS {#}`, `${name}STORE z N {#}`]),
    'ZINTERCARD N {#}',
    'GEOADD g {1,1,m}',
    'GEOHASH g {#}',
    'GEOPOS g {#}',
  ],
  streams: [
    'XADD x 1-0 {#,v}',
    'XGROUP CREATE x g 0',
    'XREAD STREAMS {#} {0}',
    'XREADGROUP GROUP g c STREAMS {x} {>} -> ERR the command names the same keys too often',
    'XCLAIM x g c 0 {#} JUSTID',
    'XNACK x g FAIL IDS N {#}',
    'XACK x g {#}',
    'XACKDEL x g IDS N {#}',
    'XDELEX x IDS N {#}',
    'XDEL x {#}',
  ],
  documents: [
    'JSON.SET j $ [0]',
    'JSON.ARRAPPEND j $ {#}',
    'JSON.ARRINSERT j $ 0 {#}',
    'JSON.SET k $ [0]',
    'JSON.GET k {$}',
    'JSON.MGET {#} $',
    'JSON.MSET {k,$,#}',
    'FT.CREATE i SCHEMA t TAG',
    'FT.CREATE p PREFIX N {#} SCHEMA t TAG -> ERR the arguments of this command may have',
    'FT.ALTER i SCHEMA ADD {#,TAG} -> ERR the arguments of this command may have',
    'FT.SEARCH i * INKEYS N {#} -> ERR the count of',
    'FT.SEARCH i * RETURN N {t} -> ERR the count of',
    'FT.AGGREGATE i * LOAD N {@t} -> ERR the count of',
    'FT.AGGREGATE i * GROUPBY N {@t} -> ERR the count of',
  ],
  scripts: [
    'EVAL return(1) N {#}',
    'EVAL_RO return(1) 0 {#}',
    'EVALSHA SHA 0 {#}',
    'EVALSHA_RO SHA 0 {#}',
    'SCRIPT EXISTS {#}',
    'FUNCTION LOAD LIBRARY',
    'FCALL f 0 {#}',
    'FCALL_RO f 0 {#}',
    'WATCH {#}',
  ],
  channels: [
    'PUBSUB NUMSUB {#}',
    'PUBSUB SHARDNUMSUB {#}',
    ...['', 'P', 'S'].flatMap((kind) => [`${kind}SUBSCRIBE {c}`, `${kind}UNSUBSCRIBE {#}`]),
  ],
  administration: [
    'ACL SETUSER u {on}',
    'ACL DRYRUN default MGET {#}',
    'ACL DELUSER {#}',
    'CLIENT CAPA {#}',
    'CLIENT KILL {ID,99999}',
    'CLIENT LIST ID {#}',
    'CLIENT TRACKING ON BCAST {PREFIX,p} -> ERR Prefix',
    'CLUSTER ADDSLOTS {1} -> ERR This instance has cluster support disabled',
    'CLUSTER ADDSLOTSRANGE {1,1} -> ERR This instance has cluster support disabled',
    'CLUSTER DELSLOTS {1} -> ERR This instance has cluster support disabled',
    'CLUSTER DELSLOTSRANGE {1,1} -> ERR This instance has cluster support disabled',
    'COMMAND DOCS {#}',
    'COMMAND INFO {#}',
    'COMMAND GETKEYS MGET {#}',
    'COMMAND GETKEYSANDFLAGS MGET {#}',
    'CONFIG GET {port}',
    'CONFIG SET {timeout,0} -> ERR CONFIG SET failed',
    'DYNAMO GROUPS ADD many {#:} -> ERR the list of groups is not changed',
    'DYNAMO GROUPS REMOVE none {#:} -> ERR the list of groups is not changed',
    'DYNAMO PLAN REMOVE {#} -> ERR this node is alone',
    'DYNAMO RESOLVE token 1 0 {#} -> ERR send DYNAMO SESSION',
    'DYNAMO TOP SIZES 1 1 : 1 {#}',
    'HOTKEYS START METRICS 1 CPU SLOTS N {1} -> ERR SLOTS parameter',
    'INFO {#}',
    'LATENCY HISTOGRAM {get}',
    'LATENCY RESET {#}',
    'MODULE LOAD m {#} -> ERR MODULE command not allowed',
    'MODULE LOADEX m ARGS {#} -> ERR MODULE command not allowed',
  ],
};

/** The commands whose arguments a cluster handles in ways of its own: forwarded, split, leased or fetched. */
const IN_CLUSTER = ['RPUSH l {#}', 'SORT l BY w* LIMIT 0 10', 'MGET {#}', 'SUNION {#}'];

const WORDS: Record<string, string> = {
  N: String(COUNT),
  SHA: hash('sha1', 'return(1)'),
  LIBRARY: "#!lua name=l\nredis.register_function{function_name='f', callback=function() end, flags={'no-writes'}}",
};

function wordsOf(command: string): string[] {
  const words: string[] = [];
  for (const word of command.split(' ')) {
    if (!word.startsWith('{')) words.push(WORDS[word] ?? word);
    else {
      const parts = word.slice(1, -1).split(',');
      for (const n of NUMBERS) for (const part of parts) words.push(part === '#' ? n : part.replace('#', n));
    }
  }
  return words;
}

async function sendAll(cluster: SimCluster, lines: readonly string[], at: (i: number) => Machine): Promise<void> {
  for (const [i, line] of lines.entries()) {
    const [command, refusal] = line.split(' -> ');
    const client = cluster.client();
    const outcome = await client.call(at(i).address, wordsOf(command), 60_000);
    client.drop();
    const error = outcome.kind === 'ok' ? undefined : outcome.message;
    assert.equal(error?.slice(0, refusal?.length), refusal, `${command}: ${error}`);
  }
}

test('so many arguments overflow the stack', () => {
  assert.throws(() => Array.of(...NUMBERS), RangeError);
});

test('each command with a repeatable argument is in the table', () => {
  const lines = Object.values(FAMILIES).flat();
  const isSent = (name: string) =>
    lines.some((line) => line.startsWith(`${name.toUpperCase()} `) && line.includes('{'));
  const names = COMMANDS.filter((spec) => spec.internal === undefined).flatMap((spec) =>
    (spec.subcommands ?? [spec])
      .filter(({ syntax }) => syntax.includes('...'))
      .map((one) => (one === spec ? one.name : `${spec.name} ${one.name}`)),
  );
  assert.deepEqual(
    names.filter((name) => !isSent(name)),
    [],
  );
});

for (const [family, lines] of Object.entries(FAMILIES))
  longTest(`${COUNT} arguments at one node: ${family}`, () => {
    const cluster = new SimCluster({ seed: 1, nodes: 1, partitions: 4 });
    return cluster.play(() => sendAll(cluster, lines, () => cluster.machines[0]));
  });

longTest(`${COUNT} arguments in a cluster`, () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 4 });
  return cluster.play(() => sendAll(cluster, IN_CLUSTER, (i) => cluster.homes(IN_CLUSTER[i].split(' ')[1])[1]));
});
