/**
 * The model of the checker `one-order`: a standalone node in a world of its own, without faults and with the limits of
 * a real server. The replies of such a node are compared with those of Redis by `compat-tests/redis`.
 */
import type { SideEffects } from './checkers/effects.ts';
import type { Model, Step } from './checkers/one-order.ts';
import { SimCluster } from './cluster.ts';
import { ALL_EVENTS, eventsIn, invalidates, listening } from './commands/listening.ts';
import { LIBRARY, SCRIPT } from './commands/scripts.ts';
import type { Resp } from './world/resp-reader.ts';
import type { StrictClient, Words } from './world/strict-client.ts';

/** Contests use the first two databases. */
const DATABASES = [0, 1];
/** Within this many ms, the node's background work removes a key or field whose short TTL has run out. */
const LAPSE_MS = 500;
const MOMENT_MS = 0.001;

export class SingleNode implements Model {
  /** The keys of the contest that is being judged. */
  keys: readonly string[] = [];
  private readonly world: SimCluster;
  private readonly client: StrictClient;
  /** It has a connection of its own, because a client may get needless invalidations for its own commands. */
  private readonly listener: StrictClient;

  private constructor(world: SimCluster, client: StrictClient, listener: StrictClient) {
    this.world = world;
    this.client = client;
    this.listener = listener;
  }

  /**
   * Starts the node, and lets its time pass while `judge` uses it. If the settings include `ALL_EVENTS`, the model
   * reports side effects, and gives the replies of RESP3.
   */
  static async use(settings: readonly Words[], judge: (node: SingleNode) => Promise<void>): Promise<void> {
    const world = new SimCluster({ seed: 1, nodes: 1, partitions: 4, appendfsync: 'no', settings });
    world.network.faults = { delay: { kind: 'fixed', ms: 0 }, loss: 0, breakage: 0 };
    await world.play(async () => {
      const client = world.strictClient();
      await client.connect(world.machines[0].address);
      await client.send([
        ['script', 'load', SCRIPT],
        ['function', 'load', LIBRARY],
      ]);
      const listener = world.strictClient();
      if (settings.includes(ALL_EVENTS)) {
        await client.send([['hello', '3']]);
        await listener.connect(world.machines[0].address);
        await listener.send(listening(''));
      }
      await judge(new SingleNode(world, client, listener));
      await world.stopAll();
    });
  }

  async replay(steps: readonly Step[]): Promise<void> {
    const deletes = this.inEachDatabase([['del', ...this.keys]]);
    const commands = steps.flatMap(({ db, commands, lapsesLike }) =>
      inDatabase(db, lapsesLike ? [lapsesLike] : commands),
    );
    await this.client.send([...deletes, ...commands, ...this.lookups()]);
    await this.takeSideEffects();
  }

  async run(step: Step): Promise<SideEffects & { reply: Resp }> {
    const commands = inDatabase(step.db, step.commands);
    const received = await this.client.send(step.mayWrite ? [...commands, ...this.lookups()] : commands);
    const { reply } = received[commands.length - 1];
    if (step.lapsesLike) await this.world.time.sleep(LAPSE_MS);
    return { reply, ...(await this.takeSideEffects()) };
  }

  /** Returns commands that remove the keys which were written with a past expiry time, and so publish `expired` now. */
  private lookups(): Words[] {
    return this.listener.isConnected ? this.inEachDatabase([['exists', ...this.keys]]) : [];
  }

  /** Returns the side effects since the last call. */
  private async takeSideEffects(): Promise<SideEffects> {
    // Messages take no time in this world, so they have all arrived as soon as any time has passed.
    if (this.listener.isConnected) await this.world.time.sleep(MOMENT_MS);
    const pushes = this.listener.inbox.pushes.splice(0);
    const events = eventsIn(pushes);
    // A key without an event has no change that a cluster must announce. Either a write was undone, or `PFCOUNT` has
    // stored its count.
    const changed = this.keys.filter((key) => events.some(({ channel }) => channel.includes(key)));
    return { events, invalidated: changed.filter((key) => pushes.some((push) => invalidates(push, key))) };
  }

  async state(): Promise<string> {
    const reads = this.keys.flatMap((key) => [
      ['dump', key],
      ['pexpiretime', key],
    ]);
    return JSON.stringify((await this.client.send(this.inEachDatabase(reads))).map(({ reply }) => reply));
  }

  private inEachDatabase(commands: readonly Words[]): Words[] {
    return DATABASES.flatMap((db) => inDatabase(db, commands));
  }
}

function inDatabase(db: number, commands: readonly Words[]): Words[] {
  return [['select', String(db)], ...commands];
}
