/**
 * Commands and categories of Redis, its modules and Valkey that do not exist here. Files from there name them in rules
 * and in `rename-command`, which changes nothing. Any other name is refused: `-flushal` must not leave `FLUSHALL` open.
 */

const COMMANDS = new Set(
  `failover migrate psync replconf sync
  arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring
  arscan arseek arset increx sflush trimslots xcfgset xidmprecord xnack
  vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim
  clusterscan commandlog`.split(/\s+/),
);

const SUBCOMMANDS = new Set(
  `client|import-source script|show cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations
  cluster|migrateslots cluster|migration cluster|slot-stats cluster|syncslots`.split(/\s+/),
);

/** How the commands of the modules that come with Redis 8 begin. */
const OF_MODULE = /^_?(bf|cf|cms|ft|json|search|tdigest|timeseries|topk|ts)\.\w/;

const CATEGORIES = new Set(['array', 'bloom', 'cms', 'cuckoo', 'json', 'search', 'tdigest', 'timeseries', 'topk']);

/** @param name in lower case: `psync`, `script|show` or `@json` */
export function isAbsent(name: string): boolean {
  if (name.startsWith('@')) return CATEGORIES.has(name.slice(1));
  return COMMANDS.has(name.split('|')[0]) || SUBCOMMANDS.has(name) || OF_MODULE.test(name);
}
