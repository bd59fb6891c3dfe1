/**
 * Runs a command line that the user has typed into the console's page.
 *
 * Each line runs on a new connection, as the console's user. So a line cannot change the user or mode of another line
 * or delay the page's other requests, and no line is ever sent twice. The page remembers the selected database.
 * Commands that need a lasting connection are refused with an explanation, and the server decides about all other
 * commands.
 */

import type { Socket } from 'node:net';
import { splitInline } from '../../base/inline.ts';
import { BoundedConnection } from '../client/bounded-connection.ts';
import type { Words } from '../client/connection.ts';
import { Refused } from './http.ts';
import { type Nodes, TYPED_NAME } from './nodes.ts';
import type { OwnWork } from './own-work.ts';
import { replyText } from './reply-text.ts';

/** The maximum length of a line, in bytes. */
const MAX_LINE_BYTES = 1024 * 1024;
/** How long a command has for its reply, in ms. */
const REPLY_MS = 10_000;

export interface Ran {
  text: string;
  isError: boolean;
  /** True if the reply is longer than what is shown. */
  isCut: boolean;
  /** The database for the next line. */
  db: number;
}

const BLOCKS = 'waits for data, and a page could lose what it takes: use the form that does not block';

/** Why a command is refused, by its name or its first two words. */
const REFUSALS: readonly (readonly [RegExp, string])[] = [
  [/^b(lpop|rpop|rpoplpush|lmove|lmpop|zpopmin|zpopmax|zmpop)$/, BLOCKS],
  [/^([ps]?(un)?subscribe|monitor|p?sync)$/, 'is for a connection that keeps listening: use redis-cli'],
  [
    /^(auth|reset|hello .*)$/,
    'would change the user or the protocol: the console keeps those that it was started with',
  ],
  [/^(multi|exec|discard|watch|unwatch)$/, 'needs one connection for several lines: use EVAL, or redis-cli'],
  [/^wait(aof)?$/, 'waits for the writes of its connection, and each line here has a new one: use redis-cli'],
  [
    /^(quit|asking|readonly|readwrite|script debug|client (reply|tracking|caching|setname|setinfo|capa|no-evict|no-touch))$/,
    'changes its connection, and each line here has a new one: use redis-cli',
  ],
];

/** Returns true if XREAD or XREADGROUP has the option BLOCK. A group, consumer or stream may also be named BLOCK. */
function readBlocks([name, ...rest]: readonly string[]): boolean {
  if (name !== 'xread' && name !== 'xreadgroup') return false;
  for (let i = 0; i < rest.length && rest[i] !== 'streams'; i++) {
    if (rest[i] === 'block') return true;
    if (rest[i] === 'group') i += 2;
  }
  return false;
}

/** Returns why a command is refused, or null. The words must be in lower case. */
function refusalOf(words: readonly string[]): string | null {
  if (readBlocks(words)) return `${words[0].toUpperCase()} with BLOCK ${BLOCKS}`;
  for (const name of [words[0], words.slice(0, 2).join(' ')])
    for (const [names, reason] of REFUSALS) if (names.test(name)) return `${name.toUpperCase()} ${reason}`;
  return null;
}

/** The connection for one line. The commands that prepare it are the console's own work, but the line is not. */
class LineConnection extends BoundedConnection {
  readonly clientName = TYPED_NAME;
  private readonly ownWork: OwnWork;

  constructor(socket: Socket, ownWork: OwnWork) {
    super(socket);
    this.ownWork = ownWork;
  }

  override ask(timeoutMs: number, ...args: Words[]) {
    return this.ownWork.count(args.flat(), super.ask(timeoutMs, ...args));
  }
}

/**
 * Runs a line on a new connection.
 * @param line the command, with one character per byte, and quoted as for `redis-cli`
 */
export async function runLine(nodes: Nodes, address: string, db: number, line: string): Promise<Ran> {
  if (line.length > MAX_LINE_BYTES) throw new Refused(`a line may have ${MAX_LINE_BYTES / 1024} KB: use a client`);
  // Anything after a zero byte would be dropped silently.
  if (line.includes('\0')) throw new Refused('a zero byte is written as "\\x00"');
  const args = splitInline(line);
  if (args === null) throw new Refused('Invalid argument(s): a quote is not closed, or no blank follows it');
  if (args.length === 0) throw new Refused('the line has no command');
  const words = args.map((word) => word.toLowerCase());
  const refusal = refusalOf(words);
  if (refusal !== null) throw new Refused(refusal);
  const selects = words[0] === 'select';
  const { value, isCut } = await nodes.alone(
    address,
    selects ? 0 : db,
    (socket, ownWork) => new LineConnection(socket, ownWork),
    (node) =>
      node.send(REPLY_MS, args).catch((error: Error) => {
        throw new Error(`${error.message}: the command may have run`);
      }),
  );
  const isError = value.kind === 'error';
  const text = replyText(words.slice(0, 2).join(' '), value);
  return { text, isError, isCut, db: selects && !isError ? Number(args[1]) : db };
}
