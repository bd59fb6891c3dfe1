/**
 * Lists the commands and ACL categories of Redis, its modules and Valkey that Gramme does not have. Configuration files
 * from those servers may name them in ACL rules and in `rename-command`, where they are ignored. Any other unknown name
 * is refused, so that a typo such as `-flushal` can't leave `FLUSHALL` allowed.
 */

const ARRAYS = `arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext
  arop arring arscan arseek arset`.split(/\s+/);
const VECTOR_SETS = `vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr
  vsim`.split(/\s+/);

const SEARCH =
  /^ft\.(config|dict(add|del|dump)|drop|explain(cli)?|hybrid|profile|spellcheck|sug(add|del|get|len)|syn(add|dump|update))$/;

const COMMANDS = new Set([
  ...'clusterscan commandlog failover migrate psync replconf sflush sync trimslots'.split(' '),
  ...'backup blmovem himport lmovem sdiffcard sunioncard'.split(' '),
  ...ARRAYS,
  ...VECTOR_SETS,
]);

const SUBCOMMANDS = new Set(
  `client|import-source cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations
  cluster|migrateslots cluster|migration cluster|syncslots`.split(/\s+/),
);

/** How the commands of the modules that come with Redis 8 begin. */
const OF_MODULE = /^_?(bf|cf|cms|ft|json|search|tdigest|timeseries|topk|ts)\.\w/;

/** Matches what the modules of JSON, Bloom filters and search have beyond Gramme's commands and `SEARCH`. */
const REST_OF_MODULES = /^(\w+\.debug|ft\.(_\w+|(safe)?add|del|m?get|internal_update|cursor\|(gc|profile)))(\||$)/;

const CATEGORIES = new Set(['array', 'cms', 'cuckoo', 'tdigest', 'timeseries', 'topk']);

/** @param name in lower case: `psync`, `cluster|migration` or `@json` */
export function isAbsent(name: string): boolean {
  if (name.startsWith('@')) return CATEGORIES.has(name.slice(1));
  return COMMANDS.has(name.split('|')[0]) || SUBCOMMANDS.has(name) || OF_MODULE.test(name);
}

/** Returns true if a name that Gramme lacks only looks like a command of a module that is built into Gramme. */
export const isMistyped = (name: string): boolean =>
  /^(bf|ft|json)\./.test(name) && !SEARCH.test(name.split('|')[0]) && !REST_OF_MODULES.test(name);

/** The type of Redis 8 that a command belongs to, if Gramme lacks it. @param name in lower case */
function absentTypeOf(name: string): string | null {
  if (ARRAYS.includes(name)) return 'arrays';
  if (SEARCH.test(name)) return 'these parts of search';
  return VECTOR_SETS.includes(name) ? 'vector sets' : null;
}

/** Returns what the error for an unknown command says about it, or null. @param name in lower case */
export function adviceOnAbsent(name: string): string | null {
  // `redis-cli --rdb` sends these commands, and prints their errors.
  if (name === 'sync' || name === 'replconf')
    return "use 'gramme export' to write an RDB file, or 'gramme backup' to make a backup";
  const type = absentTypeOf(name);
  return type && `${type} are not built into Gramme yet`;
}
