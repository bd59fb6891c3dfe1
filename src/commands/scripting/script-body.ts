/**
 * Writes and reads the arguments of a script's *body*, the internal command that runs in place of EVAL, EVALSHA or
 * FCALL. A body travels between nodes, so its form is a part of the bus protocol.
 *
 * Most bodies run once and are never kept. They are therefore written into one reused buffer, and are valid only while
 * their command is being dispatched, like the arguments that the parser supplies. Whoever keeps a body copies it.
 */
import { copyBytes, putText, workBuffer } from '../../base/bytes.ts';
import { Argv, type KeyList } from '../../resp/argv.ts';
import type { CommandContext, NeededKey } from '../core/command.ts';

/** The suffix that turns the name of a command into the name of its body. */
export const BODY = '|body';

/**
 * A body's arguments are its name, the number of unnamed keys, the database and name of each such key, and then these.
 * The named keys and ARGV follow.
 */
export const DB = 0;
const SHA = 1;
export const SEED = 2;
// Argument 3 is the time at which the script arrived. No node reads it, but 0.11.0 expects `KEYS` behind it.
export const KEYS = 4;
export const FIRST_KEY = 5;

/** Returns the index of the argument `DB`. */
export const fixedAt = (argv: Argv) => 2 + 2 * argv.int(1);

/** The names of recently called scripts and functions, by a hash of their first bytes. Longer names are not kept. */
const recentNames: string[] = Array.from({ length: 256 }, () => '');
const MAX_RECENT_NAME_BYTES = 64;

/**
 * Returns argument `i`, which names a script or function. A name that was seen recently is the same string again, which
 * saves decoding it and hashing it for each lookup.
 */
export function nameAt(argv: Argv, i: number): string {
  const { buf, offsets } = argv;
  const start = offsets[2 * i];
  const length = offsets[2 * i + 1] - start;
  if (length < 2 || length > MAX_RECENT_NAME_BYTES) return argv.str(i);
  const slot = (buf[start] * 31 + buf[start + 1] + length) & 255;
  return argv.equals(i, recentNames[slot]) ? recentNames[slot] : (recentNames[slot] = argv.str(i));
}

/** Identifies the called script or function, with the data that it needs on whichever node runs it. */
export interface Called {
  name: string;
  /** The encoded ACL rules of a restricted user (`User.encode`), or null for a user with all rights. */
  rights: string | null;
  /** The renamings of commands at the client's node (`CommandNames.text`), or null if there are none. */
  names: string | null;
}

/**
 * The rights follow the script's name. The names of commands are written as a last selector that allows nothing:
 * a forwarded command has no other place for them.
 */
const NAMES_BEGIN = ',["resetkeys","~';
const NAMES_END = '"]]';
const ALL_RIGHTS = '["",["~*","&*","+@all"]]';

export function calledText({ name, rights, names }: Called): string {
  if (names === null) return name + (rights ?? '');
  return name + (rights ?? ALL_RIGHTS).slice(0, -1) + NAMES_BEGIN + names + NAMES_END;
}

export function scriptOf(argv: Argv): Called {
  const text = nameAt(argv, fixedAt(argv) + SHA);
  const at = text.indexOf('[');
  if (at < 0) return { name: text, rights: null, names: null };
  const name = text.slice(0, at);
  const end = text.indexOf(NAMES_BEGIN, at);
  if (end < 0) return { name, rights: text.slice(at), names: null };
  const rights = `${text.slice(at, end)}]`;
  const names = text.slice(end + NAMES_BEGIN.length, -NAMES_END.length);
  return { name, rights: rights === ALL_RIGHTS ? null : rights, names };
}

export function withRights(argv: Argv, rights: string | null): Argv {
  const at = fixedAt(argv) + SHA;
  const text = calledText({ ...scriptOf(argv), rights });
  return Argv.from([argv.part(0, at), text, argv.part(at + 1, argv.argc - at - 1)]);
}

export function asSent({ server }: CommandContext, argv: Argv): Argv {
  const name = argv.str(0).slice(0, -BODY.length);
  const which = scriptOf(argv).name;
  const isSource = ['eval', 'eval_ro'].includes(name.toLowerCase());
  const given = isSource ? (server.scripts.cache.sourceOf(which)?.toString('latin1') ?? which) : which;
  const keys = fixedAt(argv) + KEYS;
  return Argv.from([name, given, argv.part(keys, argv.argc - keys)]);
}

/** The keys of a script's body: first the unnamed ones, and then the named ones. */
class ScriptKeys implements KeyList {
  readonly positions: number[];
  /** The named keys are the arguments [first, end), and are all in the database `db`. */
  private readonly first: number;
  private readonly end: number;
  private readonly db: number;
  /** The databases of the unnamed keys, or null if there are none. */
  private readonly unnamed: number[] | null = null;

  constructor(argv: Argv, fixed: number) {
    this.first = fixed + FIRST_KEY;
    this.end = this.first + argv.int(fixed + KEYS);
    this.db = argv.int(fixed + DB);
    for (let i = 2; i < fixed; i += 2) (this.unnamed ??= []).push(argv.int(i));
    this.positions = positionsOf(fixed, this.first, this.end);
  }

  databaseAt(i: number): number | undefined {
    if (i >= this.first) return i < this.end ? this.db : undefined;
    return i >= 3 && i % 2 === 1 ? this.unnamed?.[(i - 3) >> 1] : undefined;
  }
}

export function keysOfBody(argv: Argv): readonly number[] {
  return (argv.keyList ??= new ScriptKeys(argv, fixedAt(argv))).positions;
}

function positionsOf(fixed: number, first: number, end: number): number[] {
  // The first `push` would make room for sixteen more positions.
  if (fixed === 2 && end === first + 1) return [first];
  const positions: number[] = [];
  for (let i = 3; i < fixed; i += 2) positions.push(i);
  for (let i = first; i < end; i++) positions.push(i);
  return positions;
}

/** Adds keys to the list at the front of the body of a script or transaction. `tokens` follow each key. */
export function withKeys(argv: Argv, more: readonly NeededKey[], tokens: readonly string[] = []): Argv {
  const list: (string | Argv)[] = [argv.str(0), String(argv.int(1) + more.length)];
  for (const [db, key] of more) {
    list.push(String(db), key);
    for (const token of tokens) list.push(token);
  }
  list.push(argv.part(2, argv.argc - 2));
  return Argv.from(list);
}

/** A body with more bytes or more arguments than this gets memory of its own. */
const REUSED_BYTES = 16 * 1024;
const REUSED_ARGUMENTS = 256;
/** A body has this many more arguments than its command. Without the script's name they take at most ADDED_BYTES. */
const ADDED_ARGUMENTS = 4;
const ADDED_BYTES = 64;

const reusedBytes = workBuffer(REUSED_BYTES);
const reusedOffsets = new Int32Array(2 * REUSED_ARGUMENTS);
const reused = new Argv(0);

/** Returns a list with room for a body. The server's own scripts may begin while another body is in use. */
function emptyBody(c: CommandContext, argc: number, bytes: number): Argv {
  const mayReuse = c.client.origin === 'connection' && c.whole === c.argv;
  if (!mayReuse || argc > REUSED_ARGUMENTS || bytes > REUSED_BYTES) {
    const own = new Argv(argc);
    own.buf = Buffer.allocUnsafe(bytes);
    return own;
  }
  reused.buf = reusedBytes;
  reused.offsets = reusedOffsets;
  reused.argc = 0;
  reused.keyList = null;
  return reused;
}

/** Returns the offset at which the next argument of an unfinished body begins. */
const endOf = ({ offsets, argc }: Argv) => (argc === 0 ? 0 : offsets[2 * argc - 1]);

/** Adds the argument whose bytes have been written up to offset `end`. */
function endArgument(body: Argv, end: number): void {
  body.offsets[2 * body.argc] = endOf(body);
  body.offsets[2 * body.argc++ + 1] = end;
}

/** Writes argument `i` of a command behind the arguments of a body, and returns where it ends. */
function putArgument(body: Argv, { buf, offsets }: Argv, i: number): number {
  return copyBytes(body.buf, endOf(body), buf, offsets[2 * i], offsets[2 * i + 1]);
}

/** Adds a non-negative integer as the next argument. */
function addInteger(body: Argv, n: number): void {
  let end = endOf(body) + 1;
  for (let power = 10; power <= n; power *= 10) end++;
  for (let at = end - 1, start = endOf(body); at >= start; at--) {
    const rest = Math.floor(n / 10);
    body.buf[at] = 48 + (n - 10 * rest);
    n = rest;
  }
  endArgument(body, end);
}

/**
 * Returns the body of the current command.
 * @param called the result of `calledText`, or null if that equals the command's first argument
 */
export function writeBody(c: CommandContext, db: number, called: string | null, seed: number, timeMs: number): Argv {
  const { argv } = c;
  let bytes = ADDED_BYTES + argv.len(0) + (called?.length ?? argv.len(1));
  for (let i = 2; i < argv.argc; i++) bytes += argv.len(i);
  const body = emptyBody(c, argv.argc + ADDED_ARGUMENTS, bytes);
  endArgument(body, putText(body.buf, putArgument(body, argv, 0), BODY));
  addInteger(body, 0);
  addInteger(body, db);
  endArgument(body, called === null ? putArgument(body, argv, 1) : putText(body.buf, endOf(body), called));
  addInteger(body, seed);
  addInteger(body, timeMs);
  for (let i = 2; i < argv.argc; i++) endArgument(body, putArgument(body, argv, i));
  return body;
}
