/**
 * The internal commands that run one coordinator's *part* of a split read (`server/routing/split-reads`), and the format
 * of their requests and replies. There is one for each of MGET, EXISTS and TOUCH.
 *
 *     request  the name, the header of `writeRequest` as one argument, and the keys
 *     reply    u8 status, u32 tag and u53 number of a new mark, u32 microseconds of the run, and under the status
 *              `ANSWERED` the reply that the public command gives for these keys
 *
 * Invariant: a part is answered only if its keys look now as they did when this node gave out the request's mark, and
 * as they do by the origin's time.
 */
import { ByteReader, type ByteWriter, putU32, putU53, u32At, u53At } from '../../base/bytes.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { Argv } from '../../resp/argv.ts';
import { ChangeNumbers } from '../../store/keyspace/change-numbers.ts';
import { COUNTED_EXPIRES } from '../../store/memory/stored-key.ts';
import { byLeaves, usesLeaves } from '../collections/by-leaves.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { isSplitRead, partsOf } from '../core/table.ts';

/** A part with more bytes of values is not answered, because the parts of a whole pipeline are in flight together. */
export const MAX_PART_BYTES = tunable('read-part-bytes', 256 * 1024, 4);

/** The statuses of a part. Neither an error nor a status of forwarding begins with one of these bytes. */
export const [ANSWERED, CHANGED, TOO_LARGE] = [1, 2, 3];
export const REPLY_HEADER_BYTES = 16;
const REQUEST_HEADER_BYTES = 28;
const FIRST_KEY = 2;

/** A position in the changes of one coordinator (`store/keyspace/change-numbers`). */
export interface Mark {
  readonly tag: number;
  readonly number: number;
}

/** Stands for the mark of a coordinator that has not given one yet. */
export const NO_MARK: Mark = { tag: 0, number: 0 };

/** What all parts of one round have in common. The origin is the node that has split the read. */
export interface Terms {
  /** The origin's time, in ms since 1970. */
  readonly now: number;
  /** The index and the flush floor of the database that the client has selected, at the origin. */
  readonly dbIndex: number;
  readonly floor: number;
  /** True if a key of any part matches `majority-keys`. */
  readonly needsMajority: boolean;
}

export const partNameOf = (name: string) => `${name}-part`;

/** Writes a part in the form that `Argv.read` reads. Its keys are the arguments of `whole` at these positions. */
export function writeRequest(
  w: ByteWriter,
  name: string,
  mark: Mark,
  terms: Terms,
  { buf, offsets }: Argv,
  positions: readonly number[],
): void {
  w.varint(FIRST_KEY + positions.length);
  w.str(name);
  w.varint(REQUEST_HEADER_BYTES);
  w.u8(Number(terms.needsMajority));
  w.u32(mark.tag);
  w.u53(mark.number);
  w.f64(terms.now);
  w.u8(terms.dbIndex);
  w.u53(terms.floor);
  for (const i of positions) {
    w.varint(offsets[2 * i + 1] - offsets[2 * i]);
    w.copy(buf, offsets[2 * i], offsets[2 * i + 1]);
  }
}

function readRequest(argv: Argv): Mark & Terms {
  const r = new ByteReader(argv.buf, argv.offsets[2], argv.offsets[3]);
  return { needsMajority: r.u8() === 1, tag: r.u32(), number: r.u53(), now: r.f64(), dbIndex: r.u8(), floor: r.u53() };
}

export function needsMajority(part: Argv): boolean {
  return readRequest(part).needsMajority;
}

/** Returns the header of the reply at `at`, or null if the reply is an error. */
export function readReply(buf: Buffer, at: number): (Mark & { status: number; microseconds: number }) | null {
  const status = buf[at];
  if (status !== ANSWERED && status !== CHANGED && status !== TOO_LARGE) return null;
  return { status, tag: u32At(buf, at + 1), number: u53At(buf, at + 5), microseconds: u32At(buf, at + 12) };
}

/**
 * Returns this node's numbers of changes. They begin with the first part, so a node without split reads pays nothing.
 * They begin anew with the routes, because a mark proves nothing about the writes of another coordinator.
 */
function changeNumbersOf({ keys, server }: CommandContext): ChangeNumbers {
  const { epoch } = server.routing!.cluster.routes;
  if (keys.changeNumbers?.epoch !== epoch)
    keys.changeNumbers = new ChangeNumbers(server.random.bytes(4).readUInt32LE(0) || 1, epoch);
  return keys.changeNumbers;
}

/**
 * Decides whether the part can be answered. It loads the keys whatever the status, because replicas compare them.
 * @param givesValues True if the reply has the keys' values.
 */
function statusOf(c: CommandContext, numbers: ChangeNumbers, givesValues: boolean): number {
  const { argv, keys, db } = c;
  const { buf, offsets } = argv;
  const { status, readiness } = c.server.routing!.cluster;
  const request = readRequest(argv);
  let isSame = request.tag === numbers.tag && request.dbIndex === db.index;
  isSame &&= request.floor === db.floor || breaks.ignoresFloorOfRead;
  let bytes = 0;
  for (let i = FIRST_KEY; i < argv.argc; i++) {
    const [start, end, slot] = [offsets[2 * i], offsets[2 * i + 1], c.slot(i)];
    const partition = keys.partitionOf(slot);
    const found = keys.inspect(db, buf, start, end, slot);
    let deadline = 0;
    if (typeof found === 'number') {
      if (keys.packed.flags(found) & COUNTED_EXPIRES) deadline = keys.packed.deadline(found);
      bytes += keys.packed.valueBytes(found);
    } else if (found !== null) {
      deadline = found.deadline;
      bytes += typeof found.value === 'string' ? found.value.length : found.length;
    }
    isSame &&= !numbers.hasChanged(buf, start, end, request.number) || breaks.ignoresChangeNumbers;
    isSame &&= deadline > request.now === deadline > keys.scope.now || breaks.ignoresTimeOfRead;
    isSame &&= !keys.isLogged(slot) && status.mayGrant(partition) && !readiness.awaitsHandover(partition);
  }
  if (givesValues && MAX_PART_BYTES.isExceededBy(bytes)) return TOO_LARGE;
  return isSame ? ANSWERED : CHANGED;
}

/** Runs a part with the handler of its public command, which takes the header for the command's name. */
function runPart(c: CommandContext, { handler }: CommandSpec, givesValues: boolean): void {
  const { argv, out } = c;
  const { clock } = c.server;
  const started = clock.monotonic();
  const numbers = changeNumbersOf(c);
  const status = statusOf(c, numbers, givesValues);
  out.ensure(REPLY_HEADER_BYTES);
  const at = out.pos;
  out.pos += REPLY_HEADER_BYTES;
  if (status === ANSWERED) {
    c.argv = argv.part(1, argv.argc - 1);
    try {
      handler(c);
    } finally {
      c.argv = argv;
    }
  }
  const { buf } = out;
  buf[at] = status;
  const timeAt = putU53(buf, putU32(buf, at + 1, numbers.tag), numbers.mark());
  putU32(buf, timeAt, Math.round(1000 * (clock.monotonic() - started)));
}

/** Returns the table entries for the parts of those commands that are split reads. */
export function readPartCommands(specs: readonly CommandSpec[]): CommandSpec[] {
  return specs.filter(isSplitRead).map((spec) => {
    const givesValues = partsOf(spec) === 'list';
    const run = (c: CommandContext) => runPart(c, spec, givesValues);
    return {
      ...spec,
      name: partNameOf(spec.name),
      internal: spec.name,
      isReadPart: true,
      arity: -(FIRST_KEY + 1),
      flags: [...spec.flags, 'skip_monitor', 'skip_slowlog'],
      keys: [{ ...spec.keys![0], begin: FIRST_KEY }],
      tips: [],
      coordinated: true,
      asSent: (_, argv) => Argv.from([spec.name, argv.part(FIRST_KEY, argv.argc - FIRST_KEY)]),
      handler: usesLeaves(spec) ? byLeaves(run) : run,
    };
  });
}
