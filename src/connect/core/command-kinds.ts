/**
 * Sorts commands by what a lost upstream connection means for them. A command that is not listed here counts as a
 * write, so it is never sent twice. A test compares the reads with the server's table of commands.
 */
import type { Words } from '../wire/values.ts';

/**
 * - `read`: changes nothing.
 * - `blocking`: waits for an item. A read of a stream is blocking only with `BLOCK`.
 * - `setting`: changes only the connection, and has the same effect when it is repeated.
 * - `subscribe`: subscribes or unsubscribes, and has a reply for each channel.
 * - `wait`: `WAIT` or `WAITAOF`.
 * - `reply`: `CLIENT REPLY`.
 * - `http`: a line of an HTTP request.
 * - `session`: the core's own `DYNAMO SESSION`.
 */
export type Kind =
  | ('read' | 'write' | 'blocking' | 'setting' | 'subscribe' | 'wait' | 'reply' | 'http' | 'session')
  | ('multi' | 'exec' | 'discard' | 'watch' | 'unwatch' | 'quit' | 'shutdown');

const READS = `
  exists type ttl pttl expiretime pexpiretime dump touch keys scan randomkey dbsize sort_ro object
  get mget getrange substr strlen lcs digest getbit bitcount bitpos bitfield_ro pfcount dget
  hget hmget hgetall hkeys hvals hlen hexists hstrlen hrandfield hscan httl hpttl hexpiretime hpexpiretime
  lindex llen lpos lrange
  scard sdiff sinter sintercard sismember smembers smismember srandmember sscan sunion
  zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank
  zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
  geodist geohash geopos georadius_ro georadiusbymember_ro geosearch
  xlen xpending xrange xrevrange xread xinfo
  eval_ro evalsha_ro fcall_ro script|exists script|load script|show function|list function|dump function|stats
  json.arrindex json.arrlen json.debug json.get json.mget json.objkeys json.objlen json.resp json.strlen json.type
  bf.card bf.exists bf.info bf.mexists bf.scandump
  ft._list ft.aggregate ft.aliaslist ft.info ft.search ft.tagvals
  ping echo time info role lastsave lolwut command pubsub config|get memory|usage memory|stats acl|whoami
  client|id client|info client|list client|getname client|getredir client|trackinginfo client|caching
  cluster|info cluster|keyslot cluster|myid cluster|nodes cluster|shards cluster|slots
  dynamo|explain dynamo|hints dynamo|peek dynamo|probe dynamo|ring dynamo|siblings dynamo|slow`;
const SETTINGS = `
  auth hello select reset readonly readwrite monitor dynamo|allkeys
  client|setname client|setinfo client|tracking client|no-evict client|no-touch client|capa`;

const LISTS: readonly [Kind, string][] = [
  ['read', READS],
  ['blocking', 'blpop brpop blmove blmovem brpoplpush blmpop bzpopmin bzpopmax bzmpop'],
  ['setting', SETTINGS],
  ['subscribe', 'subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe'],
  ['wait', 'wait waitaof'],
  ['reply', 'client|reply'],
  ['http', 'post host:'],
];

const KINDS = new Map<string, Kind>();
for (const [kind, names] of LISTS) for (const name of names.trim().split(/\s+/)) KINDS.set(name, kind);
for (const kind of ['multi', 'exec', 'discard', 'watch', 'unwatch', 'quit', 'shutdown'] as const) KINDS.set(kind, kind);

const CONTAINERS = new Set([...KINDS.keys()].filter((name) => name.includes('|')).map((name) => name.split('|')[0]));

/** What the first word of a request says about it. */
export interface Spelling {
  /** The name in lower case. */
  readonly name: string;
  readonly kind: Kind;
  /** What else must be read: the subcommand, the options of a stream's read, or the script or its SHA1. */
  readonly needs: 'subcommand' | 'options' | 'script' | null;
}

/** The first words that programs have used, as they spell them, so that a usual command costs one lookup. */
const spellings = new Map<string, Spelling>();
const MAX_SPELLINGS = 1024;

function needsOf(name: string): Spelling['needs'] {
  if (CONTAINERS.has(name)) return 'subcommand';
  if (name === 'xread' || name === 'xreadgroup') return 'options';
  return /^eval(sha)?(_ro)?$/.test(name) ? 'script' : null;
}

export function spellingOf(word: string): Spelling {
  let spelling = spellings.get(word);
  if (spelling !== undefined) return spelling;
  // The name of a subcommand, such as `client|id`, is no first word.
  const name = word.toLowerCase().replaceAll('|', ' ');
  spelling = { name, kind: kindOf(name), needs: needsOf(name) };
  if (spellings.size === MAX_SPELLINGS) spellings.clear();
  spellings.set(word, spelling);
  return spelling;
}

/** @param name in lower case, and with its subcommand as in `client|id` */
export function kindOf(name: string): Kind {
  return KINDS.get(name) ?? 'write';
}

/** Returns the position of a blocking command's timeout among its words, or -1 for a stream's read without `BLOCK`. */
export function timeoutAt(name: string, words: Words): number {
  if (name === 'blmpop' || name === 'bzmpop') return 1;
  if (name === 'blmovem') return 5;
  if (!name.startsWith('xread')) return words.length - 1;
  for (let at = 1; at < words.length; at++) {
    const option = words[at].toLowerCase();
    if (option === 'block') return at + 1;
    if (option === 'streams') break;
    if (option === 'group') at += 2;
  }
  return -1;
}
