/**
 * Works out what a change of the list of key groups would cost: the keys that move, the disk space that each member
 * needs, and the time for which those keys are unavailable. Each member *surveys* its own rows, by their names and
 * sizes. A key counts at the first of its replicas that takes part.
 */

import { MAX_STEPS } from '../../ring/colocation.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import { KeyMove } from '../../ring/key-move.ts';
import { slotOfPosition } from '../../ring/position.ts';
import { liveKeysOf, pagesOfNames } from '../../store/regroup.ts';
import type { Store } from '../../store/store.ts';

/** A row of at most this many bytes may be a tombstone, and is read to find that out. No larger row is read. */
const TOMBSTONE_BYTES = 256;
/** The disk space of a row beside its name and its value, in bytes. */
const ROW_BYTES = 64;
/** A row that gets a new slot leaves a gap of at most a page, which other rows can't fill. */
const GAP_BYTES = 4096;
/** A copy passes through the journal and the write-ahead log, and so needs this multiple of its size. */
const SPACE_FACTOR = 1.25;
/** The duration of a move without keys, and what each name, copy and byte adds at one node, in ms. */
const MOVE_MS = { least: 1000, name: 0.002, copy: 0.05, sentCopy: 0.15, sentByte: 1 / 15_000 };

/** A step of the colocated set gets so many keys that their estimated time is this many ms. */
const STEP_MS = 100;

export interface Survey {
  readonly id: string;
  /** The names that the node has read, and the copies of moving keys that it holds. */
  names: number;
  copies: number;
  /** The bytes by which those copies make the file grow when they get their new slots. */
  growth: number;
  /** The moving keys that count at this node, their bytes, and the most copies that leave one slot of a database. */
  keys: number;
  bytes: number;
  tagKeys: number;
  /** What each member would gain of those keys, by its id. */
  readonly gains: Record<string, { copies: number; bytes: number }>;
  /** The bytes that the node can write before its disk counts as full, or null if it has no files. */
  readonly room: number | null;
}

export interface ListPlan {
  readonly keys: number;
  readonly bytes: number;
  readonly tagKeys: number;
  /** The number of steps, if the colocated set changes. */
  readonly steps: number;
  /** An estimate of the time for which the moving keys are unavailable, in ms. */
  readonly ms: number;
  readonly disks: readonly { readonly id: string; readonly needs: number; readonly has: number }[];
}

/**
 * Surveys this node's rows.
 * @param homesOf returns the replicas of a slot
 * @param surveyors the members that take part
 */
export async function surveyRows(
  store: Store,
  to: KeyGroups,
  homesOf: (slot: number) => readonly string[],
  surveyors: readonly string[],
): Promise<Survey> {
  const { keys, engine, journal, identity } = store;
  await store.checkpointer.drain();
  const from = keys.groups;
  const { free, reserved } = journal.room;
  const room = Number.isFinite(free) ? Math.max(0, Math.floor(free - reserved)) : null;
  const survey: Survey = {
    id: identity.nodeId,
    names: 0,
    copies: 0,
    growth: 0,
    keys: 0,
    bytes: 0,
    tagKeys: 0,
    gains: {},
    room,
  };
  const groupOf = (list: KeyGroups, key: string) => list.at(list.slotOf(key))?.name;
  const isOwn = (key: string) => homesOf(from.slotOf(key)).find((id) => surveyors.includes(id)) === survey.id;
  const move = new KeyMove(from, to);
  const run = { slot: -1, keys: 0 };
  for await (const { db, page } of pagesOfNames(store, move)) {
    const moving = page.filter(({ key }) => (move.isStep ? move.moves(key) : groupOf(from, key) !== groupOf(to, key)));
    for (const { pos } of moving) {
      if (run.slot !== slotOfPosition(pos)) [run.slot, run.keys] = [slotOfPosition(pos), 0];
      survey.tagKeys = Math.max(survey.tagKeys, ++run.keys);
    }
    const sizes = await engine.bytesAt?.(moving.map(({ pos }) => [db.index, pos]));
    const rows = moving.map(({ key, pos }, i) => ({ key, pos, size: sizes?.[i] ?? 0 }));
    const own = rows.filter(({ key }) => isOwn(key));
    const small = own.filter(({ size }) => size <= TOMBSTONE_BYTES);
    for (const { key, size } of rows) survey.growth += ROW_BYTES + key.length + Math.min(size, GAP_BYTES);
    for (const { key, size } of own) survey.bytes += key.length + size;
    survey.names += page.length;
    survey.copies += moving.length;
    survey.keys += own.length - small.length + (await liveKeysOf(store, db, small)).size;
    for (const { key, size } of own)
      for (const id of homesOf(to.slotOf(key))) {
        if (homesOf(from.slotOf(key)).includes(id)) continue;
        const gain = (survey.gains[id] ??= { copies: 0, bytes: 0 });
        gain.copies++;
        gain.bytes += ROW_BYTES + key.length + size;
      }
  }
  return survey;
}

export function planOf(surveys: readonly Survey[]): ListPlan {
  const disks: ListPlan['disks'][number][] = [];
  let [keys, bytes, tagKeys, ms] = [0, 0, 0, 0];
  for (const survey of surveys) {
    const gained = (field: 'copies' | 'bytes') =>
      surveys.reduce((n, { gains }) => n + (gains[survey.id]?.[field] ?? 0), 0);
    const ownMs = survey.names * MOVE_MS.name + survey.copies * MOVE_MS.copy;
    ms = Math.max(ms, ownMs + gained('copies') * MOVE_MS.sentCopy + gained('bytes') * MOVE_MS.sentByte);
    keys += survey.keys;
    bytes += survey.bytes;
    tagKeys = Math.max(tagKeys, survey.tagKeys);
    if (survey.room !== null)
      disks.push({
        id: survey.id,
        needs: Math.ceil((survey.growth + gained('bytes')) * SPACE_FACTOR),
        has: survey.room,
      });
  }
  const steps = Math.min(MAX_STEPS, Math.ceil(ms / STEP_MS) || 1);
  return { keys, bytes, tagKeys, steps, ms: Math.ceil(MOVE_MS.least + ms), disks };
}

/** Returns a sentence about a member whose disk has no room for the change, or null if all have room. */
export function lackOfRoom({ disks }: ListPlan): string | null {
  const short = disks.find(({ needs, has }) => needs > has);
  if (short === undefined) return null;
  return `the member ${short.id.slice(0, 8)} needs ${short.needs} bytes of disk space for the keys that move, and has ${short.has}. Make room, or move fewer keys`;
}
