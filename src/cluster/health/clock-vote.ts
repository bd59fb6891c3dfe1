/**
 * Keeps this node's time (`causality/node-time`) in agreement with other nodes, so that one wrong wall clock does no
 * harm. The approach resembles TigerBeetle's, except that a node keeps working when the clocks disagree.
 *
 * The voters are this node and its neighbours (`cluster/bus/watch-list`). With fewer than three members, nodes of other
 * sites vote too. The time follows the median of the voters' wall clocks while a majority of them is near that median.
 * Otherwise it advances with the monotonic clock. A starting node that finds no majority adopts the time of a peer
 * whose time is confirmed.
 */
import { CLOCK_TOLERANCE_MS } from '../../base/limits.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { describeOff, isOff, type NodeTime, nearestIn, type Vote, voteOf } from '../../causality/node-time.ts';
import type { Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { ASK_TIME } from '../bus/rpc-types.ts';
import { SMALL_CLUSTER_NODES } from '../bus/watch-list.ts';
import type { OtherSites, Voter } from '../events/other-sites.ts';
import type { Ring } from '../membership/ring-state.ts';
import type { StartupGate } from '../readiness/startup-gate.ts';

/**
 * The interval between rounds of voting in ms: normally (`CALM_MS`), and while this node doubts its clock (`DOUBT_MS`).
 */
const CALM_MS = 5000;
const DOUBT_MS = 250;
/** A cluster with this many members can outvote one wrong clock without other sites. */
const ENOUGH_MEMBERS = 3;

interface Answer {
  voter: Voter;
  wall: Vote;
  time: Vote;
  isConfirmed: boolean;
}

/**
 * Returns the median of the votes, or null unless more than half of all voters are near it. With an even number of
 * votes, the median is the value between the two middle votes that is nearest to the current `offset`.
 */
export function agreedOffset(offset: number, own: Vote, others: readonly Vote[], voters: number): number | null {
  const mine = nearestIn(own, offset);
  // Each vote is an interval as wide as its round trip. The point nearest to this node's own vote is used.
  const votes = [mine, ...others.map((vote) => nearestIn(vote, mine))].sort((a, b) => a - b);
  const median = nearestIn({ least: votes[(votes.length - 1) >> 1], most: votes[votes.length >> 1] }, offset);
  return votes.filter((vote) => !isOff(vote - median)).length > voters / 2 ? median : null;
}

export interface ClockVoteDeps {
  time: NodeTime;
  ring: Ring;
  peers: Peers;
  rpc: Rpc;
  startupGate: StartupGate;
  otherSites: () => OtherSites;
}

export class ClockVote {
  /** A message for operators that names a voter whose time differs, or null if there is no such voter. */
  trouble: string | null = null;
  private readonly deps: ClockVoteDeps;
  /** When the last round began, in monotonic ms. */
  private askedAt = Number.NEGATIVE_INFINITY;
  /** The number of rounds in flight. */
  private rounds = 0;
  private wasAlone = false;

  constructor(deps: ClockVoteDeps) {
    this.deps = deps;
    this.answerOn(deps.rpc);
  }

  answerOn(rpc: Rpc): void {
    const { time } = this.deps;
    rpc.on(ASK_TIME, () => ({ time: time.now(), wall: time.wallNow(), isConfirmed: time.isConfirmed }));
  }

  /** Called when another voter may be reachable. A node whose time is unconfirmed holds a round before it serves. */
  onVoter(): void {
    const { time, startupGate } = this.deps;
    if (!time.isConfirmed) startupGate.waitFor(this.round());
  }

  sweep(now: number): void {
    const { time, ring } = this.deps;
    if (ring.layout === null) return;
    const isAlone = this.voters === 1;
    if (isAlone) {
      time.followWall();
      this.trouble = null;
    } else if (this.wasAlone) time.agree(time.offset);
    this.wasAlone = isAlone;
    if (isAlone || this.rounds > 0 || now - this.askedAt < DOUBT_MS) return;
    if (now - this.askedAt >= CALM_MS || !time.isConfirmed || isOff(time.wallErrorMs)) void this.round();
  }

  /** The number of voters, including those that are unreachable. */
  private get voters(): number {
    const { ring, peers, otherSites } = this.deps;
    if (breaks.trustsOwnClock) return 1;
    const near = ring.members.length + (ring.isMember(peers.self) ? 0 : 1);
    return Math.min(SMALL_CLUSTER_NODES, near + (near < ENOUGH_MEMBERS ? otherSites().members.length : 0));
  }

  private reachableVoters(): Voter[] {
    const { ring, peers, rpc, otherSites } = this.deps;
    const healthy = ring.members.flatMap((id) => (id !== peers.self && peers.isHealthy(id) ? [peers.get(id)] : []));
    const isNeighbour = ({ peer }: Voter) => Number(peers.watchList.neighbours.has(peer));
    const near = healthy.map((peer) => ({ peer, rpc })).sort((a, b) => isNeighbour(b) - isNeighbour(a));
    const far = ring.members.length < ENOUGH_MEMBERS ? otherSites().voters() : [];
    return [...near, ...far].slice(0, this.voters - 1);
  }

  private async round(): Promise<void> {
    const { time } = this.deps;
    const asked = this.reachableVoters();
    if (asked.length === 0) {
      this.trouble = null;
      return;
    }
    this.askedAt = time.monotonic();
    this.rounds++;
    const results = await Promise.allSettled(asked.map((voter) => this.ask(voter)));
    this.rounds--;
    const answers = results.flatMap((x) => (x.status === 'fulfilled' && x.value !== null ? [x.value] : []));
    const { voters } = this;
    if (voters <= 1) time.followWall();
    else this.count(answers, voters);
  }

  private count(answers: readonly Answer[], voters: number): void {
    const { time } = this.deps;
    const walls = answers.map(({ wall }) => wall);
    const agreed = agreedOffset(time.offset, time.ownVote(), walls, voters);
    const confirmed = time.isConfirmed ? undefined : answers.find(({ isConfirmed }) => isConfirmed);
    if (agreed !== null) time.agree(agreed);
    else if (confirmed !== undefined) time.agree(nearestIn(confirmed.time, time.offset));
    const errorOf = (answer: Answer) => nearestIn(answer.time, time.offset) - time.offset;
    const other = answers.find((answer) => isOff(errorOf(answer)));
    this.trouble =
      other === undefined
        ? null
        : `node ${other.voter.peer.link?.address} goes by a time that is ${describeOff(errorOf(other))}: keys expire at different times`;
  }

  /** Requests the voter's time. Resolves with null if the round trip took too long for the response to be useful. */
  private async ask(voter: Voter): Promise<Answer | null> {
    const { time } = this.deps;
    const before = time.monotonic();
    const theirs = await voter.rpc.call(voter.peer, ASK_TIME, null, CLOCK_TOLERANCE_MS);
    const after = time.monotonic();
    if (after - before >= CLOCK_TOLERANCE_MS) return null;
    const vote = (ms: number) => voteOf(ms, before, after);
    return { voter, time: vote(theirs.time), wall: vote(theirs.wall), isConfirmed: theirs.isConfirmed };
  }
}
