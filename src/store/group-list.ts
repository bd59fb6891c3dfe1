/**
 * The cluster's list of key groups as this node has stored it, in the value `group-list` of `node.db`. This file also
 * decides what the directive `linearizable-keys` means at a start.
 *
 * The directive founds the list. Later it counts as a *request* only if it differs from the directive at the previous
 * start, so a configuration file from before an online change (`cluster/consensus/list-changes`) undoes nothing.
 */
import { breaks } from '../base/planted-bugs.ts';
import type { Engine } from '../ports/engine.ts';
import { KeyGroups } from '../ring/key-groups.ts';
import { parseMeta } from './identity.ts';

const META = 'group-list';
/** The most former lists that are remembered between two starts. */
export const MAX_FORMER_LISTS = 64;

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
}

export interface GroupList extends AgreedList {
  /** The cluster in which `version` was counted. */
  readonly clusterId: string;
  /** The text of the directive at the previous start, unless that was a request which has not taken effect. */
  readonly configured: string;
  /** The hashes of the lists that online changes have replaced since `configured` was noted. */
  readonly former: readonly number[];
  /** A configured list that is one of `former`. It takes effect only if all members have it. Otherwise null. */
  readonly wish: string | null;
  /** The move for which this node has voted, and whose end it has not stored yet. Otherwise null. */
  readonly vote: { readonly goal: string; readonly to: string; readonly members: readonly string[] } | null;
  /** A list other than `list` by which the rows may be placed, because of a request or a missed change. */
  readonly other: string | null;
}

export function saveGroupList(engine: Engine, list: GroupList): Promise<void> {
  // The stored value is read as latin1, so other characters are escaped.
  const escaped = (c: string) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return engine.setMeta(META, Buffer.from(JSON.stringify(list).replace(/[\x80-\uffff]/g, escaped)));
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
  const isKnown = configured.text === before.configured || configured.text === agreed.text;
  // The file may have been brought up to date between two online changes, or an operator may want that list back.
  const isFormer = !isKnown && before.former.includes(configured.hash);
  const isRequest = breaks.obeysOldFile ? configured.text !== agreed.text : !isKnown && !isFormer;
  const wanted = isRequest ? configured : agreed;
  const other = [wanted.stored, placed.stored].find((list) => list !== before.list) ?? null;
  let stored = { ...before, other };
  if (!isRequest && configured.text !== before.configured)
    stored = { ...stored, configured: configured.text, former: [], wish: isFormer ? configured.text : null };
  const isChanged = JSON.stringify(stored) !== JSON.stringify(isValid || found === null ? before : found);
  if (isChanged) await saveGroupList(engine, stored);
  return { stored, wanted };
}

function foundedWith({ stored, text }: KeyGroups): GroupList {
  const agreed = { version: 0, list: stored, goal: null, outcome: null };
  return { ...agreed, clusterId: '', configured: text, former: [], wish: null, vote: null, other: null };
}
