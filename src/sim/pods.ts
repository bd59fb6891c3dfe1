/**
 * A simulated cluster as it is deployed in containers: each pod has a stable name and a volume, gets an address when it
 * starts, and finds the others through DNS. Several sets of pods may run side by side.
 *
 * The pods keep a ledger of acknowledged writes, and `check` verifies that none is lost and that no flushed key
 * reappears.
 */
import type { Cluster } from '../cluster/cluster.ts';
import { BUS_PORT, type Machine, SimCluster, START_STEP_MS } from './cluster.ts';
import type { Reply } from './world/client.ts';

const ASK_MS = 8000;
const WHOLE_MS = 120_000;

export interface Pod extends Machine {
  /** Its name in DNS. */
  readonly dnsName: string;
}

export class Pods {
  readonly cluster: SimCluster;
  /** Acknowledged writes: each key is written once, with its own name as the value. */
  readonly written = new Set<string>();
  readonly flushed = new Set<string>();
  /** What the nodes have logged. */
  readonly said: string[] = [];
  /** The beginning of the names of the keys that `write` makes. A number follows it. */
  keyPrefix = 'key ';
  private keys = 0;
  private addresses = 0;

  constructor(seed: number, print?: (line: string) => void) {
    const note = (line: string) => {
      if (/ (info|warn|error) /.test(line)) this.said.push(line);
      print?.(line);
    };
    this.cluster = new SimCluster({ seed, nodes: 0, appendfsync: 'always', startStepMs: START_STEP_MS, print: note });
  }

  /** Pod `i` of a set. Its seeds are the first three of the set, unless `directives` say otherwise. */
  pod(set: string, i: number, ...directives: string[][]): Pod {
    const pod = Object.assign(this.cluster.addMachine(), { dnsName: `${set}-${i}.${set}` });
    this.configure(pod, set, ...directives);
    return pod;
  }

  /** Gives a pod the directives of a set; with null none, so that it is alone. */
  configure(pod: Pod, set: string | null, ...directives: string[][]): void {
    const ofSet = [
      ['cluster-seeds', ...[0, 1, 2].map((i) => `${set}-${i}.${set}:${BUS_PORT}`)],
      ['cluster-auto-join', 'yes'],
      ['cluster-secret', 'the same everywhere'],
      ['cluster-announce-hostname', pod.dnsName],
    ];
    pod.directives = [['bind', '*'], ...(set === null ? [] : ofSet), ...directives];
  }

  /** Lets the first seed found a cluster alone from its next start on, as it does under `cluster-founders 1`. */
  allowFoundingAlone(pod: Pod): void {
    pod.directives = [...pod.directives, ['cluster-founders', '1']];
  }

  /** An address that nobody has had. */
  newAddress(): string {
    const n = this.addresses++;
    return `10.2.${n >> 7}.${(n & 127) + 1}`;
  }

  /** Resolves when its ports are open. */
  async start(pod: Pod, address = this.newAddress()): Promise<void> {
    pod.host = address;
    this.cluster.network.names.set(pod.dnsName, [address]);
    await this.cluster.start(pod);
    if (pod.server === null) throw new Error(this.cluster.problems.join('\n'));
  }

  /** Starts a pod, and throws unless its start fails for the given reason. */
  async expectRefusal(pod: Pod, reason: RegExp): Promise<void> {
    await this.cluster.start(pod);
    const [problem = 'it has started'] = this.cluster.problems.splice(0);
    if (pod.server !== null || !reason.test(problem)) throw new Error(`${pod.name} is not refused: ${problem}`);
  }

  async stop(pod: Pod): Promise<void> {
    await this.cluster.stop(pod);
    this.cluster.network.names.delete(pod.dnsName);
  }

  /** Puts a backup of one pod into the volume of another, as `gramme restore` does. */
  restore(from: Machine, into: Machine): void {
    into.disk.copy(from.disk);
    into.disk.values.set('restored', Buffer.from('yes'));
  }

  parts(pod: Machine): Cluster {
    return pod.server!.routing!.cluster;
  }

  /** Returns true if the pod has no hints, transfers, writes or leases outstanding. */
  isQuiet(pod: Machine): boolean {
    const { hints, stateTransfer, fetcher, replicator, leases, repair, ring } = this.parts(pod);
    return (
      hints.count === 0 &&
      stateTransfer.outstanding === 0 &&
      fetcher.outstanding === 0 &&
      replicator.unfinishedQuorumBatches().every((batch) => batch === replicator.openQuorumBatch) &&
      leases.outstanding === 0 &&
      repair.strayPartitions === 0 &&
      ring.movingPartitions().length === 0
    );
  }

  sleep(ms: number): Promise<void> {
    return this.cluster.time.sleep(ms);
  }

  until(what: string | (() => string), is: () => boolean, limitMs = WHOLE_MS): Promise<void> {
    return this.cluster.time.waitFor(what, is, limitMs, 50);
  }

  ready(pod: Machine): Promise<void> {
    const why = () => this.parts(pod).status.whyNotReady();
    return this.until(
      () => `${pod.name} is ready, but ${why()}`,
      () => why() === null,
    );
  }

  /** Why these are not one calm cluster without other members; null if they are. */
  whyNotWhole(pods: readonly Machine[]): string | null {
    const first = this.parts(pods[0]);
    for (const pod of pods) {
      const { ring, peers, membership } = this.parts(pod);
      const why = this.parts(pod).status.whyNotReady() ?? pod.server!.whyIncomplete;
      if (why !== null) return `${pod.name}: ${why}`;
      if (membership.clusterId !== first.membership.clusterId) return `${pod.name} belongs to another cluster`;
      if (ring.members.length !== pods.length) return `${pod.name} knows ${ring.members.length} members`;
      if (ring.digest() !== first.ring.digest() || !this.isQuiet(pod)) return `${pod.name} is busy`;
      if (pod.server!.listChanges.isUnderWay)
        return `${pod.name} is changing the list of groups: ${JSON.stringify(pod.server!.listChanges.status)}`;
      if (pod.server!.keys.groups.stored !== pods[0].server!.keys.groups.stored)
        return `${pod.name} has another list of groups`;
      if (!pods.every((x) => peers.isHealthy(x.server!.nodeId))) return `${pod.name} misses a peer`;
    }
    return null;
  }

  whole(pods: readonly Machine[]): Promise<void> {
    return this.until(
      () => `one cluster, but ${this.whyNotWhole(pods)}`,
      () => this.whyNotWhole(pods) === null,
    );
  }

  /** The reply, or the error as text with a minus before it. */
  async ask(pod: Machine, ...words: string[]): Promise<Reply> {
    // an earlier client may have a connection to a process that is gone
    const outcome = await this.cluster.client().call(pod.address, words, ASK_MS);
    return outcome.kind === 'ok' ? outcome.reply : `-${outcome.message}`;
  }

  /** Writes new keys, and returns those that were acknowledged. */
  async write(pod: Machine, count = 8): Promise<string[]> {
    const keys = Array.from({ length: count }, () => `${this.keyPrefix}${this.keys++}`);
    const commands = keys.map((key) => ['SET', key, key]);
    const outcomes = await this.cluster.client().pipeline(pod.address, commands, ASK_MS);
    const acknowledged = keys.filter((_, i) => outcomes[i].kind === 'ok');
    for (const key of acknowledged) this.written.add(key);
    return acknowledged;
  }

  /** These keys were rightly flushed. */
  forget(keys: Iterable<string>): void {
    for (const key of [...keys]) if (this.written.delete(key)) this.flushed.add(key);
  }

  /** Throws unless each of these pods shows every acknowledged write, and nothing that was flushed. */
  async check(pods: readonly Machine[]): Promise<void> {
    const keys = [...this.written, ...this.flushed];
    for (const pod of pods) {
      const commands = keys.map((key) => ['GET', key]);
      const outcomes = await this.cluster.client().pipeline(pod.address, commands, ASK_MS);
      outcomes.forEach((outcome, i) => {
        const wanted = this.written.has(keys[i]) ? keys[i] : null;
        if (outcome.kind === 'ok' && outcome.reply === wanted) return;
        const what = wanted === null ? 'was flushed' : 'was acknowledged';
        throw new Error(`${keys[i]} ${what}, and ${pod.name} says ${JSON.stringify(outcome)}`);
      });
    }
  }

  /** Runs a history in virtual time. Throws if it fails, or if a process does. */
  play(history: () => Promise<void>): Promise<void> {
    return this.cluster.tell(() => history().then(() => this.cluster.stopAll()));
  }
}
