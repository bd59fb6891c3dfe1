/**
 * A client of the simulated cluster. It has its own host and one connection, and sends one command or pipeline at a
 * time.
 *
 * Each outcome records what the client may conclude. `ok` means that the server has replied. `error` means that the
 * server has guaranteed that nothing was done. `unknown` means that the command may have taken effect, or may still do
 * so. Any doubtful case is `unknown`.
 */

import RedisParser from 'redis-parser';
import { encode } from '../../connect/wire/values.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import type { Connection } from '../../ports/transport.ts';
import type { SimNetwork } from './network.ts';
import { SeededRandom } from './random.ts';
import type { VirtualTime } from './time.ts';
import { hangUpInTurns, SimTransport } from './transport.ts';

export type Reply = string | number | null | Reply[];

export type Outcome =
  { kind: 'ok'; reply: Reply } | { kind: 'error'; message: string } | { kind: 'unknown'; message: string };

/** Error replies that promise that nothing was done and nothing will be, apart from those that clients repeat. */
const CERTAIN =
  /^(ERR (?!internal|the script or transaction may)|WRONGTYPE|BADCONTEXT|TOOMANYSIBLINGS|MISCONF|NOAUTH|NOPERM|DENIED|BUSY )/;
/**
 * The codes after which go-redis sends a command again. The server's own list is not used, because it is under test.
 */
const REPEATED = /^(NOREPLICAS|TRYAGAIN|CLUSTERDOWN|LOADING|READONLY|MASTERDOWN|MOVED) /;
/** `SimClient.persist` repeats a command at most this many times. */
const MAX_REPEATS = 2;

const isRepeated = (outcome: Outcome) => outcome.kind === 'error' && REPEATED.test(outcome.message);

interface Waiting {
  settle(outcome: Outcome): void;
}

export class SimClient {
  readonly name: string;
  private readonly time: PausableTime;
  private readonly transport: SimTransport;
  private readonly hangUp: (connection: Connection) => void;
  private connection: Connection | null = null;
  private target = '';
  /** Number of connections it has had. */
  connections = 0;
  /** Called for messages that were not requested, and when the connection is lost. */
  onMessage: (message: Reply) => void = () => {};
  onLost: () => void = () => {};
  /**
   * If this is set, a connection stays open after a timeout until its late replies have come. The set holds a
   * description of each pipeline that still waits.
   */
  overdue: Set<string> | null = null;
  /** The commands whose replies will come, in this order. */
  private waiting: Waiting[] = [];
  /** The late replies of the present connection. `end` is null while the connection is in use. */
  private late: { missing: number; end: (() => void) | null } = { missing: 0, end: null };

  constructor(network: SimNetwork, time: VirtualTime, name: string, seed: number) {
    this.name = name;
    this.time = new PausableTime(time);
    this.transport = new SimTransport(network, name, this.time, new SeededRandom(seed));
    this.hangUp = hangUpInTurns(seed);
  }

  /** Sends one command to `host:port`, over the connection that is there or a new one. Never rejects. */
  async call(address: string, args: readonly string[], timeoutMs: number): Promise<Outcome> {
    return (await this.pipeline(address, [args], timeoutMs))[0];
  }

  /** Sends several commands as one pipeline, like `call`. */
  async pipeline(address: string, commands: readonly (readonly string[])[], timeoutMs: number): Promise<Outcome[]> {
    const started = this.time.monotonic();
    if (this.connection === null || this.target !== address) {
      this.drop();
      const at = address.lastIndexOf(':');
      const options = { host: address.slice(0, at), port: Number(address.slice(at + 1)), timeoutMs };
      try {
        this.adopt(await this.transport.connect(options), address);
      } catch (error) {
        return commands.map(() => ({ kind: 'error', message: `not sent: ${(error as Error).message}` }));
      }
    }
    const left = timeoutMs - (this.time.monotonic() - started);
    const timer = this.time.after(Math.max(1, left), () => {
      if (this.overdue !== null) this.awaitLateReplies(`${address} at ${started.toFixed(1)}: ${commands[0][0]}`);
      this.settleAll({ kind: 'unknown', message: 'no reply in time' });
      // a later reply would be taken for that of the next command
      this.drop();
    });
    const outcomes = commands.map(() => new Promise<Outcome>((settle) => this.waiting.push({ settle })));
    const bytes = Buffer.concat(commands.map((words) => encode(words)));
    this.connection!.write(bytes, 0, bytes.length);
    return Promise.all(outcomes).finally(() => timer.cancel());
  }

  /**
   * Sends a pipeline, and then sends those commands again whose errors real clients repeat. A transaction is repeated
   * as a whole. Returns the last outcome of each command.
   */
  async persist(address: string, commands: readonly (readonly string[])[], timeoutMs: number): Promise<Outcome[]> {
    const outcomes = await this.pipeline(address, commands, timeoutMs);
    const isTransaction = commands[0][0].toLowerCase() === 'multi';
    for (let repeats = 0; repeats < MAX_REPEATS; repeats++) {
      const refused = [...outcomes.keys()].filter((i) => isRepeated(outcomes[isTransaction ? outcomes.length - 1 : i]));
      if (refused.length === 0) break;
      const again = await this.pipeline(
        address,
        refused.map((i) => commands[i]),
        timeoutMs,
      );
      for (const [k, i] of refused.entries()) outcomes[i] = again[k];
    }
    return outcomes;
  }

  /** Gives the connection up, but keeps it open until the replies that are missing now have come. */
  private awaitLateReplies(description: string): void {
    const { connection, overdue, late } = this;
    if (connection === null) return;
    this.connection = null;
    overdue!.add(description);
    late.missing = this.waiting.length;
    late.end = () => {
      overdue!.delete(description);
      connection.destroy();
    };
  }

  /** Ends all waits without replies of their own. */
  private settleAll(outcome: Outcome): void {
    for (const { settle } of this.waiting.splice(0)) settle(outcome);
  }

  private adopt(connection: Connection, address: string): void {
    this.connection = connection;
    this.connections++;
    this.target = address;
    const late: typeof this.late = { missing: 0, end: null };
    this.late = late;
    const onOutcome = (outcome: Outcome) => {
      if (late.end !== null) {
        if (--late.missing === 0) late.end();
      } else if (this.waiting.length > 0) this.waiting.shift()!.settle(outcome);
      else if (outcome.kind === 'ok') this.onMessage(outcome.reply);
    };
    const parser = new RedisParser({
      returnReply: (reply: Reply) => onOutcome({ kind: 'ok', reply }),
      returnError: ({ message }: Error) =>
        onOutcome({ kind: CERTAIN.test(message) || REPEATED.test(message) ? 'error' : 'unknown', message }),
      returnFatalError: (error: Error) => {
        this.settleAll({ kind: 'unknown', message: `not RESP: ${error.message}` });
        this.drop();
      },
    });
    const lost = () => {
      if (late.end !== null) return late.end();
      if (this.connection === connection) this.connection = null;
      this.settleAll({ kind: 'unknown', message: 'connection lost' });
      this.onLost();
    };
    connection.handler = {
      onData: (buf, start, end) => parser.execute(Buffer.from(buf.subarray(start, end))),
      onEnd: () => connection.destroy(),
      onDrain: () => {},
      onClose: lost,
    };
  }

  /** Closes the connection, so that the next command opens another. */
  drop(): void {
    if (this.connection !== null) this.hangUp(this.connection);
    this.connection = null;
  }
}
