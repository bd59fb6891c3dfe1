/**
 * Decides what a node does after it has voted for a move of keys (`list-changes.ts`).
 *
 * A move of a group's keys waits for every member. A step of the colocated set may begin unasked, so it must not wait
 * for a member that has failed. A voter therefore *gives up* on such a member. It stores that, and from then on neither
 * counts the votes nor listens to that member. It still follows any other member that has seen all votes.
 *
 * Invariant: a move is abandoned only if no node can finish it. Finishing takes all members but one, and only a node
 * that has not given up can be the first to move. Once all others have given up on one member, none of them will follow
 * it. Once every member has given up on somebody, none is left to follow.
 */
import { hasReached, type ListReport } from './list-members.ts';

type Stance = Pick<NonNullable<ListReport['attempt']>, 'step' | 'without'>;

/**
 * @param stances for each participant, what it has reported about this move, if anything
 * @param haveAllVoted true if all participants have reported their votes under one layout
 */
export function verdictOf(
  self: string,
  stances: ReadonlyMap<string, Stance | undefined>,
  haveAllVoted: boolean,
): 'move' | 'abandon' | 'wait' {
  const { without } = stances.get(self)!;
  const heard = [...stances].filter(([id]) => id !== without).map(([, stance]) => stance);
  if (heard.some((stance) => stance !== undefined && hasReached(stance.step, 'moving'))) return 'move';
  if (without === undefined) return haveAllVoted ? 'move' : 'wait';
  const isGivenUp = (stance: Stance | undefined) => stance?.step === 'voted' && stance.without !== undefined;
  const isHopeless = heard.every((stance) => stance?.without === without) || stances.values().every(isGivenUp);
  return isHopeless ? 'abandon' : 'wait';
}
