/**
 * Implements HyperLogLogs, which estimate the number of distinct elements
 * (https://redis.io/docs/latest/commands/?group=hyperloglog). They are stored as strings (`crdt/strings/hyperloglog`).
 * If both sides of a network partition add elements to the same key, the merged result is the union.
 */

import { copyOf } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import type { Edit } from '../../crdt/strings/edits.ts';
import {
  type ByteAt,
  countOf,
  DamagedHllError,
  HyperLogLog,
  hasCounted,
  isDense,
  MAX_HLL_BYTES,
  REGISTERS,
} from '../../crdt/strings/hyperloglog.ts';
import { NEEDS_OBJECT, type RecordAddress } from '../../store/memory/slab.ts';
import { RAW, type StoredKey } from '../../store/memory/stored-key.ts';
import { type CommandContext, family, type Handler, keyAt, RW_INSERT } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { checkRepeats } from '../core/size-limits.ts';

const NOT_ONE = new ReplyError('WRONGTYPE Key is not a valid HyperLogLog string value.');
const DAMAGED = new ReplyError('INVALIDOBJ Corrupted HLL object detected');

function hllOf(c: CommandContext, o: StoredKey | null): HyperLogLog | null {
  if (o === null) return null;
  return hllFrom(c, o.bytes === null ? Buffer.from(o.text(), 'latin1') : Buffer.from(o.bytes.subarray(0, o.length)));
}

/** Returns a copy of the HyperLogLog in a packed string. */
function hllIn(c: CommandContext, address: RecordAddress): HyperLogLog {
  const { packed } = c.keys;
  const start = packed.valueStart(address);
  return hllFrom(c, copyOf(packed.bytes(address), start, start + packed.valueBytes(address)));
}

function hllFrom(c: CommandContext, bytes: Buffer): HyperLogLog {
  if (!HyperLogLog.isHyperLogLog(bytes)) throw NOT_ONE;
  return new HyperLogLog(bytes, c.server.config.num('hll-sparse-max-bytes'));
}

/** Returns the HyperLogLog in argument i for reading, or null if the key does not exist. */
function readHll(c: CommandContext, i: number): HyperLogLog | null {
  return hllOf(c, c.keys.findString(c.db, c.argv.str(i), c.slot(i)));
}

/** Writes the whole HyperLogLog to the key in argument i, which keeps its deadline. */
function writeHll({ argv, keys, db }: CommandContext, i: number, hll: HyperLogLog): void {
  keys.strings.setKeepingDeadline(db, argv.str(i), argv.slot(i, keys.groups), hll.bytes.latin1Slice()).flags |= RAW;
}

/**
 * Writes only the registers that have been raised. Returns false if the caller must write the whole value instead.
 * @param address the key's record, if the caller has it from `Keyspace.editableString`
 */
function writeRaised(
  c: CommandContext,
  i: number,
  hll: HyperLogLog,
  makesDense: boolean,
  address = NEEDS_OBJECT,
): boolean {
  const { argv, keys, db } = c;
  if (!keys.writesChanges) return false;
  const sparseBytes = Math.min(c.server.config.num('hll-sparse-max-bytes'), MAX_HLL_BYTES);
  const edit: Edit = { kind: 'raise', registers: hll.raised, sparseBytes, makesDense };
  const slot = c.slot(i);
  return (
    keys.packedStringEdits.write(db, argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1], slot, address, edit) ||
    keys.stringEdits.write(db, argv.str(i), slot, [edit]) !== null
  );
}

/** Wraps a handler so that it reports a damaged HyperLogLog with Redis's error. */
function reportingDamage(handler: Handler): Handler {
  return (c) => {
    try {
      handler(c);
    } catch (error) {
      throw error instanceof DamagedHllError ? DAMAGED : error;
    }
  };
}

/**
 * Returns true if the key is a dense HyperLogLog that PFADD's elements do not change. The check avoids copying the 12
 * KB value.
 * @param address the key's record if the key is packed
 * @param o the key's object otherwise
 */
function hasCountedAll(
  { argv, keys: { packed } }: CommandContext,
  address: RecordAddress,
  o: StoredKey | null,
): boolean {
  let byteAt: ByteAt;
  if (o?.bytes) {
    const { bytes } = o;
    byteAt = (i) => bytes[i];
  } else if (o !== null) {
    const text = o.text();
    byteAt = (i) => text.charCodeAt(i);
  } else if (address > 0) {
    const bytes = packed.bytes(address);
    const start = packed.valueStart(address);
    byteAt = (i) => bytes[start + i];
  } else return false;
  if (!isDense(byteAt, o?.size() ?? packed.valueBytes(address))) return false;
  for (let i = 2; i < argv.argc; i++)
    if (!hasCounted(byteAt, argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1])) return false;
  return true;
}

function pfadd(c: CommandContext): void {
  const { argv, out, keys, db } = c;
  const { buf, offsets } = argv;
  const slot = c.slot(1);
  const address = keys.editableString(db, buf, offsets[2], offsets[3], slot);
  const found = address === NEEDS_OBJECT ? keys.findStringForWrite(db, argv.str(1), slot) : null;
  if (hasCountedAll(c, address, found)) {
    out.int(0);
    return;
  }
  const old = address > 0 ? hllIn(c, address) : hllOf(c, found);
  const hll = old ?? new HyperLogLog(null, c.server.config.num('hll-sparse-max-bytes'));
  const wasDense = old?.isDense ?? false;
  let changed = old === null;
  for (let i = 2; i < argv.argc; i++)
    if (hll.add(argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1])) changed = true;
  if (changed) {
    hll.invalidateCount();
    const isWritten =
      writeRaised(c, 1, hll, false, address) ||
      keys.strings.setDerivedBytes(db, buf, offsets[2], offsets[3], slot, address, hll.bytes);
    if (!isWritten) {
      const o = wasDense ? keys.objectOf(db, argv.str(1), slot) : null;
      if (o === null || !keys.strings.raiseRegisters(db, o, hll.raised, hll.bytes.latin1Slice())) writeHll(c, 1, hll);
    }
    keys.listener.notify?.(db, 'pfadd', argv.str(1), '$');
  }
  out.int(changed ? 1 : 0);
}

/** The counts that this node has computed in a cluster. Each is valid for one causal context of its key. */
const counts = new WeakMap<StoredKey, { contextHash: number; count: number }>();

/**
 * Returns the estimate for the key in argument 1, and caches it. A single node stores the count in the string, where
 * clients see it as in Redis. In a cluster that write would outlive a concurrent `DEL`, so the count stays in memory.
 */
function countOne(c: CommandContext): number {
  const o = c.keys.findString(c.db, c.argv.str(1), c.slot(1));
  if (o === null) return 0;
  const known = counts.get(o);
  if (known?.contextHash === o.contextHash() && !c.keys.isSoleMember && o.changes === null) return known.count;
  const hll = hllOf(c, o)!;
  const count = hll.count();
  if (hll.isStale && c.keys.isSoleMember) {
    hll.setCount(count);
    c.server.tracking.writeBeforeRead(c.client, o.key, () => writeHll(c, 1, hll));
  } else if (hll.isStale && o.changes === null) counts.set(o, { contextHash: o.contextHash(), count });
  return count;
}

function pfcount(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.argc === 2) {
    out.int(countOne(c));
    return;
  }
  checkRepeats(c, 1, argv.argc, REGISTERS);
  const registers = new Uint8Array(REGISTERS);
  for (let i = 1; i < argv.argc; i++) readHll(c, i)?.registers(registers);
  out.int(countOf(registers));
}

function pfmerge(c: CommandContext): void {
  const { argv, out, keys, db } = c;
  checkRepeats(c, 1, argv.argc, REGISTERS);
  const registers = new Uint8Array(REGISTERS);
  let dense = false;
  for (let i = argv.argc - 1; i > 0; i--) {
    const hll = readHll(c, i);
    hll?.registers(registers);
    if (hll?.isDense) dense = true;
  }
  const target = readHll(c, 1) ?? new HyperLogLog(null, c.server.config.num('hll-sparse-max-bytes'));
  if (dense) target.makeDense();
  registers.forEach((value, i) => {
    if (value > 0) target.raise(i, value);
  });
  target.invalidateCount();
  if (!writeRaised(c, 1, target, dense)) writeHll(c, 1, target);
  keys.listener.notify?.(db, 'pfadd', argv.str(1), '$');
  out.ok();
}

// ---------------------------------------------------------------------- debugging commands

function pfdebug(c: CommandContext): void {
  const { argv, out } = c;
  const hll = hllOf(c, c.keys.findStringForWrite(c.db, argv.str(2), c.slot(2)));
  if (hll === null) throw new ReplyError('ERR The specified key does not exist');
  const wasDense = hll.isDense;
  if (argv.is(1, 'GETREG')) replyValue(out, [...hll.registers()]);
  else if (argv.is(1, 'DECODE')) {
    if (wasDense) throw new ReplyError('ERR HLL encoding is not sparse');
    const runs: string[] = [];
    hll.eachRun(({ value, length, bytes }) =>
      runs.push(value > 0 ? `v:${value},${length}` : `${bytes === 2 ? 'Z' : 'z'}:${length}`),
    );
    out.bulk(runs.join(' '));
  } else if (argv.is(1, 'ENCODING')) out.simple(wasDense ? 'dense' : 'sparse');
  else if (argv.is(1, 'TODENSE')) out.int(wasDense ? 0 : 1);
  else throw new ReplyError(`ERR Unknown PFDEBUG subcommand '${argv.str(1)}'`);
  if (wasDense || !(argv.is(1, 'TODENSE') || argv.is(1, 'GETREG'))) return;
  hll.makeDense();
  if (!writeRaised(c, 2, hll, true)) writeHll(c, 2, hll);
}

const TEST_ELEMENTS = 20_000;

/** Checks that the sparse and the dense form give the same estimate, and that it is close to the true number. */
function pfselftest(c: CommandContext): void {
  const sparse = new HyperLogLog();
  const dense = new HyperLogLog();
  dense.makeDense();
  for (let i = 1; i <= TEST_ELEMENTS; i++) {
    const element = Buffer.from(String(i));
    sparse.add(element, 0, element.length);
    dense.add(element, 0, element.length);
    if (i % 1000 !== 0) continue;
    const n = dense.count();
    if (sparse.count() !== n) throw new ReplyError('ERR TESTFAILED dense/sparse disagree');
    if (Math.abs(n - i) > i * 0.05) throw new ReplyError(`ERR TESTFAILED Too big error. card:${i} count:${n}`);
  }
  c.out.ok();
}

// ---------------------------------------------------------------------- the table's part

export const hyperLogLogCommands = family({ group: 'hyperloglog', categories: ['hyperloglog'], since: '2.8.9' }, [
  {
    name: 'pfadd',
    arity: -2,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_INSERT,
    summary: 'Adds elements to a HyperLogLog.',
    complexity: 'O(1) to add every element.',
    syntax: 'key [element [element ...]]',
    handler: reportingDamage(pfadd),
  },
  {
    name: 'pfcount',
    arity: -2,
    flags: ['readonly'],
    alsoWrites: true,
    keys: [
      {
        flags: ['RW', 'access'],
        begin: 1,
        range: { last: -1, step: 1 },
        notes: 'RW because it may change the internal representation of the key, and propagate to replicas',
      },
    ],
    summary: 'Tells about how many different elements there have been, in all of several HyperLogLogs.',
    complexity:
      'O(1) with a very small average constant time when called with a single key. O(N) with N being the number of keys, and much bigger constant times, when called with multiple keys.',
    syntax: 'key [key ...]',
    handler: reportingDamage(pfcount),
  },
  {
    name: 'pfdebug',
    arity: 3,
    flags: ['write', 'denyoom', 'admin'],
    keys: [keyAt(2, 'RW', 'access')],
    summary: 'Shows how a HyperLogLog is kept.',
    complexity: 'N/A',
    syntax: 'subcommand key',
    handler: reportingDamage(pfdebug),
  },
  {
    name: 'pfmerge',
    arity: -2,
    flags: ['write', 'denyoom'],
    keys: [keyAt(1, 'RW', 'access', 'insert'), { flags: ['RO', 'access'], begin: 2, range: { last: -1, step: 1 } }],
    summary: 'Puts the union of HyperLogLogs into one.',
    complexity: 'O(N) to merge N HyperLogLogs, but with high constant times.',
    syntax: 'destkey [sourcekey [sourcekey ...]]',
    handler: reportingDamage(pfmerge),
  },
  {
    name: 'pfselftest',
    arity: 1,
    flags: ['admin'],
    summary: 'Tests whether counting counts.',
    complexity: 'N/A',
    handler: pfselftest,
  },
]);
