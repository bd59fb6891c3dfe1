/**
 * The cluster's list of key groups as this node has stored it, in the value `group-list` of `node.db`. This file also
 * decides what the directive `linearizable-keys` means at a start.
 *
 * The directive founds the list. Later it counts as a *request* only if it differs from the directive at the previous
 * start, and from every list that an online change (`cluster/list/list-changes`) has replaced. So an outdated
 * configuration file undoes nothing. The directive `colocated-keys` counts here only at a node's first start, because
 * the set is changed while the cluster serves (`server/follow-group-list`).
 */

import { breaks } from '../base/planted-bugs.ts';
import type { Engine } from '../ports/engine.ts';
import { MAX_COLOCATED_PREFIXES } from '../ring/colocation.ts';
import { KeyGroups, NO_GROUPS } from '../ring/key-groups.ts';
import { unfinishedGoal } from '../ring/key-move.ts';
import { hasIdentity, parseMeta } from './identity.ts';

const META = 'group-list';
/** The most former lists that are remembered. */
export const MAX_FORMER_LISTS = 1024;

/** How the latest change of the list has ended. */
export interface Outcome {
  /** The text of the list that was asked for. */
  readonly goal: string;
  /** Why the change was abandoned, or null if it has finished. */
  readonly why: string | null;
  /** The version of the list with which the change has ended. */
  readonly version: number;
}

/** The facts on which all members agree between two moves. */
export interface AgreedList {
  /** The number of moves that have finished or were abandoned. */
  readonly version: number;
  /** The list, as `KeyGroups.stored`. */
  readonly list: string;
  /** The text of the list to which further moves lead, or null if none is due. */
  readonly goal: string | null;
  readonly outcome: Outcome | null;
  /** The hashes of the lists that online changes have replaced, the latest first. */
  readonly former?: readonly number[];
  /** The prefixes that an operator has taken out of the colocated set, the latest first. They do not return unasked. */
  readonly spread?: readonly string[] | undefined;
}

export interface Vote {
  readonly goal: string;
  readonly to: string;
  readonly members: readonly string[];
  /** The member that this node has stopped waiting for (`cluster/list/list-votes`). */
  readonly without?: string | undefined;
}

export interface GroupList extends AgreedList {
  /** The cluster in which `version` was counted. */
  readonly clusterId: string;
  /** The text of the directive at the previous start, unless that was a request which has not taken effect. */
  readonly configured: string;
  readonly former: readonly number[];
  /** The move for which this node has voted, and whose end it has not stored yet. Otherwise null. */
  readonly vote: Vote | null;
  /** A list other than `list` by which the rows may be placed, because of a request or a missed change. */
  readonly other: string | null;
}

/** Returns `AgreedList.spread` for the time after the change to `goal`. */
export function spreadAfter(goal: string, before: readonly string[]): readonly string[] {
  const { direction, prefixes = [] } = new KeyGroups(goal).colocation.passage ?? {};
  const others = before.filter((prefix) => !prefixes.includes(prefix));
  return direction === 'leaving' ? [...prefixes, ...others].slice(0, MAX_COLOCATED_PREFIXES) : others;
}

export function saveGroupList(engine: Engine, list: GroupList): Promise<void> {
  // The stored value is read as latin1, so other characters are escaped.
  const escaped = (c: string) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`;
  const text = JSON.stringify(list);
  return engine.setMeta(META, Buffer.from(text.replace(/[\x80-\uffff]/g, escaped)));
}

/** Returns the stored list if the node's rows must have some group, and otherwise null. */
export async function listOfGroupedRows(engine: Engine): Promise<string | null> {
  const bytes = await engine.getMeta(META);
  const found = bytes === null ? null : parseMeta<GroupList>(META, bytes);
  return found === null || [found.list, found.vote?.to, found.other].includes(NO_GROUPS.stored) ? null : found.list;
}

/**
 * Reads the stored list at a start, and stores what the directive changes about it. Resolves with the stored list, and
 * with the list that the rows must have before the node serves.
 * @param placed the list that the rows have
 * @param configured the list that the directive gives; undefined for a tool that only reads the files
 */
export async function openGroupList(
  engine: Engine,
  placed: KeyGroups,
  configured: KeyGroups | undefined,
): Promise<{ stored: GroupList; wanted: KeyGroups }> {
  const bytes = await engine.getMeta(META);
  const found = bytes === null ? null : parseMeta<GroupList>(META, bytes);
  // Rows with an unknown list were moved by 0.6.0, which knows only the directive.
  const isValid = found !== null && [found.list, found.vote?.to, found.other].includes(placed.stored);
  const before = isValid ? found : foundedWith(placed);
  if (configured === undefined || before.vote !== null) return { stored: before, wanted: placed };
  const agreed = KeyGroups.ofStored(before.list);
  const isOutdated = configured.groupsText === before.configured || before.former.includes(configured.groupsHash);
  const isRequest = configured.groupsText !== agreed.groupsText && (!isOutdated || breaks.obeysOldFile);
  // Until the first online change, the rows have the set with which the node has first started.
  const foundsSet = !configured.colocation.isEmpty && !(await hasIdentity(engine));
  const { colocation } = foundsSet ? configured : before.version > 0 ? agreed : placed;
  const groups = isRequest ? configured : agreed;
  const wanted = groups.colocation.equals(colocation) ? groups : groups.withColocation(colocation);
  const other = [wanted.stored, placed.stored].find((list) => list !== before.list) ?? null;
  const stored = { ...before, other, configured: isRequest ? before.configured : configured.groupsText };
  const isChanged = JSON.stringify(stored) !== JSON.stringify(isValid || found === null ? before : found);
  if (isChanged) await saveGroupList(engine, stored);
  return { stored, wanted };
}

function foundedWith(list: KeyGroups): GroupList {
  const agreed = { version: 0, list: list.stored, goal: unfinishedGoal(list), outcome: null };
  return { ...agreed, clusterId: '', configured: list.groupsText, former: [], vote: null, other: null };
}
