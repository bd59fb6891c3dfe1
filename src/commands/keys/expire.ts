/** Implements the commands on the expiry times (deadlines) of keys: the EXPIRE family, TTL and PERSIST. */

import { ReplyError } from '../../base/errors.ts';
import type { Argv } from '../../resp/argv.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { byLeaves } from '../collections/by-leaves.ts';
import { deadlineArgument, deleteKey } from '../core/args.ts';
import { type CommandContext, family, type Handler, RO_ACCESS, RW_UPDATE } from '../core/command.ts';
import {
  conditionFlag,
  conditionsHold,
  deadlineOfKey,
  type FoundKey,
  findForExpire,
  GT,
  LT,
  NX,
  setDeadline,
  XX,
} from '../core/deadlines.ts';

function readConditions(argv: Argv): number {
  let flags = 0;
  for (let i = 3; i < argv.argc; i++) {
    const flag = conditionFlag(argv, i);
    if (flag === 0) throw new ReplyError(`ERR Unsupported option ${argv.str(i)}`);
    flags |= flag;
  }
  if (flags & NX && flags & (XX | GT | LT)) {
    throw new ReplyError('ERR NX and XX, GT or LT options at the same time are not compatible');
  }
  if (flags & GT && flags & LT) throw new ReplyError('ERR GT and LT options at the same time are not compatible');
  return flags;
}

/** Replies that the deadline stays as it is. As in Redis, that still counts as a use of the key. */
function replyUnchanged({ keys, out }: CommandContext, { address, o }: FoundKey): void {
  if (address !== NOT_PACKED) keys.countRecordUse(address);
  else if (o !== null) keys.countObjectUse(o);
  out.int(0);
}

/**
 * @param seconds true if the time is in seconds, false if it is in ms
 * @param relative true if the time counts from now
 */
function expireHandler(name: string, seconds: boolean, relative: boolean): Handler {
  return (c) => {
    const { argv, keys, db } = c;
    const flags = readConditions(argv);
    const deadline = deadlineArgument(c, 2, seconds, relative, name, true);
    const found = findForExpire(c);
    const { address, o } = found;
    const isThere = address !== NOT_PACKED || o !== null;
    if (!isThere || (flags !== 0 && !conditionsHold(flags, deadlineOfKey(c, found), deadline))) {
      replyUnchanged(c, found);
      return;
    }
    if (deadline <= c.now) deleteKey(c, o ?? keys.peekForWrite(db, argv.str(1), c.slot(1))!);
    else {
      setDeadline(c, address, deadline);
      keys.listener.notify?.(db, 'expire', argv.str(1), 'g');
    }
    c.out.int(1);
  };
}

/** Returns the handler of TTL or a variant, which replies -2 for a missing key, and -1 for a key without a deadline. */
function ttlHandler(seconds: boolean, absolute: boolean): Handler {
  return (c: CommandContext) => {
    const { keys } = c;
    const { buf, offsets } = c.argv;
    const address = keys.findRecordWithoutUse(c.db, buf, offsets[2], offsets[3]);
    const o = address !== NOT_PACKED ? null : keys.findWithoutUse(c.db, c.argv.str(1), c.slot(1));
    const deadline = deadlineOfKey(c, { address, o });
    if (address === NOT_PACKED && o === null) c.out.int(-2);
    else if (deadline === 0) c.out.int(-1);
    else {
      const ms = absolute ? deadline : Math.max(0, deadline - c.now);
      c.out.int(seconds ? Math.floor((ms + 500) / 1000) : ms);
    }
  };
}

function persist(c: CommandContext): void {
  const { keys, db } = c;
  const found = findForExpire(c);
  if (deadlineOfKey(c, found) === 0) {
    replyUnchanged(c, found);
    return;
  }
  setDeadline(c, found.address, 0);
  keys.listener.notify?.(db, 'persist', c.argv.str(1), 'g');
  c.out.int(1);
}

const CONDITIONS = '[NX | XX | GT | LT]';

/** The fields that EXPIRE and its variants share. */
const SETS_DEADLINE = {
  arity: -3,
  flags: ['write', 'fast'],
  keys: RW_UPDATE,
  history: [['7.0.0', 'Added options: `NX`, `XX`, `GT` and `LT`.']],
} as const;

/** The fields that TTL and its variants share. */
const READS_DEADLINE = { arity: 2, flags: ['readonly', 'fast'], looks: true, keys: RO_ACCESS, syntax: 'key' } as const;

export const expireCommands = family({ group: 'generic', categories: ['keyspace'] }, [
  {
    ...SETS_DEADLINE,
    name: 'expire',
    summary: 'Gives a key a time to live (TTL) in seconds.',
    since: '1.0.0',
    syntax: `key seconds ${CONDITIONS}`,
    handler: byLeaves(expireHandler('expire', true, true)),
  },
  {
    ...SETS_DEADLINE,
    name: 'expireat',
    summary: 'Sets the time at which a key expires, in Unix seconds.',
    since: '1.2.0',
    syntax: `key unix-time-seconds ${CONDITIONS}`,
    handler: byLeaves(expireHandler('expireat', true, false)),
  },
  {
    ...READS_DEADLINE,
    name: 'expiretime',
    summary: 'Gives the time at which a key expires, in Unix seconds.',
    since: '7.0.0',
    handler: byLeaves(ttlHandler(true, true)),
  },
  {
    name: 'persist',
    arity: 2,
    flags: ['write', 'fast'],
    keys: RW_UPDATE,
    summary: "Takes a key's TTL away.",
    since: '2.2.0',
    syntax: 'key',
    handler: byLeaves(persist),
  },
  {
    ...SETS_DEADLINE,
    name: 'pexpire',
    summary: 'Gives a key a time to live (TTL) in milliseconds.',
    since: '2.6.0',
    syntax: `key milliseconds ${CONDITIONS}`,
    handler: byLeaves(expireHandler('pexpire', false, true)),
  },
  {
    ...SETS_DEADLINE,
    name: 'pexpireat',
    summary: 'Sets the time at which a key expires, in Unix milliseconds.',
    since: '2.6.0',
    syntax: `key unix-time-milliseconds ${CONDITIONS}`,
    handler: byLeaves(expireHandler('pexpireat', false, false)),
  },
  {
    ...READS_DEADLINE,
    name: 'pexpiretime',
    summary: 'Gives the time at which a key expires, in Unix milliseconds.',
    since: '7.0.0',
    handler: byLeaves(ttlHandler(false, true)),
  },
  {
    ...READS_DEADLINE,
    name: 'pttl',
    tips: ['nondeterministic_output'],
    summary: 'Gives the milliseconds that a key has left.',
    since: '2.6.0',
    history: [['2.8.0', 'Added the -2 reply.']],
    handler: byLeaves(ttlHandler(false, false)),
  },
  {
    ...READS_DEADLINE,
    name: 'ttl',
    tips: ['nondeterministic_output'],
    summary: 'Gives the seconds that a key has left.',
    since: '1.0.0',
    history: [['2.8.0', 'Added the -2 reply.']],
    handler: byLeaves(ttlHandler(true, false)),
  },
]);
