/**
 * The client that `connect` returns: the project's own ioredis, 5 or 6, on a circuit. It overrides only methods that
 * ioredis declares, because a project gets the newest ioredis of our range.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { hash } from 'node:crypto';
import { type ChainableCommander, type Command, Redis } from 'ioredis';
import { readHosts, refuseOtherWays } from './addresses.ts';
import { CircuitConnector, connectors, type Options } from './connector.ts';
import { COMMANDS, UPDATES } from './dynamo-methods.ts';
import { codeOf, IN_DOUBT, isOfFailure, withCode } from './errors.ts';
import { Party } from './health/choice.ts';
import { quieten, withQuietCommands } from './quiet-promises.ts';

const CONNECT_TIMEOUT_MS = 2000;
const ignore = () => {};
/** Marks a command that has been here before. ioredis sends the commands of its queues through `sendCommand` again. */
const SEEN = Symbol('seen');

/**
 * Holds the connector of the client whose ready handler runs. ioredis begins that handler by setting `status`, and
 * makes up `SELECT`s in it. The program's promise callbacks can run between the handler and the event `ready`, but they
 * have their own asynchronous context.
 */
const readyHandler = new AsyncLocalStorage<CircuitConnector | undefined>();

/** Only these members are typed, because the subclass gives some of them wider signatures than ioredis declares. */
const Base = Redis as unknown as new (
  options: Options,
) => Pick<Redis, 'options'> & {
  connect(...args: unknown[]): Promise<void>;
  emit(event: string, ...args: unknown[]): boolean;
  sendCommand(command: Command, ...rest: unknown[]): Promise<unknown>;
  disconnect(reconnect?: boolean): void;
  defineCommand(name: string, definition: Parameters<Redis['defineCommand']>[1]): void;
  pipeline(): ChainableCommander;
  multi(...args: unknown[]): ChainableCommander | Promise<unknown>;
};

export function open(hosts: readonly string[], given: Options): Redis {
  if (!((given.silenceTimeout ?? 1) > 0)) throw new TypeError('silenceTimeout must be a number of ms above 0');
  const { addresses, options } = readHosts(hosts, given);
  const party = new Party(false);
  class Connector extends CircuitConnector {
    constructor(own: Options) {
      super(own, addresses, party);
    }
  }
  options.connectTimeout ??= CONNECT_TIMEOUT_MS;
  const all = { ...options, ...addresses[0], Connector: Connector as unknown as Options['Connector'] };
  return new GrammeRedis(all) as unknown as Redis;
}

class GrammeRedis extends Base {
  /** The fields of this class have a prefix, so that they meet none of ioredis. */
  private readonly grammeConnector: CircuitConnector;
  /** True if the next `disconnect` comes from `reconnectOnError`, and not from the program. */
  private grammeReconnectsOnError = false;
  /** The program's own `reconnectOnError`. */
  private readonly grammeAskedReconnect: Options['reconnectOnError'];
  /** The constructor of ioredis sets it, so it must have no initializer. */
  declare private grammeStatus: Redis['status'];

  constructor(options: Options) {
    const { reconnectOnError: asked, scripts } = options;
    // ioredis would ask for the notices of Redis Cloud, and then replace the connection by itself.
    super({ ...options, scripts: undefined, maintNotifications: 'disabled' });
    const reconnects = (error: Error) => {
      // A write that may have run is never sent again.
      const answer = !isOfFailure(codeOf(error)) && asked!(error);
      this.grammeReconnectsOnError = !!answer;
      return answer;
    };
    Object.assign(this.options, { scripts, reconnectOnError: asked && reconnects });
    this.grammeAskedReconnect = asked;
    this.grammeConnector = connectors.get(this.options)!;
    this.grammeConnector.client = this as unknown as Redis;
    // A class field of ioredis would hide the accessor.
    const { status } = this;
    Reflect.deleteProperty(this, 'status');
    this.status = status;
    if (options.enableAutoPipelining) Object.setPrototypeOf(this, AUTO_PIPELINED);
    for (const [name, definition] of Object.entries(scripts ?? {})) this.defineCommand(name, definition);
  }

  get status(): Redis['status'] {
    return this.grammeStatus;
  }

  set status(status: Redis['status']) {
    this.grammeStatus = status;
    if (status === 'ready' && this.grammeConnector.onReady()) readyHandler.enterWith(this.grammeConnector);
  }

  /** Gives errors their `code`, and keeps a command that nobody awaits from ending the process after a failure. */
  override sendCommand(command: Command & { [SEEN]?: true }, pipeline?: unknown): Promise<unknown> {
    if (command[SEEN]) return super.sendCommand(command, pipeline);
    command[SEEN] = true;
    const { reject } = command;
    const connector = this.grammeConnector;
    // After an outage, ioredis selects the databases that it believes its waiting commands to be in.
    if (connector.isResuming && command.name === 'select' && readyHandler.getStore() === connector) {
      command.resolve(Buffer.from('OK'));
      return command.promise;
    }
    let result: Promise<unknown> | undefined;
    command.reject = (given: Error) => {
      const error = withCode(given);
      if (/^(exec|discard)$/i.test(command.name)) connector.previous?.forgetTransaction();
      // The doubts of a lost upstream connection are reported together.
      if (error.code === IN_DOUBT && error === given) process.nextTick(() => connector.reportError(error));
      if (isOfFailure(error.code)) for (const promise of [command.promise, result]) promise?.catch(ignore);
      reject.call(command, connector.cause ?? error);
    };
    result = super.sendCommand(command, pipeline);
    return result;
  }

  override emit(event: string, ...args: unknown[]): boolean {
    if (event === 'ready') this.grammeConnector.isResuming = false;
    if (readyHandler.getStore() === undefined) return super.emit(event, ...args);
    return readyHandler.run(undefined, () => super.emit(event, ...args));
  }

  override connect(...args: unknown[]): Promise<void> {
    if (this.status === 'end') this.grammeConnector.startAfresh();
    return super.connect(...args);
  }

  duplicate(override: Options = {}): GrammeRedis {
    const { Connector } = this.options;
    const { host = this.options.host, port = this.options.port } = override;
    refuseOtherWays({ ...override, Connector: override.Connector === Connector ? undefined : override.Connector });
    if (!this.grammeConnector.addresses.some((address) => address.host === host && address.port === Number(port)))
      throw new TypeError('a duplicate has the hosts of its parent; call connect for another server');
    return new GrammeRedis({ ...this.options, reconnectOnError: this.grammeAskedReconnect, ...override, Connector });
  }

  /**
   * Before ioredis 6.2, a client that waits for its next attempt neither ends nor fails its commands. One that connects
   * does.
   */
  override disconnect(reconnect = false): void {
    if (reconnect && this.status === 'ready' && !this.grammeReconnectsOnError) this.grammeConnector.startAfresh();
    this.grammeReconnectsOnError = false;
    super.disconnect(reconnect);
    if (reconnect || this.status !== 'reconnecting') return;
    this.connect().catch(ignore);
    super.disconnect();
  }

  override defineCommand(name: string, definition: Parameters<Redis['defineCommand']>[1]): void {
    super.defineCommand(name, definition);
    const text = Buffer.from(definition.lua);
    if (definition.readOnly) this.grammeConnector.readOnlyScripts.add(text.toString('latin1')).add(hash('sha1', text));
    if (this.options.enableAutoPipelining) quieten(this, [name, `${name}Buffer`]);
  }

  override pipeline(commands?: unknown): ChainableCommander {
    return filled(super.pipeline(), commands);
  }

  override multi(...args: unknown[]): ChainableCommander | Promise<unknown> {
    const [commands, ...rest] = Array.isArray(args[0]) ? args : [undefined, ...args];
    const made = super.multi(...(commands === undefined ? rest : [[], ...rest]));
    return made instanceof Promise ? made : quieten(filled(made, commands), ['exec']);
  }
}

/** Gives a pipeline the methods for Dynamo's commands, and then the commands that were passed as a list. */
function filled(pipeline: ChainableCommander, commands: unknown): ChainableCommander {
  const methods = Object.assign(pipeline, COMMANDS) as unknown as Record<string, (...args: unknown[]) => unknown>;
  if (Array.isArray(commands))
    for (const command of commands) Reflect.apply(methods[command[0]], pipeline, command.slice(1));
  return pipeline;
}

quieten(Object.assign(GrammeRedis.prototype, COMMANDS, UPDATES), ['exec']);
/** Only a client with automatic pipelines pays for a second promise on each command. */
const AUTO_PIPELINED = withQuietCommands(GrammeRedis.prototype);
