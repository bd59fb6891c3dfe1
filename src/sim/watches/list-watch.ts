/**
 * Judges the changes of the list of key groups (`list-operator`) by the promises of docs/GROUPS.md:
 *
 * - At no moment do two nodes of a cluster serve a key under different rules.
 * - The keys that do not move are served throughout.
 * - After healing, every change has finished or was abandoned, and all members have one list.
 */

import { KEYS_MOVING } from '../../base/errors.ts';
import { hasReached } from '../../cluster/list/list-members.ts';
import type { KeyMove } from '../../ring/key-move.ts';
import type { GrammeServer } from '../../server/server.ts';
import type { Window } from '../checkers/order.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Refusal } from '../clients/contest.ts';
import type { Ground, Machine, SimCluster } from '../cluster.ts';

const SAMPLE_MS = 10;
/** The keys of a colocated prefix move in steps, so this many of them are looked at. */
const SAMPLES_OF_PREFIX = 12;
const PAUSE_MS = 150;
/** A probe waits this long, in ms, because long scripts of other clients may delay it for seconds. */
const ASK_MS = 15_000;

/** A key that only `*` puts into a group, and one that has the slot which the group `one` needs. */
const [PLAIN, BYSTANDER] = ['y:plain', 'y:{one}'];

/** The commands that need all keys, or may contain such a command. A script names its commands in its arguments. */
const ON_ALL_KEYS = /^(keys|scan|dbsize|randomkey|flushdb|exec|dynamo|ft\.(search|aggregate|info|tagvals|dropindex))$/i;

export class ListWatch {
  private readonly oneRule = verdict('one rule for each key');
  private readonly served = verdict('other keys are served');
  private readonly ends = verdict('changes of the list end');
  /** Each move that some node has begun, and when a node had it first and last. */
  private readonly moves = new Map<string, Window & { move: KeyMove }>();
  private readonly failures: (Window & { key?: string; text: string })[] = [];
  /** The highest `ListChanges.stage` of each node, and how often its disk had been rolled back by then. */
  private readonly stages = new Map<string, { stage: number; copies: number }>();
  private readonly ground: Ground;
  private readonly keys: readonly string[];
  private isStopped = false;
  private running: Promise<unknown> = Promise.resolve();
  private sampler: { cancel(): void } | null = null;

  /** @param keysOfGroups keys that nothing else uses, of groups that never lose them */
  constructor(ground: Ground, keysOfGroups: readonly string[] = []) {
    this.ground = ground;
    this.keys = [PLAIN, BYSTANDER, ...keysOfGroups];
  }

  start(): void {
    this.sampler = this.ground.time.every(SAMPLE_MS, () => {
      for (const site of this.ground.sites) this.sample(site);
    });
    this.running = Promise.all([...this.keys.map((key) => ['INCR', key]), ['PING']].map((x) => this.probe(x)));
  }

  /**
   * Returns true if the key has entered or left a group at some moment of this period.
   * @param orMadeRoom true to count the keys that leave a group's slot or return to it, too
   */
  wasMoving(key: string, { fromMs, toMs }: Window, orMadeRoom = false): boolean {
    for (const { move, ...span } of this.moves.values()) {
      const overlaps = span.fromMs - SAMPLE_MS <= toMs && fromMs <= span.toMs + SAMPLE_MS;
      if (overlaps && (orMadeRoom || !move.onlyMakesRoom) && move.moves(key)) return true;
    }
    return false;
  }

  /** Returns true if the error says that keys are moving, and the request may have needed such keys. */
  excuses({ atMs, text, sent }: Refusal): boolean {
    const span = { fromMs: atMs - ASK_MS, toMs: atMs };
    const needsMoving = (words: readonly string[]) =>
      words.some((word, i) => ON_ALL_KEYS.test(word) || (i > 0 && this.wasMoving(word, span)));
    return text.endsWith(KEYS_MOVING.message) && sent.some(needsMoving);
  }

  /**
   * Waits until no change is under way and all members have one list.
   * @param help does what an operator must do for that
   */
  async awaitEnd(limitMs: number, help: () => Promise<void> = async () => {}): Promise<void> {
    const { time } = this.ground;
    const untilMs = time.monotonic() + limitMs;
    for (; this.whyUnfinished() !== null && time.monotonic() < untilMs; await time.sleep(100)) await help();
    this.isStopped = true;
    await this.running;
    this.ends.judged = this.moves.size;
    const why = this.whyUnfinished();
    if (why !== null) this.ends.problems.push(why);
  }

  /** @param healthy the periods in which nothing was wrong */
  verdicts(healthy: readonly Window[]): Verdict[] {
    this.sampler?.cancel();
    for (const failure of this.failures) {
      const isHealthy = healthy.some(({ fromMs, toMs }) => fromMs <= failure.fromMs && failure.toMs <= toMs);
      const isHeld = failure.text.endsWith(KEYS_MOVING.message);
      // A fault may delay the keys that make room until they get an error.
      const isMoving = failure.key !== undefined && this.wasMoving(failure.key, failure, !isHealthy);
      if ((isHealthy || isHeld) && !isMoving) this.served.problems.push(failure.text);
    }
    return [this.oneRule, this.served, this.ends];
  }

  private whyUnfinished(): string | null {
    const lists = new Set<string>();
    for (const { name, server } of this.ground.members) {
      if (server === null) return `${name} is down`;
      const { listChanges, keys } = server;
      if (listChanges.isUnderWay) return `${name} has a change under way: ${JSON.stringify(listChanges.status)}`;
      if (server.routing?.cluster.groups.isListChanging) return `${name} waits for the other members`;
      if (keys.groups.reserved.length > 0) return `${name} keeps a slot reserved: ${keys.groups.stored}`;
      lists.add(keys.groups.stored);
    }
    return lists.size > 1 ? `the members have different lists: ${[...lists].join(' and ')}` : null;
  }

  private sample(site: SimCluster): void {
    const now = site.time.monotonic();
    const serving: Machine[] = [];
    for (const machine of site.machines) {
      const { server } = machine;
      if (server === null || machine.state === 'starting') continue;
      const { move } = server.listChanges;
      if (move !== null) {
        const name = [site.machines[0].name, server.listChanges.stage, move.from.stored, move.to.stored].join('\n');
        this.moves.set(name, { move, fromMs: this.moves.get(name)?.fromMs ?? now, toMs: now });
      }
      if (this.isBound(server, machine.disk.copies)) serving.push(machine);
    }
    this.oneRule.judged += serving.length;
    for (const a of serving)
      for (const b of serving) {
        const key = a.index < b.index ? keyUnderTwoRules(a.server!, b.server!) : undefined;
        if (key !== undefined && this.oneRule.problems.length === 0)
          this.oneRule.problems.push(
            `at ${now.toFixed(0)} ${key} is served while ${a.name} and ${b.name} disagree on its rules`,
          );
      }
  }

  /**
   * Returns true if the node serves keys as a member. A node whose disk was rolled back can't know that it has missed a
   * change before it reaches a peer, and is exempt until then.
   */
  private isBound({ nodeId, listChanges, routing }: GrammeServer, copies: number): boolean {
    const [{ stage }, highest] = [listChanges, this.stages.get(nodeId)];
    if (highest === undefined || stage >= highest.stage) this.stages.set(nodeId, { stage, copies });
    else if (copies > highest.copies) return false;
    return routing === null || (routing.cluster.ring.isOwner(nodeId) && !routing.cluster.groups.isListChanging);
  }

  private async probe(words: readonly string[]): Promise<void> {
    const { time, sites } = this.ground;
    const client = this.ground.client();
    for (let turn = 0; !this.isStopped; turn++, await time.sleep(PAUSE_MS)) {
      const { members } = sites[0];
      const [{ name, address }, fromMs] = [members[turn % members.length], time.monotonic()];
      const outcome = await client.call(address, words, ASK_MS);
      this.served.judged++;
      // Another client's long script keeps a healthy node busy.
      if (outcome.kind === 'ok' || outcome.message.startsWith('BUSY ')) continue;
      const text = `at ${fromMs.toFixed(0)} ${words.join(' ')} at ${name}: ${outcome.message}`;
      this.failures.push({ key: words[1], fromMs, toMs: time.monotonic(), text });
    }
    client.drop();
  }
}

/** Returns a key to which the two nodes give different slots, although one of them does not hold it back. */
function keyUnderTwoRules(a: GrammeServer, b: GrammeServer): string | undefined {
  const [one, other] = [a.keys.groups, b.keys.groups];
  if (one.stored === other.stored) return undefined;
  const groups = [...one.list, ...other.list];
  const names = [...groups.map(({ name }) => name), ...one.reserved, ...other.reserved];
  const samples = [...groups.flatMap(({ prefixes }) => prefixes.map((x) => `${x}~`)), ...names.map((x) => `y{${x}}`)];
  for (const { prefixes, passage } of [one.colocation, other.colocation])
    for (const prefix of [...prefixes, ...(passage?.prefixes ?? [])])
      for (let i = 0; i < SAMPLES_OF_PREFIX; i++) samples.push(`${prefix}~${i}`);
  // A step of the colocated set goes on without a member that has voted for it.
  const isSpared = ({ listChanges: { move, report } }: GrammeServer, key: string) =>
    move?.isStep && move.moves(key) && hasReached(report.attempt!.step, 'voted');
  const isServed = (key: string) =>
    [a, b].some(({ listChanges }) => !listChanges.move?.moves(key)) && !isSpared(a, key) && !isSpared(b, key);
  return samples.find((key) => one.slotOf(key) !== other.slotOf(key) && isServed(key));
}
