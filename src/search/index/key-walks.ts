/**
 * Finds the existing keys of new indexes. The indexes of a database that begin together share one walk over its keys,
 * so a node that starts with thousands of indexes reads its keys only once.
 */

import type { Database } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import { PrefixTree } from '../core/prefix-tree.ts';
import type { Schema } from './schema.ts';

/** The part of `Indexer` that takes part in a walk. */
interface Walker {
  readonly schema: Schema;
  takeFound(keys: readonly string[]): Promise<void>;
}

/** Keys that are listed in one step. */
const STEP_KEYS = 512;
/** A database has at most this many walks at a time. Indexes that come meanwhile share the next one. */
const MAX_WALKS = 4;

interface Outcome {
  resolve(): void;
  reject(error: unknown): void;
}

type Party = Map<Walker, Outcome>;

export class KeyWalks {
  private readonly store: Store;
  private readonly db: Database;
  private readonly running = new Set<Party>();
  private next: Party = new Map();
  private isNextPlanned = false;

  constructor(store: Store, db: Database) {
    this.store = store;
    this.db = db;
  }

  /** Resolves when the indexer has taken all keys that existed throughout its walk. */
  join(indexer: Walker): Promise<void> {
    return new Promise((resolve, reject) => {
      this.next.set(indexer, { resolve, reject });
      void this.beginNext();
    });
  }

  /** Rejects the indexer's promise, if it has one. A walk ends when it has no indexer left. */
  leave(indexer: Walker, why: unknown): void {
    for (const party of [this.next, ...this.running]) {
      party.get(indexer)?.reject(why);
      party.delete(indexer);
    }
  }

  private async beginNext(): Promise<void> {
    if (this.isNextPlanned || this.next.size === 0 || this.running.size >= MAX_WALKS) return;
    this.isNextPlanned = true;
    await this.store.scheduler.tasks.search.turn();
    const party = this.next;
    this.next = new Map();
    this.isNextPlanned = false;
    this.running.add(party);
    try {
      await this.store.regrouper.walk(() => this.walk(party));
      for (const { resolve } of party.values()) resolve();
    } catch (error) {
      for (const { reject } of party.values()) reject(error);
    }
    this.running.delete(party);
    void this.beginNext();
  }

  private async walk(party: Party): Promise<void> {
    const { scanner, scheduler } = this.store;
    const task = scheduler.tasks.search;
    const tree = new PrefixTree<Walker>();
    for (const indexer of party.keys()) for (const prefix of indexer.schema.prefixes) tree.add(prefix, indexer);
    for (let cursor = 0; party.size > 0; await task.turn()) {
      const step = await scanner.step(this.db, cursor, STEP_KEYS);
      const found = new Map<Walker, string[]>();
      for (const key of step.keys) {
        tree.forEachMatch(key, (indexer) => found.get(indexer)?.push(key) ?? found.set(indexer, [key]));
        if (found.size > 1 && task.mustYield()) await task.turn();
      }
      for (const [indexer, keys] of found)
        if (party.has(indexer)) await indexer.takeFound(keys).catch((error) => this.leave(indexer, error));
      cursor = step.cursor;
      if (cursor === 0) return;
    }
  }
}
