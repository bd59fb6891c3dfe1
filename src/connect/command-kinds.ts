/**
 * Sorts commands by what a lost connection means for them. A command that is not listed here counts as a write, so it
 * is never sent twice. A test compares the reads with the server's table of commands.
 */
import type { Command } from 'ioredis';

/**
 * - `read`: changes nothing.
 * - `blocking`: waits for an item. A read of a stream is blocking only with `BLOCK`.
 * - `setting`: changes only the connection, and has the same effect when it is repeated.
 * - `wait`: `WAIT` or `WAITAOF`.
 */
export type Kind =
  | 'read'
  | 'write'
  | 'blocking'
  | 'setting'
  | 'wait'
  | 'multi'
  | 'exec'
  | 'discard'
  | 'watch'
  | 'unwatch';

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
  ping echo time info role lastsave lolwut command pubsub monitor quit config|get memory|usage memory|stats acl|whoami
  client|id client|info client|list client|getname client|getredir client|trackinginfo client|caching
  cluster|info cluster|keyslot cluster|myid cluster|nodes cluster|shards cluster|slots
  dynamo|explain dynamo|hints dynamo|peek dynamo|probe dynamo|ring dynamo|siblings`;
const BLOCKING = 'blpop brpop blmove blmovem brpoplpush blmpop bzpopmin bzpopmax bzmpop';
const SETTINGS = `
  auth hello select reset readonly readwrite dynamo|allkeys
  client|setname client|setinfo client|tracking client|no-evict client|no-touch client|capa
  subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe`;

const KINDS = new Map<string, Kind>();
const lists: [Kind, string][] = [
  ['read', READS],
  ['blocking', BLOCKING],
  ['setting', SETTINGS],
  ['wait', 'wait waitaof'],
];
for (const [kind, names] of lists) for (const name of names.trim().split(/\s+/)) KINDS.set(name, kind);
for (const kind of ['multi', 'exec', 'discard', 'watch', 'unwatch'] as const) KINDS.set(kind, kind);

const CONTAINERS = new Set([...KINDS.keys()].filter((name) => name.includes('|')).map((name) => name.split('|')[0]));
/** The position of the first option of each command that blocks only with `BLOCK`. */
const OPTIONS_AT = new Map([
  ['xread', 0],
  ['xreadgroup', 3],
]);

/** The kinds of the names that the program has used, as it spells them, unless the kind depends on the arguments. */
const kindsByName = new Map<string, Kind>();
const MAX_KNOWN_NAMES = 1024;

export const wordOf = (argument: unknown): string => String(argument).toLowerCase();

/** Returns the command's name in lower case, with that of its subcommand if that matters, as in `client|id`. */
export function nameOf({ name, args }: Pick<Command, 'name' | 'args'>): string {
  const word = name.toLowerCase();
  return CONTAINERS.has(word) ? `${word}|${wordOf(args[0])}` : word;
}

export function kindOf(command: Pick<Command, 'name' | 'args' | 'isReadOnly'>): Kind {
  const known = kindsByName.get(command.name);
  // ioredis marks the scripts that were defined with `readOnly`.
  if (known !== undefined) return command.isReadOnly ? 'read' : known;
  const name = nameOf(command);
  const optionsAt = OPTIONS_AT.get(name);
  if (optionsAt !== undefined && hasBlockOption(command.args.slice(optionsAt))) return 'blocking';
  const kind = KINDS.get(name) ?? 'write';
  if (optionsAt === undefined && !name.includes('|') && kindsByName.size < MAX_KNOWN_NAMES)
    kindsByName.set(command.name, kind);
  return command.isReadOnly ? 'read' : kind;
}

function hasBlockOption(args: readonly unknown[]): boolean {
  return args.map(wordOf).find((word) => word === 'block' || word === 'streams') === 'block';
}
