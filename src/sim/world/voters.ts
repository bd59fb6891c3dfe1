/**
 * Simulates the voters of one key group (`voter`) with their own network and clock, and with faults drawn from a seed.
 * It uses no promises, so a simulated second takes about a millisecond.
 */
import { type Configuration, type Message, newHead } from '../../cluster/consensus/protocol.ts';
import { SeededRandom } from './random.ts';
import { ModelVoter } from './voter.ts';
import { GroupLogChecker } from './voter-checks.ts';

const TICK_MS = 10;
/** Two such entries are more than a voter may have unsaved. */
export const LARGE_BYTES = 9 * 1024 * 1024;

/** Shares of all messages. */
const CALM = { lost: 0, doubled: 0, late: 0 };

export class Voters {
  readonly nodes: ModelVoter[];
  readonly checker: GroupLogChecker;
  readonly counts = { ballots: 0, emptied: 0 };
  /** All configurations that were ever proposed. */
  readonly proposedConfigurations: Configuration[];
  /** The voters that the ring proposes. */
  homes: ModelVoter[];
  now = 0;
  weather = CALM;
  isCut: (from: ModelVoter, to: ModelVoter) => boolean = () => false;
  /** Picks single messages of the log. */
  isLost: (message: Message, from: ModelVoter, to: ModelVoter) => boolean = () => false;

  private readonly random: SeededRandom;
  private readonly due = new Map<number, (() => void)[]>();

  /** @param spares nodes that are no voters at first */
  constructor(seed: number, size: number, spares = 0) {
    const voters = Array.from({ length: size }, (_, i) => ({ id: String(i), disk: i + 1 }));
    const configuration = { n: 1, voters, list: 1 };
    this.random = new SeededRandom(seed);
    this.checker = new GroupLogChecker(configuration);
    this.proposedConfigurations = [configuration];
    this.nodes = Array.from(
      { length: size + spares },
      (_, i) => new ModelVoter(this, String(i), newHead(i + 1, configuration)),
    );
    this.homes = this.nodes.slice(0, size);
  }

  node(id: string): ModelVoter {
    return this.nodes[Number(id)];
  }

  get serving(): ModelVoter | undefined {
    return this.nodes.find((node) => node.isServing);
  }

  // ------------------------------------------------------------------ time and network

  later(ms: number, work: () => void): void {
    const at = this.now + Math.max(1, ms);
    if (this.due.get(at)?.push(work) === undefined) this.due.set(at, [work]);
  }

  pass(ms: number): void {
    for (const end = this.now + ms; this.now < end;) {
      const works = this.due.get(++this.now);
      if (works !== undefined) for (const work of works) work();
      this.due.delete(this.now);
      this.nodes[this.now % TICK_MS]?.tick();
    }
  }

  /** Runs the model until `is` returns a true value, and returns the ms that this took. Throws after `limitMs`. */
  until(what: string, limitMs: number, is: () => unknown): number {
    const start = this.now;
    while (!is()) {
      if (this.now - start >= limitMs) throw new Error(`not within ${limitMs} ms: ${what}`);
      this.pass(1);
    }
    return this.now - start;
  }

  carry(from: ModelVoter, to: ModelVoter, arrive: () => void): void {
    const { lost, doubled, late } = this.weather;
    if (from !== to && (this.isCut(from, to) || this.chance(lost))) return;
    for (let copies = this.chance(doubled) ? 2 : 1; copies > 0; copies--)
      this.later(this.chance(late) ? this.random.int(this.any([20, 200, 2000])) : 1, arrive);
  }

  send(from: ModelVoter, to: ModelVoter, message: Message): void {
    if (!this.isLost(message, from, to)) this.carry(from, to, () => to.act((log) => log.step(from.id, message)));
  }

  // ------------------------------------------------------------------ faults

  /** Partitions these nodes from the others, without any node seeing a link go down. */
  cutOff(...side: ModelVoter[]): void {
    this.isCut = (from, to) => side.includes(from) !== side.includes(to);
  }

  /** The others see their links go down, behind its last messages. */
  kill(node: ModelVoter): void {
    node.cutPower();
    for (const other of this.nodes) this.later(1, () => other.act((log) => log.onLinkDown(node.id)));
  }

  /** Restarts and reconnects all nodes. Each node sends its configuration, as it does on a new link. */
  heal(): void {
    this.weather = CALM;
    this.isCut = this.isLost = () => false;
    for (const node of this.nodes) {
      node.isUp = true;
      node.act(() => node.announce());
    }
  }

  private chance(share: number): boolean {
    return share > 0 && this.random.next() < share;
  }

  private any<T>(list: readonly T[]): T {
    return list[this.random.int(list.length)];
  }

  /**
   * Each seed has its own mix of faults, and lacks some. Afterwards the disks are quick. Returns the largest entry's
   * bytes.
   */
  storm(ms: number): number {
    const faults = this.faults().map(([perSecond, fault]) => ({ fault, rate: perSecond * this.any([0, 0.2, 0.5, 1]) }));
    const sizes = this.any([[1], [1], [1, 1, 1, LARGE_BYTES]]);
    const writeShares = [0, 0.5, 0.5, 0.1, 0.9];
    for (const end = this.now + ms; this.now < end; this.pass(TICK_MS)) {
      for (const { fault, rate } of faults) if (this.chance((rate * TICK_MS) / 1000)) fault(this.any(this.nodes));
      for (const node of this.nodes) {
        node.isUp ||= this.chance(0.1);
        if (!node.isServing || !this.chance(0.2)) continue;
        // some leaders only read, so that no write holds their reads back
        const writes = writeShares[(node.log.head.ballot >> 1) % writeShares.length];
        node.run(this.chance(writes) ? this.any(sizes) : 0);
      }
    }
    for (const node of this.nodes) {
      node.saveMs = node.syncMs = () => 2;
      node.log.mayStand = true;
    }
    return Math.max(...sizes);
  }

  /** Each with how often it comes in a second. */
  private faults(): [number, (node: ModelVoter) => void][] {
    const { nodes, random } = this;
    const leaderOr = (node: ModelVoter) => this.any(nodes.filter(({ lead }) => lead !== null)) ?? node;
    const share = () => this.any([0, 0, 0.05, 0.3]);
    const duration =
      (most = this.any([3, 3, 3, 3, 30, 30, 300, 1500])) =>
      () =>
        random.int(most);
    return [
      [1, () => (this.weather = { lost: share(), doubled: share(), late: share() })],
      [0.4, (node) => this.cutOff(leaderOr(node))],
      [2, (node) => this.overthrow(leaderOr(node))],
      [0.4, () => this.cutOff(...nodes.filter(() => this.chance(0.5)))],
      [0.4, () => this.cutLinks()],
      [2, () => this.cutOff()],
      [0.8, (node) => node.cutPower()],
      [0.8, (node) => this.kill(leaderOr(node))],
      [0.1, () => nodes.map((node) => node.cutPower())],
      [0.3, (node) => this.emptyDisk(node)],
      [2, (node) => (node.saveMs = duration())],
      [2, (node) => (node.syncMs = duration())],
      [4, (node) => (node.aheadMs += random.int(1500))],
      [2, (node) => node.act((log) => log.onLinkDown(this.any(nodes).id))],
      [1.5, (node) => this.stepDown(leaderOr(node), node)],
      [0.5, (node) => (node.log.mayStand = this.chance(0.7))],
      [0.3, (node) => node.act((log) => log.doubt())],
      [0.5, () => this.changeHomes()],
      [20, (node) => node.dropStrays()],
      [0.5, (node) => node.isUp && (node.store |= this.any(nodes).store)],
      [2, (node) => node.act(() => node.announce())],
    ];
  }

  /** Makes the other voters elect a successor before the leader notices anything. */
  private overthrow(leader: ModelVoter): void {
    this.cutOff(leader);
    for (const node of this.nodes) if (node !== leader) this.later(30, () => (node.aheadMs += 2000));
  }

  /** Single links, each in one direction. */
  private cutLinks(): void {
    const cut = new Map(this.nodes.map((from) => [from, this.nodes.filter(() => this.chance(0.3))]));
    this.isCut = (from, to) => cut.get(from)!.includes(to);
  }

  private stepDown(leader: ModelVoter, successor: ModelVoter): void {
    if (leader.lead !== null) leader.act((log) => log.stepDown(this.chance(0.2) ? '' : successor.id));
  }

  private changeHomes(): void {
    const others = [...this.nodes];
    const size = this.chance(0.7) ? this.homes.length : 1 + this.random.int(Math.min(5, others.length));
    this.homes = Array.from({ length: size }, () => others.splice(this.random.int(others.length), 1)[0]);
  }

  /** Wipes a node's disk, but only if every configuration that may still be needed keeps a majority. */
  private emptyDisk(node: ModelVoter): void {
    const others = this.nodes.filter((other) => other !== node);
    const reached = Math.max(...others.map(({ disk }) => disk.head.configuration.n));
    const keepsMajority = ({ voters }: Configuration) =>
      2 * voters.filter(({ id, disk }) => id !== node.id && this.node(id).disk.head.disk === disk).length >
      voters.length;
    if (
      reached > 0 &&
      this.proposedConfigurations.every((configuration) => configuration.n < reached || keepsMajority(configuration))
    )
      node.emptyDisk(100 + this.counts.emptied++);
  }
}
