/** Implements `DEBUG`, which shows the server's internals and injects faults for tests. */

import { errorFromText } from '../../base/error-codes.ts';
import { NO_SUCH_KEY, ReplyError } from '../../base/errors.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import { sleep } from '../../ports/clock.ts';
import { digestOf, digestOfValue } from '../../store/digest.ts';
import { clusterOf } from '../cluster/ring-facts.ts';
import { encodingOf } from '../collections/encodings.ts';
import { isAllowed, notAllowed } from '../core/acl-check.ts';
import { partitionArgument, wrongArguments } from '../core/args.ts';
import { type CommandContext, family } from '../core/command.ts';
import { helpLines, replyHelp } from '../core/help.ts';
import { deferOk, pairs, type Reply, replyValue, setOf } from '../core/reply-values.ts';

const HELP = [
  ['DIGEST [<partition>]', 'Hashes all live data that this node is a home replica of, or that of one partition.'],
  ['DIGEST-VALUE <key> [<key> ...]', 'Hashes the value of each key, and its expiry time.'],
  ['ERROR <string>', 'Answers with the string as an error.'],
  ['LOG <message>', "Writes the message into the server's log."],
  ['LOADAOF', 'As RELOAD.'],
  ['OBJECT <key>', 'Tells how a key is kept.'],
  ['PROTOCOL <type>', 'Answers with a value of this type of the protocol.'],
  ['QUICKLIST-PACKED-THRESHOLD <size>', 'Changes nothing: long elements of lists are kept like short ones.'],
  ['RELOAD', 'Writes everything to disk and drops it from memory, from where it is read back.'],
  ['SET-ACTIVE-EXPIRE <0|1>', 'Turns the removal of expired keys in the background off or on.'],
  ['SET-DISABLE-DENY-SCRIPTS <0|1>', 'Lets scripts run commands that are denied to them, or not.'],
  ['SLEEP <seconds>', 'Answers after this many seconds; other clients are served meanwhile.'],
].flatMap(([usage, about]) => helpLines(usage, about));

function debug(c: CommandContext): void {
  const { argv, out, server } = c;
  if (!isAllowed(c, 'enable-debug-command')) throw notAllowed('DEBUG');
  const name = argv.lower(1);
  if (name === 'help' && argv.argc === 2) replyHelp(c, HELP);
  else if (name === 'sleep' && argv.argc === 3) {
    const seconds = Number.parseFloat(argv.str(2));
    const ms = seconds > 0 ? seconds * 1000 : 0;
    c.defer(sleep(server.timers, ms).then(() => (w) => w.ok()));
  } else if (name === 'digest' && argv.argc <= 3) debugDigest(c);
  else if (name === 'digest-value' && argv.argc >= 3) digestValue(c);
  else if (name === 'object' && argv.argc >= 3) debugObject(c);
  else if ((name === 'reload' || name === 'loadaof') && argv.argc === 2) deferOk(c, server.store.reload());
  else if (name === 'quicklist-packed-threshold' && argv.argc === 3) out.ok();
  else if (name === 'set-active-expire' && argv.argc === 3) {
    server.store.expiry.active = argv.str(2) !== '0';
    out.ok();
  } else if (name === 'set-disable-deny-scripts' && argv.argc === 3) {
    server.scripts.mayRunAll = argv.str(2) !== '0';
    out.ok();
  } else if (name === 'error' && argv.argc === 3) throw errorFromText(argv.str(2));
  else if (name === 'log' && argv.argc === 3) {
    server.log.warn({ message: argv.str(2) }, 'DEBUG LOG');
    out.ok();
  } else if (name === 'protocol' && argv.argc === 3) debugProtocol(c, argv.lower(2));
  else throw wrongArguments(c);
}

/** Replies with a digest that is equal on all replicas with the same data. An empty partition has 40 zeros. */
function debugDigest(c: CommandContext): void {
  const { argv, server } = c;
  const cluster = clusterOf(server);
  const isHome = (p: number) => cluster === null || cluster.ring.homes(p).includes(server.nodeId);
  const all = argv.argc === 2;
  const list = all ? Array.from({ length: c.keys.partitions }, (_, p) => p) : [partitionArgument(c, 2)];
  c.defer(digestOf(server.store, server.timers, list.filter(isHome)).then((hex) => (w) => w.simple(hex)));
}

function digestValue(c: CommandContext): void {
  const { argv, db, keys, out, server } = c;
  const found = argv.strings(2).map((key) => keys.peek(db, key));
  out.array(found.length);
  for (const o of found) out.simple(digestOfValue(server.store, o));
}

function debugObject(c: CommandContext): void {
  // `objectOf` also finds an expired key, which other commands do not see.
  const o = c.keys.objectOf(c.db, c.argv.str(2), c.keys.groups.slotOf(c.argv.str(2)));
  if (o === null || o.type === NONE) throw NO_SUCH_KEY;
  const idle = c.server.store.keyCache.eviction.idleSeconds(o);
  const lru = o.used & 0xffffff;
  c.out.simple(
    `Value at:0x0 refcount:1 encoding:${encodingOf(o, c.server.config)} serializedlength:${(o.state?.bytes ?? o.size()) + 1} lru:${lru} lru_seconds_idle:${idle}`,
  );
}

const bool =
  (value: boolean): Reply =>
  (out) =>
    out.bool(value);

/** A sample value of each RESP type, so that authors of clients can test their parsers. */
const SAMPLES: Record<string, Reply> = {
  string: 'Hello World',
  integer: 12345,
  double: (out) => out.double('3.141'),
  bignum: (out) => out.bigNumber('1234567999999999999999999999999999999'),
  null: null,
  array: [0, 1, 2],
  set: setOf([0, 1, 2]),
  map: pairs([0, bool(false), 1, bool(true), 2, bool(false)]),
  attrib: (out) => {
    if (out.resp3) out.raw('|1\r\n$14\r\nkey-popularity\r\n*2\r\n$7\r\nkey:123\r\n:90\r\n');
    out.bulk('Some real reply following the attribute');
  },
  push: (out) => {
    if (!out.resp3) throw new ReplyError('ERR RESP2 is not supported by this command');
    out.push(2);
    out.bulk('server-cpu-usage');
    out.int(42);
    out.bulk('Some real reply following the push reply');
  },
  verbatim: (out) => out.verbatim('This is a verbatim\nstring'),
  true: bool(true),
  false: bool(false),
};

function debugProtocol(c: CommandContext, type: string): void {
  const types = Object.keys(SAMPLES);
  if (!types.includes(type))
    throw new ReplyError(`ERR Wrong protocol type name. Please use one of the following: ${types.join('|')}`);
  replyValue(c.out, SAMPLES[type]);
}

export const debugCommands = family({ group: 'server' }, [
  {
    name: 'debug',
    arity: -2,
    flags: ['admin', 'noscript', 'loading', 'stale'],
    since: '1.0.0',
    complexity: 'Depends on subcommand.',
    summary: 'Looks inside the server and makes it misbehave, for tests.',
    handler: debug,
  },
]);
