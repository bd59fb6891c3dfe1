/**
 * Reads and resolves the siblings of a string for the console. DGET fetches the siblings, which are shown with their
 * writers. DSET then writes with exactly the context that the page showed, so that no value is overwritten that the
 * user has not seen.
 */
import type { Reply } from '../client/connection.ts';
import { listOf, pairs } from '../client/node-options.ts';
import { ROLES, stateNameOf } from '../cluster/explain.ts';
import { aboutKey, type FoundKey, sizeOf } from './keys.ts';
import { ask, type Nodes } from './nodes.ts';
import type { Observer } from './observer.ts';

/** A string whose versions together have more bytes than this is shown only in part, and can't be edited. */
const WHOLE_BYTES = 2 * 1024 * 1024;
const PART_BYTES = 64 * 1024;

export interface Version {
  value: string;
  /** When the version was written, in ms since 1970. It is 0 for a value that is too long to be read whole. */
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
  /** The versions of a string, the latest first. A string that is too long has only its beginning here. */
  versions: Version[];
  /** The causal context of the versions, or '' if they can't be resolved here. */
  context: string;
}

/** The value that the user has chosen, with the context and the expiry time that the page showed. */
type Choice = { value: string; context: string; deadline: number };

export async function readKey(observer: Observer, db: number, key: string): Promise<ShownKey> {
  const node = await observer.nodes.database(db);
  const about = { ...(await aboutKey(node, key)), group: observer.groupOf(key) };
  const size = await sizeOf(node, about);
  if (about.type !== 'string') return { ...about, size, versions: [], context: '' };
  if (Math.max(size, about.bytes ?? 0) > WHOLE_BYTES) {
    const value = String(await ask(node, 'GETRANGE', key, '0', String(PART_BYTES - 1)));
    return { ...about, size, versions: [{ value, at: 0, node: '', deadline: about.deadline }], context: '' };
  }
  const [context, values, dots] = (await ask(node, 'DGET', key, 'WITHDOTS')) as [string, string[], Reply[][]];
  const versions = values.map((value, i): Version => {
    const [actor, at, deadline] = dots[i];
    return { value, at: Number(at), node: writerOf(observer, String(actor)), deadline: Number(deadline) };
  });
  return { ...about, size, context, versions };
}

/** Returns the address of the node that writes as this actor, or '' if no known node does. */
function writerOf({ status, info }: Observer, actor: string): string {
  return status.nodes.find((n) => info.get(n.id)?.['actor'] === actor)?.address ?? '';
}

/**
 * Replaces the siblings that the context covers with one value, and keeps the expiry time that the page showed. The key
 * has several siblings afterwards if another client has written meanwhile.
 */
export async function settle(
  nodes: Nodes,
  db: number,
  key: string,
  { value, context, deadline }: Choice,
): Promise<void> {
  const node = await nodes.database(db);
  const left = deadline === 0 ? [] : ['PX', String(Math.max(1, deadline - Date.now()))];
  await ask(node, 'DSET', key, value, context === '' ? [] : ['CONTEXT', context], left);
}

/** Returns the nodes that hold a key, as `gramme explain` reports them. */
export async function whereIs(observer: Observer, db: number, key: string): Promise<Where> {
  const node = await observer.nodes.database(db);
  const { context, hinted, ...rest } = pairs(await ask(node, 'DYNAMO', 'EXPLAIN', key));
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
