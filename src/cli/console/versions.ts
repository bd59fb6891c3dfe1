/**
 * Reads and resolves the siblings of a string for the console. DGET fetches the siblings, which are shown with their
 * writers. DSET then writes with exactly the context that the page showed, so that no value is overwritten that the
 * user has not seen.
 */
import type { Reply, ToolConnection } from '../client/connection.ts';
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

export class Versions {
  private readonly nodes: Nodes;
  private readonly observer: Observer;

  constructor(nodes: Nodes, observer: Observer) {
    this.nodes = nodes;
    this.observer = observer;
  }

  async read(db: number, key: string): Promise<ShownKey> {
    const node = await this.nodes.database(db);
    const about = { ...(await aboutKey(node, key)), group: this.observer.groupOf(key) };
    const size = await sizeOf(node, about);
    if (about.type !== 'string') return { ...about, size, versions: [], context: '' };
    if (Math.max(size, about.bytes ?? 0) > WHOLE_BYTES) {
      const value = String(await ask(node, 'GETRANGE', key, '0', String(PART_BYTES - 1)));
      return { ...about, size, versions: [{ value, at: 0, node: '', deadline: about.deadline }], context: '' };
    }
    return { ...about, size, ...(await this.versionsOf(node, key)) };
  }

  private async versionsOf(node: ToolConnection, key: string): Promise<Pick<ShownKey, 'versions' | 'context'>> {
    const [context, values, dots] = (await ask(node, 'DGET', key, 'WITHDOTS')) as [string, string[], Reply[][]];
    const versions = values.map((value, i): Version => {
      const [actor, at, deadline] = dots[i];
      return { value, at: Number(at), node: this.writer(String(actor)), deadline: Number(deadline) };
    });
    return { context, versions };
  }

  /** Returns the address of the node that writes as this actor, or '' if no known node does. */
  private writer(actor: string): string {
    const { nodes } = this.observer.status;
    return nodes.find((n) => this.observer.info.get(n.id)?.['actor'] === actor)?.address ?? '';
  }

  /**
   * Replaces the siblings that the context covers with one value, and keeps the expiry time that the page showed.
   * Returns the siblings that exist afterwards, which are several if another client has written meanwhile.
   */
  async settle(db: number, key: string, value: string, context: string, deadline: number): Promise<ShownKey> {
    const node = await this.nodes.database(db);
    const left = deadline === 0 ? [] : ['PX', String(Math.max(1, deadline - Date.now()))];
    await ask(node, 'DSET', key, value, ...(context === '' ? [] : ['CONTEXT', context]), left);
    return this.read(db, key);
  }

  /** Returns the nodes that hold a key, as `gramme explain` reports them. */
  async where(db: number, key: string): Promise<Where> {
    const { context, hinted, ...rest } = pairs(await ask(await this.nodes.database(db), 'DYNAMO', 'EXPLAIN', key));
    const { nodes } = this.observer.status;
    const name = (id: Reply) => nodes.find((n) => n.id === id)?.address ?? String(id).slice(0, 8);
    const states = new Map<string, number>();
    const holders = listOf(context).map((h) => {
      const state = stateNameOf(h, 'group' in rest);
      if (!states.has(state) && h['context']) states.set(state, states.size);
      const holds = h['context'] === null ? 'no answer' : h['context'] === '' ? 'nothing' : 'a copy';
      return {
        ...{
          node: name(h['node']),
          role: ROLES[String(h['role'])] ?? String(h['role']),
          holds,
          copy: h['context'] ? states.get(state)! : -1,
        },
        siblings: Number(h['siblings']),
        isCoordinator: h['node'] === rest['coordinator'],
      };
    });
    return {
      partition: Number(rest['partition']),
      slot: Number(rest['slot']),
      agree: rest['agree'] === 1,
      holders,
      hints: listOf(hinted).map((h) => ({ owner: name(h['owner']), heldBy: name(h['held-by']) })),
    };
  }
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
