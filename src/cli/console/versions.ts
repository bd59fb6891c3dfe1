/**
 * Reads and resolves the siblings of a string for the console. DGET fetches the siblings, which are shown with their
 * writers. DSET then replaces only the values that the page showed, so that none is overwritten that the user has not
 * seen.
 */
import { z } from 'zod';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { listOf, pairs } from '../client/node-options.ts';
import { ROLES, stateNameOf } from '../cluster/explain.ts';
import { bytes, CHANGED } from './changes.ts';
import { Refused } from './http.ts';
import { aboutKey, digestOf, type FoundKey, GONE, sizeOf } from './keys.ts';
import { ANSWER_MS, ask } from './nodes.ts';
import type { Observer } from './observer.ts';

/** A string whose versions together have more bytes than this is shown only in part, and can't be edited. */
const WHOLE_BYTES = 2 * 1024 * 1024;
const PART_BYTES = 64 * 1024;
/** The siblings of a string that takes more memory than this are not read, because that would delay other clients. */
const READ_BYTES = 32 * 1024 * 1024;
/** A value is saved at most this often while other clients renew the TTL of the value that it replaces. */
const MAX_SAVES = 5;

export interface Version {
  /** The value, or its beginning. `size` and `digest` are those of the whole value. */
  value: string;
  size: number;
  digest: string;
  /** When the version was written, in ms since 1970. It is 0 if the versions were not read. */
  at: number;
  /** The address of the node that accepted the write, or '' if that node is no longer known. */
  node: string;
  deadline: number;
}

export interface ShownKey extends FoundKey {
  /** The name of the key's group, or '' if the key is in none. */
  group: string;
  /** The length of a string in bytes, or the number of items of a collection. */
  size: number;
  /** The versions of a string, the latest first. */
  versions: Version[];
  /** The causal context of the versions. It is '' if they were not read, and `versions` has only what GET shows. */
  context: string;
}

export async function readKey(observer: Observer, db: number, key: string): Promise<ShownKey> {
  const node = await observer.nodes.database(db);
  const about = { ...(await aboutKey(node, key)), group: observer.groupOf(key) };
  const size = await sizeOf(node, about);
  if (about.type !== 'string') return { ...about, size, versions: [], context: '' };
  if (Math.max(size, about.bytes ?? 0) > READ_BYTES) {
    const value = String(await node.call('GETRANGE', key, '0', String(PART_BYTES - 1)));
    const versions = [{ value, size, digest: '', at: 0, node: '', deadline: about.deadline }];
    return { ...about, size, versions, context: '' };
  }
  const { context, versions } = await readVersions(observer, node, key);
  if (versions.reduce((sum, version) => sum + version.size, 0) > WHOLE_BYTES)
    for (const version of versions) version.value = version.value.slice(0, PART_BYTES);
  return { ...about, type: versions.length === 0 ? 'none' : about.type, size, context, versions };
}

async function readVersions(observer: Observer, node: ToolConnection, key: string) {
  const [context, values, dots] = (await node.call('DGET', key, 'WITHDOTS')) as [string, string[], Reply[][]];
  const versions = values.map((value, i): Version => {
    const [actor, at, deadline] = dots[i];
    const written = { at: Number(at), node: writerOf(observer, String(actor)), deadline: Number(deadline) };
    return { value, size: value.length, digest: digestOf(value), ...written };
  });
  return { context, versions };
}

/** Returns the address of the node that writes as this actor, or '' if no known node does. */
function writerOf({ status, info }: Observer, actor: string): string {
  return status.nodes.find((n) => info.get(n.id)?.['actor'] === actor)?.address ?? '';
}

/** The user's choice: a new value, or one of the versions. `context` and `digests` describe what the page showed. */
export const CHOICE = z.object({
  chosen: z.union([z.object({ value: bytes }), z.object({ digest: z.string(), at: z.number() })]),
  context: z.string(),
  digests: z.array(z.string()),
});

/**
 * Replaces the versions that the page showed with one value, and resolves with the digest of that value. A new value
 * gets the key's present TTL, and a version keeps its own. The key has several siblings afterwards if another client has
 * written meanwhile.
 */
export async function settle(
  observer: Observer,
  db: number,
  key: string,
  { chosen, context, digests }: z.infer<typeof CHOICE>,
): Promise<string> {
  const node = await observer.nodes.database(db);
  if ((await node.call('TYPE', key)) !== 'string') throw new Refused(GONE);
  let present = await readVersions(observer, node, key);
  if (present.versions.length === 0) throw new Refused(GONE);
  const same = 'digest' in chosen ? present.versions.filter(({ digest }) => digest === chosen.digest) : [];
  const kept = 'digest' in chosen ? (same.find(({ at }) => at === chosen.at) ?? same[0]) : undefined;
  const value = 'value' in chosen ? chosen.value : kept?.value;
  if (value === undefined) throw new Refused(CHANGED);
  const digest = digestOf(value);
  const seen = new Set([...digests, digest]);
  // A change of the TTL writes the value anew, so the page's context may not cover a value that the page showed.
  const isAllSeen = () => present.versions.every((version) => seen.has(version.digest));
  let { deadline } = kept ?? present.versions[0];
  for (let saves = 0; saves < MAX_SAVES; saves++) {
    const ttl = ttlOptions(observer, deadline, present.versions[0].deadline);
    // The choice of the TTL holds only for `ANSWER_MS`.
    await ask(node, 'DSET', key, value, 'CONTEXT', isAllSeen() ? present.context : context, ttl);
    present = await readVersions(observer, node, key);
    if (present.versions.length < 2 || !isAllSeen()) break;
    deadline = present.versions[0].deadline;
  }
  return digest;
}

/** Returns the options of DSET that give a value this expiry time, where the key has `keyDeadline` at present. */
function ttlOptions({ status, nodes }: Observer, deadline: number, keyDeadline: number): string[] {
  const clockOffset = status.nodes.find((n) => n.address === nodes.entry)?.clockOffset ?? 0;
  const leftMs = Math.round(deadline - Date.now() - 1000 * clockOffset);
  // If the key expired just before the write, KEEPTTL would bring it back for ever.
  if (deadline === keyDeadline && (deadline === 0 || leftMs > ANSWER_MS)) return ['KEEPTTL'];
  return deadline === 0 ? [] : ['PX', String(Math.max(1, leftMs))];
}

/** Returns the nodes that hold a key, as `gramme explain` reports them. */
export async function whereIs(observer: Observer, db: number, key: string): Promise<Where> {
  const node = await observer.nodes.database(db);
  const { context, hinted, ...rest } = pairs(await node.call('DYNAMO', 'EXPLAIN', key));
  const states = new Map<string, number>();
  const holders = listOf(context).map((h) => {
    const state = stateNameOf(h, 'group' in rest);
    if (!states.has(state) && h['context']) states.set(state, states.size);
    return {
      node: observer.nameOf(h['node']),
      role: ROLES[String(h['role'])] ?? String(h['role']),
      holds: h['context'] === null ? 'no answer' : h['context'] === '' ? 'nothing' : 'a copy',
      copy: h['context'] ? states.get(state)! : -1,
      siblings: Number(h['siblings']),
      isCoordinator: h['node'] === rest['coordinator'],
    };
  });
  return {
    partition: Number(rest['partition']),
    slot: Number(rest['slot']),
    agree: rest['agree'] === 1,
    holders,
    hints: listOf(hinted).map((h) => ({ owner: observer.nameOf(h['owner']), heldBy: observer.nameOf(h['held-by']) })),
  };
}

export interface Where {
  partition: number;
  slot: number;
  /** True if all replicas that answer hold the same state. */
  agree: boolean;
  /**
   * The nodes that hold the key. Nodes with the same `copy` hold the same state, and -1 means that no state is known.
   */
  holders: { node: string; role: string; holds: string; copy: number; siblings: number; isCoordinator: boolean }[];
  hints: { owner: string; heldBy: string }[];
}
