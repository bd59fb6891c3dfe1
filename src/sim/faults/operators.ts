/**
 * Applies random actions of operators and container schedulers to a simulated cluster, in an order drawn from a seed.
 * No action destroys the last copy of a write. So after each action the cluster must recover by itself, with every
 * acknowledged write (`pods`).
 */
import { mix } from '../cluster.ts';
import type { Pod } from '../pods.ts';
import { Pods } from '../pods.ts';
import { SeededRandom } from '../world/random.ts';

const SET = 'live';
const MAX_PODS = 5;
const ACTIONS = [
  'moveAll',
  'moveOne',
  'emptyVolumes',
  'firstComesBackEmpty',
  'strangerJoins',
  'scaleDown',
  'drill',
  'flush',
] as const;
/** The actions that may begin while the list of groups is changing. The others would be refused. */
const MAY_INTERRUPT: ReadonlySet<string> = new Set([
  'moveAll',
  'moveOne',
  'emptyVolumes',
  'firstComesBackEmpty',
  'drill',
]);

class Operator {
  private readonly world: Pods;
  private readonly random: SeededRandom;
  /** Draws the changes of the list of groups, or is null if the run has none. */
  private readonly forList: SeededRandom | null;
  private readonly pods: Pod[] = [];
  /** Addresses that pods have had, and nobody has now. */
  private readonly free: string[] = [];
  private drills = 0;

  constructor(world: Pods, seed: number, regroup: boolean) {
    this.world = world;
    this.forList = regroup ? new SeededRandom(mix(seed, 12)) : null;
    // The prefix of a group can't have a space in it.
    if (regroup) world.keyPrefix = 'key:';
    this.random = new SeededRandom(seed);
  }

  private pick<T>(list: readonly T[]): T {
    return list[this.random.int(list.length)];
  }

  private shuffled<T>(list: readonly T[]): T[] {
    const rest = [...list];
    return list.map(() => rest.splice(this.random.int(rest.length), 1)[0]);
  }

  /** Starts a pod, usually at an address that another pod has had. */
  private start(pod: Pod): Promise<void> {
    const reuses = this.free.length > 0 && this.random.next() < 0.7;
    return this.world.start(pod, reuses ? this.free.splice(this.random.int(this.free.length), 1)[0] : undefined);
  }

  private async stop(pod: Pod): Promise<void> {
    await this.world.stop(pod);
    this.free.push(pod.host);
  }

  /** Lets up to `maxMs` pass, while writing at running pods. */
  private async goOn(maxMs: number): Promise<void> {
    await this.world.sleep(this.random.next() * maxMs);
    const up = this.pods.filter((pod) => pod.state === 'up');
    if (up.length > 0) await this.world.write(this.pick(up));
  }

  async run(actions: number): Promise<void> {
    const { world, pods } = this;
    await this.begin();
    for (let i = 0; ; i++) {
      await world.whole(pods);
      await world.write(this.pick(pods));
      // Waits for a round of anti-entropy, since a merge of clusters may have left keys on only one home replica.
      await world.sleep(2000);
      await world.check(pods);
      if (i === actions) return;
      const action = this.pick(ACTIONS);
      if (this.forList !== null) await this.changeList(this.forList, MAY_INTERRUPT.has(action));
      world.cluster.trace.note(`operator: ${action}`);
      await this[action]();
    }
  }

  /** In any order. Each pod may be cut off at first, and believe that it is the only one behind the seeds' name. */
  private async begin(): Promise<void> {
    const { world, pods } = this;
    const { network } = world.cluster;
    pods.push(...[0, 1, 2].map((i) => world.pod(SET, i)));
    for (const pod of this.shuffled(pods)) {
      const address = world.newAddress();
      const others = pods.filter((x) => x.state === 'up').map((x) => x.host);
      if (this.random.next() < 0.5) network.partition([address], others);
      await world.start(pod, address);
      if (this.random.next() < 0.5) network.names.set(`${SET}-0.${SET}`, [address]);
      await this.goOn(12_000);
    }
    for (const pod of pods) network.names.set(pod.dnsName, [pod.host]);
    network.healAll();
    await this.goOn(1000);
  }

  /**
   * Adds or removes a group or one of its prefixes. No pod's configuration learns of that.
   * @param mayGoOn true if the next action may begin before the change has ended
   */
  private async changeList(random: SeededRandom, mayGoOn: boolean): Promise<void> {
    const { world, pods } = this;
    const [pod, digit] = [random.pick(pods), 1 + random.int(4)];
    const [name, prefix] = [digit % 2 === 0 ? 'even' : 'odd', `${world.keyPrefix}${digit}`];
    const isThere = pod.server!.keys.groups.named(name)?.prefixes.includes(prefix);
    const words = [isThere ? 'REMOVE' : 'ADD', name, prefix];
    world.cluster.trace.note(`operator: ${words.join(' ')}`);
    const reply = await world.ask(pod, 'DYNAMO', 'GROUPS', ...words);
    if (reply !== 'OK') throw new Error(`${words.join(' ')}: ${reply}`);
    if (mayGoOn && random.next() < 0.6) return world.sleep(random.next() * 300);
    await world.write(random.pick(pods));
    await world.whole(pods);
  }

  private async moveAll(): Promise<void> {
    for (const pod of this.pods) await this.stop(pod);
    for (const pod of this.shuffled(this.pods)) {
      await this.start(pod);
      await this.goOn(8000);
    }
  }

  private async moveOne(): Promise<void> {
    const pod = this.pick(this.pods);
    await this.stop(pod);
    await this.goOn(8000);
    await this.start(pod);
  }

  /** A rolling restart without lasting volumes, which waits for nothing but the probe. */
  private async emptyVolumes(): Promise<void> {
    for (const pod of this.pods.toReversed()) {
      await this.stop(pod);
      pod.disk.wipe();
      await this.goOn(3000);
      await this.start(pod);
      await this.goOn(3000);
      await this.world.ready(pod);
    }
  }

  /** Restarts the first pod empty. It founds its own cluster, which may be flushed, before the others are reachable. */
  private async firstComesBackEmpty(): Promise<void> {
    const { world } = this;
    const [first, ...others] = this.pods;
    for (const pod of this.pods) await this.stop(pod);
    first.disk.wipe();
    world.allowFoundingAlone(first);
    await this.start(first);
    await world.ready(first);
    await this.haveAPast(first);
    for (const pod of this.shuffled(others)) {
      await this.start(pod);
      await this.goOn(3000);
    }
  }

  private async haveAPast(pod: Pod): Promise<void> {
    const { world } = this;
    const tried = await world.write(pod);
    if (this.random.next() < 0.7 && (await world.ask(pod, 'FLUSHALL')) === 'OK') world.forget(tried);
    if (this.random.next() < 0.7) await world.write(pod);
  }

  /** Adds a pod that has run alone before. The cluster may have been flushed since. */
  private async strangerJoins(): Promise<void> {
    const { world, pods } = this;
    if (pods.length === MAX_PODS) return;
    const before = [...world.written];
    const pod = world.pod(SET, pods.length);
    world.configure(pod, null);
    await this.start(pod);
    await this.haveAPast(pod);
    await this.stop(pod);
    if (this.random.next() < 0.5) await this.flush(before);
    world.configure(pod, SET);
    await this.start(pod);
    pods.push(pod);
    await this.goOn(500);
  }

  private async scaleDown(): Promise<void> {
    const { world, pods } = this;
    if (pods.length === 3) return;
    const pod = pods.pop()!;
    for (const words of [['LEAVE'], ['PLAN'], ['COMMIT']]) await world.ask(pod, 'DYNAMO', ...words);
    await world.whole(pods);
    await world.until('it has handed all over', () => world.isQuiet(pod));
    await this.stop(pod);
  }

  /** Runs a copy of a pod with other seeds while the original restarts. The copy must not harm the cluster. */
  private async drill(): Promise<void> {
    const { world, pods } = this;
    const original = this.pick(pods);
    const copy = world.pod(`drill${this.drills++}`, 0);
    const isRestored = this.random.next() < 0.7;
    await this.stop(original);
    if (isRestored) world.restore(original, copy);
    else copy.disk.copy(original.disk);
    // a plain copy of a volume at an address of the cluster can't be told from its original
    await (isRestored ? this.start(copy) : world.start(copy));
    await this.goOn(15_000);
    const others = pods.filter((pod) => pod !== original).map((pod) => pod.server!.nodeId);
    await world.ask(copy, 'DEL', ...world.written);
    await world.ask(copy, 'FLUSHALL');
    await world.ask(copy, 'DYNAMO', 'PLAN', 'REMOVE', ...others);
    await world.ask(copy, 'DYNAMO', 'COMMIT');
    await this.start(original);
    await this.goOn(15_000);
    await this.stop(copy);
  }

  private async flush(keys: Iterable<string> = this.world.written): Promise<void> {
    const reply = await this.world.ask(this.pick(this.pods), 'FLUSHALL');
    if (reply !== 'OK') throw new Error(`FLUSHALL: ${reply}`);
    this.world.forget(keys);
    // a write at the moment of a flush may go with it
    await this.world.sleep(3000);
  }
}

/**
 * Throws if a write is lost or the cluster does not recover. Resolves with the number of writes.
 * @param options.regroup true to change the list of groups before each action
 */
export async function runOperators(
  seed: number,
  actions: number,
  { print, regroup = false }: { print?: (line: string) => void; regroup?: boolean } = {},
): Promise<number> {
  const world = new Pods(seed, print);
  await world.play(() => new Operator(world, seed, regroup).run(actions));
  return world.written.size + world.flushed.size;
}
