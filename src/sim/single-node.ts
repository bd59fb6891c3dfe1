/**
 * The model of the checker `one-order`: a standalone node in a world of its own, without faults and with the limits of
 * a real server. The replies of such a node are compared with those of Redis by `compat-tests/redis`.
 */
import type { Model, Step } from './checkers/one-order.ts';
import { SimCluster } from './cluster.ts';
import { LIBRARY, SCRIPT } from './commands/scripts.ts';
import type { Resp } from './world/resp-reader.ts';
import type { StrictClient, Words } from './world/strict-client.ts';

/** Contests use the first two databases. */
const DATABASES = ['0', '1'];

export class SingleNode implements Model {
  /** The keys of the contest that is being judged. */
  keys: readonly string[] = [];
  private readonly client: StrictClient;

  private constructor(client: StrictClient) {
    this.client = client;
  }

  /** Starts the node, and lets its time pass while `judge` uses it. */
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
      await judge(new SingleNode(client));
      await world.stopAll();
    });
  }

  async run(steps: readonly Step[], isAnew: boolean): Promise<Resp> {
    const deletes = isAnew ? this.inEachDatabase([['del', ...this.keys]]) : [];
    const commands = steps.flatMap(({ db, commands }) => [['select', String(db)], ...commands]);
    return (await this.client.send([...deletes, ...commands])).at(-1)!.reply;
  }

  async state(): Promise<string> {
    const reads = this.keys.flatMap((key) => [
      ['dump', key],
      ['pexpiretime', key],
    ]);
    return JSON.stringify((await this.client.send(this.inEachDatabase(reads))).map(({ reply }) => reply));
  }

  private inEachDatabase(commands: readonly Words[]): Words[] {
    return DATABASES.flatMap((db) => [['select', db], ...commands]);
  }
}
