/** Implements the commands on several strings: MGET, MSET and their variants. */
import { keysTooLarge, ReplyError, wrongArity } from '../../base/errors.ts';
import { STRING } from '../../crdt/core/kinds.ts';
import { integerWithin } from '../core/args.ts';
import { type CommandContext, family } from '../core/command.ts';
import {
  KEEP,
  NX,
  optionalDeadline,
  options,
  readOptions,
  replaceWithString,
  replyRecord,
  replyValueOrNil,
  XX,
} from './strings.ts';

const TOO_FEW = new ReplyError('ERR wrong number of key-value pairs');
const MAX_KEYS = 2147483647;

/** The heap memory that each key of an MSET takes until it is packed, in bytes. */
const KEY_BYTES = 300;

/** Throws if the command writes so many keys that they would not fit into memory, however short they are. */
function checkCount({ argv, server: { memory } }: CommandContext): void {
  if ((argv.argc >> 1) * KEY_BYTES > memory.objects) throw keysTooLarge(memory.objects);
}

function mget(c: CommandContext): void {
  const { argv, keys, db, out } = c;
  const n = argv.argc - 1;
  out.array(n);
  for (let i = 1; i <= n; i++) {
    if (replyRecord(c, i)) continue;
    const found = keys.find(db, argv.str(i), c.slot(i));
    const o = found?.type === STRING ? found : null;
    if (o !== null) keys.countSiblings(o);
    replyValueOrNil(out, o);
  }
}

function mset(c: CommandContext): void {
  const { argv, keys, db } = c;
  if (argv.argc % 2 === 0) throw wrongArity('mset');
  checkCount(c);
  for (let i = 1; i < argv.argc; i += 2) keys.objectOf(db, argv.str(i), c.slot(i));
  setPairs(c, false);
  c.out.ok();
}

function msetnx(c: CommandContext): void {
  const { argv, keys, db } = c;
  if (argv.argc % 2 === 0) throw wrongArity('msetnx');
  checkCount(c);
  let exists = false;
  for (let i = 1; i < argv.argc; i += 2) if (keys.peek(db, argv.str(i), c.slot(i)) !== null) exists = true;
  if (!exists) setPairs(c, true);
  c.out.int(exists ? 0 : 1);
}

/** Sets all pairs of MSET or MSETNX. */
function setPairs(c: CommandContext, areNew: boolean): void {
  const { argv, keys, db } = c;
  for (let i = 1; i < argv.argc; i += 2) {
    const key = argv.str(i);
    const slot = c.slot(i);
    replaceWithString(c, key, slot, argv.str(i + 1), areNew ? null : 0);
    if (keys.listener.notify !== null) keys.listener.notify(db, 'set', key, '$');
  }
}

function msetex(c: CommandContext): void {
  const { argv, keys, db } = c;
  const end = 2 + 2 * integerWithin(argv, 1, 1, MAX_KEYS, 'ERR invalid numkeys value');
  if (end > argv.argc) throw TOO_FEW;
  checkCount(c);
  readOptions(argv, end, false, true);
  const { flags } = options;
  const given = optionalDeadline(c, 'msetex');
  let refused = false;
  for (let i = 2; i < end; i += 2) {
    const exists = keys.peek(db, argv.str(i), c.slot(i)) !== null;
    if ((flags & NX && exists) || (flags & XX && !exists)) refused = true;
  }
  if (refused) {
    c.out.int(0);
    return;
  }
  for (let i = 2; i < end; i += 2) {
    const key = argv.str(i);
    const slot = c.slot(i);
    replaceWithString(c, key, slot, argv.str(i + 1), flags & (KEEP | NX) && given === 0 ? null : given);
    if (given !== 0) keys.listener.notify?.(db, 'expire', key, 'g');
    keys.listener.notify?.(db, 'set', key, '$');
  }
  c.out.int(1);
}

// ---------------------------------------------------------------------- the table's part

export const multiStringCommands = family({ group: 'string', categories: ['string'] }, [
  {
    name: 'mget',
    arity: -2,
    flags: ['readonly', 'fast'],
    keys: [{ flags: ['RO', 'access'], begin: 1, range: { last: -1, step: 1 } }],
    summary: 'Gives the values of several string keys.',
    since: '1.0.0',
    complexity: 'O(N) where N is the number of keys to retrieve.',
    syntax: 'key [key ...]',
    tips: ['request_policy:multi_shard'],
    handler: mget,
  },
  {
    name: 'mset',
    arity: -3,
    flags: ['write', 'denyoom'],
    keys: [{ flags: ['OW', 'update'], begin: 1, range: { last: -1, step: 2 } }],
    blind: true,
    summary: 'Sets several keys at once.',
    since: '1.0.1',
    complexity: 'O(N) where N is the number of keys to set.',
    syntax: 'key value [key value ...]',
    tips: ['request_policy:multi_shard', 'response_policy:all_succeeded'],
    handler: mset,
  },
  {
    name: 'msetnx',
    arity: -3,
    flags: ['write', 'denyoom'],
    keys: [{ flags: ['OW', 'insert'], begin: 1, range: { last: -1, step: 2 } }],
    summary: 'Sets several keys at once, if none of them exists.',
    since: '1.0.1',
    complexity: 'O(N) where N is the number of keys to set.',
    syntax: 'key value [key value ...]',
    handler: msetnx,
  },
  {
    name: 'msetex',
    arity: -4,
    flags: ['write', 'denyoom'],
    keys: [{ flags: ['OW', 'update'], begin: 1, keynum: { at: 0, first: 1, step: 2 } }],
    summary: 'Sets several keys at once, with one TTL, and if all of them exist or none does.',
    since: '8.4.0',
    complexity: 'O(N) where N is the number of keys to set.',
    syntax:
      'numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]',
    tips: ['request_policy:multi_shard', 'response_policy:all_succeeded'],
    handler: msetex,
  },
]);
