/**
 * Summarises a cluster's health in one sentence, with advice for the operator. The status page at `metrics-port`
 * summarises one node's view, and `gramme console` summarises the reports of all nodes.
 */

import { maxOf, minOf } from '../base/lists.ts';
import type { RingNode } from '../commands/cluster/ring-facts.ts';

/** A node, as far as the sentence needs it. */
export interface SeenNode extends Pick<RingNode, 'id' | 'address' | 'member' | 'leaving'> {
  readonly up: boolean;
  /** The time of the last contact with the node, in ms since 1970, or null if unknown. */
  readonly heardAt: number | null;
  /** What starts it again on its machine; '' when nobody knows. */
  readonly start: string;
}

export interface Advice {
  readonly what: string;
  /** To be copied; '' where there is none. */
  readonly command: string;
}

/** What is wrong, and what to do about it. */
export interface Problem {
  readonly what: string;
  readonly advice: string;
}

export interface Seen {
  /** False for a node that has not found its cluster yet. */
  readonly hasLayout: boolean;
  readonly n: number;
  readonly partitions: number;
  readonly nodes: readonly SeenNode[];
  /** The number of partitions that new home replicas are fetching. */
  readonly moving: number;
  /** How long that takes yet; null when nobody knows. */
  readonly secondsLeft: number | null;
  /** Keys that are kept for nodes that have missed them. */
  readonly waiting: number;
  /** What else is wrong. */
  readonly problems: readonly Problem[];
  /** What needs a person soon. */
  readonly warnings?: readonly Problem[];
  /** The groups of keys that do not serve. */
  readonly stoppedGroups?: readonly string[];
  /** What could be better, though nothing is wrong. */
  readonly tips?: readonly Advice[];
  /** The options that point `gramme` at a node, such as `--port 7001`. */
  readonly target: string;
}

export interface AllWell {
  /** `busy`: nothing is wrong, and not everything is in its place yet. `warned`: nothing is wrong yet. */
  readonly state: 'well' | 'busy' | 'warned' | 'ill';
  readonly sentence: string;
  readonly advice: readonly Advice[];
}

/** For a node that may not show all keys. */
export const DOUBT_ADVICE = 'start all nodes of the cluster, with the same cluster-seeds and cluster-secret';

export const DAMAGE_ADVICE = 'its log names the damage, and docs/TROUBLE.md#damage says what to do';

/** For a node whose disk refuses writes. */
export const WRITES_ADVICE = 'make room on its disk, or repair the disk; its log has the error';

const DAY_MS = 86_400_000;
/** Nodes that advice is given for one by one. */
const MAX_ADVISED = 3;

/** Returns the digits of an id that are shown. */
export const shortId = (id: string) => id.slice(0, 8);
export const count = (n: number) => n.toLocaleString('en');
const plural = (n: number, one: string, many: string) => `${count(n)} ${n === 1 ? one : many}`;
export const warningCount = (n: number) => plural(n, 'warning', 'warnings');

/** Returns a node's state for a table, followed by what is unusual about its membership. */
export function stateWords(state: string, { member, leaving }: Pick<SeenNode, 'member' | 'leaving'>): string {
  const words = [state];
  if (!member) words.push('no member');
  if (leaving) words.push('leaving');
  return words.join(', ');
}

/** `12:03`, of another day with its date, and where clocks show UTC it says so. */
export function clockTime(ms: number, now: number): string {
  const date = new Date(ms);
  const two = (n: number) => String(n).padStart(2, '0');
  const time = `${two(date.getHours())}:${two(date.getMinutes())}${date.getTimezoneOffset() === 0 ? ' UTC' : ''}`;
  if (now - ms < DAY_MS && new Date(now).getDate() === date.getDate()) return time;
  return `${date.toLocaleDateString('en', { day: 'numeric', month: 'short' })}, ${time}`;
}

export function duration(seconds: number): string {
  if (seconds < 100) return `${Math.max(1, Math.round(seconds))} s`;
  if (seconds < 6000) return `${Math.round(seconds / 60)} min`;
  return seconds < 3 * 86_400 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} days`;
}

/** @param now ms since 1970 */
export function allWell(seen: Seen, now: number): AllWell {
  if (!seen.hasLayout)
    return { state: 'busy', sentence: 'This node is waiting to join a cluster', advice: seen.problems.map(asAdvice) };
  const members = seen.nodes.filter((x) => x.member);
  const down = members.filter((x) => !x.up);
  if (down.length === members.length && down.length > 0) return nobody(down, seen, now);
  const outside = seen.nodes.filter((x) => !x.member && !x.leaving && x.up);
  const parts = [down.length > 0 ? whoIsDown(down, members.length, now) : whoIsUp(members.length)];
  if (seen.moving > 0) parts.push(movingWords(seen));
  if (seen.waiting > 0) parts.push(waitingWords(seen.waiting, down.length));
  if (down.length > 0) parts.push(lossWords(down.length, Math.min(seen.n, members.length)));
  if (down.length > 0 && seen.stoppedGroups?.length) parts.push(stoppedWords(seen.stoppedGroups));
  const calm = down.length === 0 && seen.moving === 0 && seen.waiting === 0;
  if (calm && seen.problems.length === 0) {
    parts[0] += members.length === 1 ? ' and has every key' : ' and every key has its copies';
  }
  if (down.length === 0 && seen.problems.length > 0) parts.push(seen.problems[0].what);
  if (outside.length > 0) parts.push(`${plural(outside.length, 'more node waits', 'more nodes wait')} to be a member`);
  const { warnings = [] } = seen;
  if (warnings.length > 0) parts.push(`there ${warnings.length === 1 ? 'is' : 'are'} ${warningCount(warnings.length)}`);
  const isIll = down.length > 0 || seen.problems.length > 0;
  return {
    state: isIll ? 'ill' : warnings.length > 0 ? 'warned' : calm ? 'well' : 'busy',
    sentence: parts.join('; '),
    advice: [
      ...down.slice(0, MAX_ADVISED).flatMap((x) => adviceFor(x, seen.target)),
      ...(down.length > 0 ? [withoutReplacement(members.length - down.length, seen.n)] : []),
      ...[...seen.problems, ...warnings].map(asAdvice),
      ...(outside.length > 0 ? [planAdvice(outside.length, seen.target)] : []),
      ...(seen.tips ?? []),
    ],
  };
}

function nobody(down: readonly SeenNode[], { target }: Seen, now: number): AllWell {
  const times = down.flatMap((x) => (x.heardAt === null ? [] : [x.heardAt]));
  const since = times.length === 0 ? '' : ` since ${clockTime(maxOf(times), now)}`;
  const who = down.length === 1 ? 'The only node does not answer' : `None of the ${count(down.length)} nodes answers`;
  const advice = down.slice(0, MAX_ADVISED).map((x) => adviceFor(x, target)[0]);
  return {
    state: 'ill',
    sentence: `${who}${since}; ${down.length === 1 ? 'its data is on its disk' : 'their data is on their disks'}`,
    advice,
  };
}

const asAdvice = ({ what, advice }: Problem): Advice => ({ what: `${what}: ${advice}`, command: '' });

function whoIsUp(members: number): string {
  if (members === 1) return 'The only node is up';
  return members === 2 ? 'Both nodes are up' : `All ${count(members)} nodes are up`;
}

function whoIsDown(down: readonly SeenNode[], members: number, now: number): string {
  const times = down.flatMap((x) => (x.heardAt === null ? [] : [x.heardAt]));
  const who = `${count(down.length)} of ${plural(members, 'node', 'nodes')}`;
  if (times.length === 0) return `${who} ${down.length === 1 ? 'is' : 'are'} down`;
  const since = clockTime(minOf(times), now);
  return down.length === 1 ? `${who} has been down since ${since}` : `${who} are down, the first since ${since}`;
}

function movingWords({ moving, partitions, secondsLeft }: Seen): string {
  const left = secondsLeft === null ? '' : `, about ${duration(secondsLeft)} to go`;
  return `${count(moving)} of ${count(partitions)} partitions are on their way to new replicas${left}`;
}

function waitingWords(keys: number, down: number): string {
  const what = plural(keys, 'key is', 'keys are');
  if (down === 0) return `${what} being copied to ${keys === 1 ? 'its' : 'their'} last replica`;
  return `${what} waiting for ${down === 1 ? 'it' : 'them'}`;
}

/**
 * Returns what the nodes that are down mean for the data. It never promises that no write is lost, because the nodes
 * that are up cannot know which writes reached only the others.
 */
function lossWords(down: number, copies: number): string {
  if (down >= copies)
    return down === 1
      ? `keys that only it holds can't be read until it is back`
      : `keys that only they hold can't be read until one of them is back`;
  if (down === 1) return 'every key still has a replica that is up';
  return 'any write that reached only those nodes is missing until they are back';
}

function stoppedWords(groups: readonly string[]): string {
  return groups.length === 1 ? `the group ${groups[0]} does not serve` : `${groups.length} groups do not serve`;
}

/** Returns what it means to remove the members that are down, so that `left` members remain. */
function withoutReplacement(left: number, n: number): Advice {
  const cost = left < n ? `, which leaves only ${plural(left, 'copy', 'copies')} of every key` : '';
  return { what: `Without a new node, the same plan shrinks the cluster${cost}`, command: '' };
}

function planAdvice(waiting: number, target: string): Advice {
  const what = `To see what would move if ${waiting === 1 ? 'it became a member' : 'they became members'}`;
  return { what, command: `gramme plan ${target}` };
}

function adviceFor({ id, address, start }: SeenNode, target: string): Advice[] {
  const secrets = [...new Set(start.match(/(?<=\$\{)YOUR_\w+/g))];
  const first = secrets.length === 0 ? '' : `. First set ${secrets.join(' and ')} in the shell to what the node had`;
  return [
    {
      what: `Start ${address} again on its machine, and it catches up on the writes that it has missed${first}`,
      command: start || 'systemctl start gramme',
    },
    {
      what: `If ${address} is lost for good, replace it: start a new node on an empty directory, with a member's configuration and cluster-auto-join no. Then see what would move to it`,
      command: `gramme plan --remove ${shortId(id)} ${target}`,
    },
  ];
}
