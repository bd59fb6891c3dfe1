/** The client that `connect` returns: ioredis on a `Connection`, with methods for Dynamo's own commands. */
import { Redis, type RedisOptions } from 'ioredis';
import { type Address, readHosts, refuseOtherWays } from './addresses.ts';
import { Connection } from './connection.ts';
import { HostWatch } from './host-watch.ts';
import { DrivenRedis } from './ioredis-internals.ts';
import { quieten, withQuietCommands } from './quiet-promises.ts';

/** A server that runs a script is silent for 5 s by default, and replies `BUSY` from then on. */
const SILENCE_TIMEOUT_MS = 6000;
const CONNECT_TIMEOUT_MS = 2000;

type Options = RedisOptions & { silenceTimeout?: number };
type Word = string | number | Buffer;
type Merged = Word | null;

export class GrammeRedis extends DrivenRedis {
  private readonly hostWatch: HostWatch<Connection>;
  private readonly movingConnection: Connection;

  /** @param parent the client that this one duplicates, or the addresses of a new one */
  private constructor(options: Options, parent: GrammeRedis | readonly Address[]) {
    super(options);
    if (options.enableAutoPipelining) Object.setPrototypeOf(this, AUTO_PIPELINED);
    const isDuplicate = parent instanceof GrammeRedis;
    const { silenceTimeout = SILENCE_TIMEOUT_MS } = options;
    this.hostWatch = isDuplicate ? parent.hostWatch : new HostWatch(parent, this.options, silenceTimeout);
    this.movingConnection = new Connection(this, this.hostWatch, isDuplicate ? parent.movingConnection : null);
    this.drive(this.movingConnection);
  }

  static open(hosts: readonly string[], given: Options): GrammeRedis {
    if (!((given.silenceTimeout ?? 1) > 0)) throw new TypeError('silenceTimeout must be a number of ms above 0');
    const { addresses, options } = readHosts(hosts, given);
    options.connectTimeout ??= CONNECT_TIMEOUT_MS;
    return new GrammeRedis({ ...options, ...addresses[0] }, addresses);
  }

  duplicate(override: RedisOptions = {}): GrammeRedis {
    const options = { ...this.options, ...override };
    const { host = this.options.host, port = this.options.port } = options;
    refuseOtherWays(options);
    if (!this.hostWatch.hosts.some(({ address }) => address.host === host && address.port === Number(port)))
      throw new TypeError('a duplicate has the hosts of its parent; call connect for another server');
    return new GrammeRedis(options, this);
  }

  multi(...args: unknown[]): unknown {
    const result = Reflect.apply(Redis.prototype.multi, this, args);
    return result instanceof Promise ? result : quieten(result, ['exec']);
  }

  defineCommand(...args: Parameters<Redis['defineCommand']>): void {
    Redis.prototype.defineCommand.apply(this, args);
    if (this.options.enableAutoPipelining) quieten(this, [args[0], `${args[0]}Buffer`]);
  }

  dget(key: string | Buffer, ...options: Word[]) {
    return this.callOnKey('dget', key, options) as Promise<[string, string[]]>;
  }

  dset(key: string | Buffer, value: Word, ...options: Word[]) {
    return this.callOnKey('dset', key, [value, ...options]) as Promise<string>;
  }

  ddel(key: string | Buffer, ...options: Word[]) {
    return this.callOnKey('ddel', key, options) as Promise<string>;
  }

  async update(key: string | Buffer, merge: (siblings: string[]) => Merged | Promise<Merged>, ...options: Word[]) {
    const [context, siblings] = await this.dget(key);
    const value = await merge(siblings);
    if (value === null) await this.ddel(key, 'CONTEXT', context);
    else if (typeof value === 'string' || typeof value === 'number' || Buffer.isBuffer(value))
      await this.dset(key, value, 'CONTEXT', context, ...options);
    else throw new TypeError('merge must return a string, a number, a Buffer, or null to delete the key');
    return value;
  }

  /** ioredis adds `keyPrefix` only to the keys of commands that it knows. */
  private callOnKey(name: string, key: string | Buffer, args: Word[]): Promise<unknown> {
    const { keyPrefix } = this.options;
    const prefixed = keyPrefix ? Buffer.concat([Buffer.from(keyPrefix), Buffer.from(key)]) : key;
    return this.face.call(name, [prefixed, ...args]);
  }
}

quieten(GrammeRedis.prototype, ['exec']);
/** Only a client with automatic pipelines pays for a second promise on each command. */
const AUTO_PIPELINED = withQuietCommands(GrammeRedis.prototype);
