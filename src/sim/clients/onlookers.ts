/**
 * *Onlookers* are clients whose commands span a change of the list of key groups: two scans, a blocked `BLPOP`, and
 * indexes that are built while rows move. They look only at the ballast, so what they must find is known.
 */
import { KEYS_MOVING } from '../../base/errors.ts';
import type { Window } from '../checkers/order.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Ground, Machine } from '../cluster.ts';
import type { SimClient } from '../world/client.ts';
import type { SeededRandom } from '../world/random.ts';
import { BALLAST_KEYS } from './ballast.ts';

const ASK_MS = 8000;
const PAUSE_MS = 200;
/** A `BLPOP` has blocked if no move has begun for this many ms after it was sent. */
const BLOCKED_MS = 100;
const MAX_INDEXES = 3;
const HOLD_MS = 100;

export class Onlookers {
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  /** What each scan or wait has found wrong, if anything. It is judged only if the cluster was healthy meanwhile. */
  private readonly findings: { fromMs: number; toMs: number; problem: string | null }[] = [];
  private readonly indexes: string[] = [];
  private isStopped = false;
  private running: Promise<unknown> = Promise.resolve();

  constructor(ground: Ground, random: SeededRandom) {
    this.ground = ground;
    this.random = random;
  }

  start(): void {
    // Scans share their cursors only at the same node.
    const [first] = this.ground.sites[0].members;
    const scans = [PAUSE_MS, PAUSE_MS / 10].map((ms) => this.repeat((client) => this.scan(client, first, ms)));
    this.running = Promise.all([...scans, this.repeat((client) => this.block(client)), this.buildIndexes()]);
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await this.running;
  }

  /** @param look resolves with a problem, with null for none, or with undefined if it has not come to an end */
  private async repeat(look: (client: SimClient) => Promise<string | null | undefined>): Promise<void> {
    const { time } = this.ground;
    for (const client = this.ground.client(); !this.isStopped; await time.sleep(PAUSE_MS)) {
      const fromMs = time.monotonic();
      const problem = await look(client);
      if (problem !== undefined) this.findings.push({ fromMs, toMs: time.monotonic(), problem });
      client.drop();
    }
  }

  private async scan(client: SimClient, { address }: Machine, pauseMs: number): Promise<string | null | undefined> {
    const found = new Set<string>();
    for (let cursor = '0'; !this.isStopped; await this.ground.time.sleep(this.random.next() * pauseMs)) {
      const outcome = await client.call(address, ['SCAN', cursor, 'MATCH', 'b:doc*', 'COUNT', '20'], ASK_MS);
      if (outcome.kind !== 'ok' && outcome.message !== KEYS_MOVING.message) break;
      if (outcome.kind !== 'ok') continue;
      const [next, keys] = outcome.reply as [string, string[]];
      for (const key of keys) found.add(key);
      if (next === '0')
        return found.size === BALLAST_KEYS ? null : `a SCAN has found ${found.size} of ${BALLAST_KEYS} keys`;
      cursor = next;
    }
    return undefined;
  }

  private async block(client: SimClient): Promise<string | null | undefined> {
    const { address, server } = this.random.pick(this.ground.sites[0].members);
    const isSteady = () => server?.listChanges.isUnderWay === false;
    if (!isSteady()) return undefined;
    const waiting = client.call(address, ['BLPOP', 'b:queue', '5'], ASK_MS);
    await this.ground.time.sleep(BLOCKED_MS);
    const hasBlocked = isSteady();
    const outcome = await waiting;
    if (!hasBlocked) return undefined;
    return outcome.kind !== 'ok' && outcome.message === KEYS_MOVING.message ? 'a blocked BLPOP has got TRYAGAIN' : null;
  }

  private async buildIndexes(): Promise<void> {
    const [site] = this.ground.sites;
    const movesDocuments = ({ server }: Machine) =>
      server?.keys.lock.has('b:doc0') === true && server.store.regrouper.movedKeys > 0;
    for (let n = 0; n < MAX_INDEXES && !this.isStopped; await this.ground.time.sleep(1)) {
      const machine = site.members.find((m) => m.state === 'up' && movesDocuments(m));
      if (machine === undefined) continue;
      // A build begins after a short delay, so the move is held up for that long.
      const { disk } = machine;
      const hang = { parts: ['rows'], onlySyncs: false } as const;
      disk.hang ??= hang;
      this.ground.time.after(HOLD_MS, () => disk.hang === hang && disk.endHang());
      const name = `late${n++}`;
      const words = ['FT.CREATE', name, 'PREFIX', '1', 'b:doc', 'SCHEMA', 'text', 'TEXT'];
      if ((await site.ask(machine, words, ASK_MS)).kind === 'ok') this.indexes.push(name);
      await this.ground.time.sleep(PAUSE_MS);
    }
  }

  async judge(healthy: readonly Window[]): Promise<Verdict> {
    const v = verdict('walks and waits span a change');
    const [site] = this.ground.sites;
    for (const { fromMs, toMs, problem } of this.findings) {
      if (!healthy.some((window) => window.fromMs <= fromMs && toMs <= window.toMs)) continue;
      v.judged++;
      if (problem !== null) v.problems.push(problem);
    }
    for (const name of this.indexes) {
      const outcome = await site.ask(site.members[0], ['FT.SEARCH', name, 'word', 'LIMIT', '0', '0'], ASK_MS);
      const found = outcome.kind === 'ok' ? String(outcome.reply) : outcome.message;
      v.judged++;
      if (found !== String(BALLAST_KEYS)) v.problems.push(`an index that was built during a move finds ${found}`);
    }
    return v;
  }
}
