/**
 * Reads all that a client can see on a server, as a list of commands with their replies. The list is recorded from an
 * old release, and the test sends the same commands to today's server. Text has one character for each byte.
 */
import { hash } from 'node:crypto';
import { HOST } from '../harness/clients.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { isAggregate, parseReply, type Reply } from '../harness/reply.ts';
import { atEnd, type Scope } from '../harness/scope.ts';

export type Command = (string | number)[];
export type Value = string | null | Value[];
export type Answer = [command: Command, reply: Value];

const DATABASES = 16;
/** A longer string is recorded as its length and its hash. */
const MAX_TEXT_BYTES = 1000;

function plain(reply: Reply): Value {
  if (isAggregate(reply)) return reply.items?.map(plain) ?? null;
  if (reply.text === null || reply.text.length <= MAX_TEXT_BYTES) return reply.text;
  return `${reply.text.length} bytes with SHA-256 ${hash('sha256', Buffer.from(reply.text, 'latin1'))}`;
}

const sorted = (list: Value[]) => list.toSorted((a, b) => (String(a) < String(b) ? -1 : 1));
const pairs = (list: Value[]) => list.flatMap((name, i) => (i % 2 === 0 ? [[name, list[i + 1]]] : []));

/** Reduces a reply to what the data determines: no order where Redis promises none, and no fields of later releases. */
const NORMAL_FORMS: Record<string, (reply: Value[]) => Value> = {
  KEYS: sorted,
  SMEMBERS: sorted,
  'FUNCTION LIST': sorted,
  'FT._LIST': sorted,
  HGETALL: (reply) => sorted(pairs(reply)),
  // The context is opaque, and its form may change.
  DGET: ([, siblings]) => siblings,
  // These are the name, the consumers, the pending entries and the last delivered id of each consumer group.
  'XINFO GROUPS': (groups) => groups.map((group) => group!.slice(0, 8)),
};

export class Client {
  private readonly connection: RawConnection;

  private constructor(connection: RawConnection) {
    this.connection = connection;
  }

  static async connect(scope: Scope, port: number): Promise<Client> {
    const connection = await RawConnection.connect(HOST, port);
    atEnd(scope, () => connection.close());
    return new Client(connection);
  }

  /** Sends commands as one pipeline, and returns the normal forms of their replies. Throws if a reply is an error. */
  async ask(commands: readonly Command[]): Promise<Answer[]> {
    const bytesOf = (command: Command) => encodeCommand(command.map((word) => Buffer.from(String(word), 'latin1')));
    this.connection.write(Buffer.concat(commands.map(bytesOf)));
    const answers: Answer[] = [];
    for (const command of commands) {
      const raw = await this.connection.next();
      if (/^[-<]/.test(raw)) throw new Error(`${command.slice(0, 3).join(' ')}: ${raw}`);
      const reply = plain(parseReply(raw));
      const normalise = NORMAL_FORMS[command[0]] ?? NORMAL_FORMS[`${command[0]} ${command[1]}`];
      answers.push([command, normalise?.(reply as Value[]) ?? reply]);
    }
    return answers;
  }

  /** Returns the names of the commands that the server has, in capitals. */
  async commands(): Promise<Set<string>> {
    const [[, entries]] = await this.ask([['COMMAND']]);
    return new Set((entries as string[][]).map(([name]) => name.toUpperCase()));
  }
}

/** The commands that read a key of each type. */
const READS: Record<string, (key: string) => Command[]> = {
  // The bytes of a HyperLogLog include a cached count, which a read may change.
  string: (key) => (key.endsWith(':hll') ? ['PFCOUNT'] : ['GET', 'DGET']).map((name) => [name, key]),
  hash: (key) => [
    ['HGETALL', key],
    ['HPEXPIRETIME', key, 'FIELDS', 3, 'f0', 'f2', 'f3'],
  ],
  list: (key) => [['LRANGE', key, 0, -1]],
  set: (key) => [['SMEMBERS', key]],
  zset: (key) => [['ZRANGE', key, 0, -1, 'WITHSCORES']],
  stream: (key) => [
    ['XRANGE', key, '-', '+'],
    ['XINFO', 'GROUPS', key],
    ['XPENDING', key, 'workers'],
  ],
  'ReJSON-RL': (key) => [['JSON.GET', key]],
  'MBbloom--': (key) => [
    ['BF.MEXISTS', key, 'rows', 'journal', 'never added'],
    ['BF.CARD', key],
  ],
};

/** The commands that read the functions and the index of `writes.ts`. */
const OTHER_READS: Command[] = [
  ['FUNCTION', 'LIST', 'WITHCODE'],
  ['FCALL', 'rows', 0],
  ['FCALL', 'journal', 0],
  ['FT._LIST'],
  ['FT.SEARCH', 'books', '@year:[1990 2010]', 'NOCONTENT', 'SORTBY', 'year'],
  ['FT.SEARCH', 'books', 'dynamo @tags:{paper}', 'NOCONTENT', 'SORTBY', 'year'],
];

/**
 * Reads every key of every database, and then the functions and indexes. Commands that the server lacks are left out.
 */
export async function allAnswers(client: Client): Promise<Answer[]> {
  const known = await client.commands();
  const answers: Answer[] = [];
  const ask = async (command: Command) => {
    if (!known.has(String(command[0]))) return null;
    const [answer] = await client.ask([command]);
    answers.push(answer);
    return answer[1];
  };
  for (let db = DATABASES - 1; db >= 0; db--) {
    await ask(['SELECT', db]);
    for (const key of (await ask(['KEYS', '*'])) as string[]) {
      const type = String(await ask(['TYPE', key]));
      if (!(type in READS)) throw new Error(`${key} has the type ${type}; add the commands that read it to READS`);
      for (const command of [...READS[type](key), ['PEXPIRETIME', key]]) await ask(command);
    }
  }
  for (const command of OTHER_READS) await ask(command);
  return answers;
}
