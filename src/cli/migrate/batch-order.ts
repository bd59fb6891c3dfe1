/**
 * Orders each batch of replayed changes for a target with key groups: first the plain writes, and then the writes to
 * groups. Gramme makes a push to a queue in a group wait for the connection's earlier plain writes. In the source's
 * order, each push would therefore cost a round trip.
 *
 * Each kind keeps its order, and the kinds share no key, so the result is that of the source's order. That holds even
 * if the target's groups have changed since they were read. A write to a group is sent only when the earlier plain
 * writes are acknowledged, so that a job never appears before its payload. A change that may touch both kinds is a
 * *barrier*, and keeps its place.
 */
import type { CommandTable } from '../../commands/core/table.ts';
import { KeyGroups, NO_GROUPS } from '../../ring/key-groups.ts';
import { isRemovalOfExpired } from '../copy/renewed-keys.ts';
import { isSelect, type TargetWriter } from '../copy/target-writer.ts';
import { isOfSearch } from '../redis-files/command-rewrites.ts';
import { placesOf } from './command-keys.ts';

/** A batch ends when this many changes are held back. */
const MAX_HELD_CHANGES = 1000;

type Kind = 'plain' | 'held' | 'barrier';
type Send = () => Promise<void>;
/** Resolves with false if a command must be left out (`moved-writes`). */
type Admits = (args: string[]) => Promise<boolean>;

const isMessage = ([name]: readonly string[]) => /^s?publish$/i.test(name);

/** Returns the target's key groups. There are none if the target does not report them. */
export async function keyGroupsOf({ isGramme, pipeline }: TargetWriter): Promise<KeyGroups> {
  const reply = isGramme ? await pipeline.ask('CONFIG', 'GET', 'linearizable-keys') : null;
  return Array.isArray(reply) ? new KeyGroups(Buffer.from(String(reply[1] ?? ''), 'latin1').toString()) : NO_GROUPS;
}

export class BatchOrder {
  /** The changes that wait for the end of the batch, each with the database in which it begins. */
  private readonly held: { db: number; send: Send }[] = [];
  private holdsMessage = false;
  private readonly targetWriter: TargetWriter;
  private readonly table: CommandTable;
  private readonly groups: KeyGroups;
  private readonly admits: Admits;

  /** @param admits asked just before a command is sent, because a command may be held back for any length of time */
  constructor(targetWriter: TargetWriter, table: CommandTable, groups: KeyGroups, admits: Admits) {
    this.targetWriter = targetWriter;
    this.table = table;
    this.groups = groups;
    this.admits = admits;
  }

  /** Replays a command, at the latest in `endBatch`. */
  change(args: string[]): Promise<void> {
    return this.add([args], async () => {
      if (await this.admits(args)) await this.targetWriter.change(args);
    });
  }

  /** Replays the commands between `MULTI` and `EXEC`, at the latest in `endBatch`. */
  transaction(commands: readonly string[][]): Promise<void> {
    return this.add(commands, async () => {
      const admitted: string[][] = [];
      for (const args of commands) if (await this.admits(args)) admitted.push(args);
      await this.targetWriter.transaction(admitted);
    });
  }

  /** Calls `send` after all earlier changes have been sent. */
  async barrier(send: Send): Promise<void> {
    await this.endBatch();
    await send();
  }

  /** Sends the changes that are held back. */
  async endBatch(): Promise<void> {
    if (this.held.length === 0) return;
    const { pipeline } = this.targetWriter;
    const [changes, selected] = [this.held.splice(0), pipeline.db];
    this.holdsMessage = false;
    // The target orders only pushes behind earlier writes, but a `ZADD` can add a job too.
    await pipeline.idle();
    for (const { db, send } of changes) {
      await pipeline.select(db);
      await send();
    }
    await pipeline.select(selected);
  }

  private async add(commands: readonly string[][], send: Send): Promise<void> {
    const kind = this.groups.isEmpty ? 'plain' : this.kindOf(commands);
    if (kind === 'plain') return send();
    if (kind === 'barrier') return this.barrier(send);
    const { pipeline } = this.targetWriter;
    this.held.push({ db: pipeline.db, send });
    this.holdsMessage ||= commands.some(isMessage);
    // A `SELECT` within a transaction also applies to the plain writes that overtake the transaction.
    for (const [, db] of commands.filter(isSelect)) await pipeline.select(Number(db));
    if (this.held.length >= MAX_HELD_CHANGES) await this.endBatch();
  }

  /**
   * Returns the kind of a command or transaction. A message may announce any earlier write, so it is held back, unless
   * it belongs to a transaction of plain writes. Messages never overtake one another.
   */
  private kindOf(commands: readonly string[][]): Kind {
    const writes = commands.filter((args) => !isSelect(args) && !isMessage(args));
    const publishes = commands.some(isMessage);
    if (writes.length === 0) return publishes ? 'held' : 'plain';
    const kind = commonKind(writes.map((args) => this.kindOfWrite(args)));
    return kind === 'plain' && publishes && this.holdsMessage ? 'barrier' : kind;
  }

  private kindOfWrite(args: string[]): Kind {
    const { table, groups } = this;
    const command = table.command(args[0].toLowerCase());
    const mayUseOtherKeys = command?.spec.findsKeys || (command?.group === 'scripting' && !isRemovalOfExpired(args));
    if (mayUseOtherKeys || isOfSearch(args)) return 'barrier';
    const kindOfKey = (key: string) => (groups.at(groups.slotOf(key)) === null ? 'plain' : 'held');
    return commonKind(placesOf(table, 0, args).map(({ key }) => kindOfKey(key)));
  }
}

/** Returns the kind that all parts of a change share. A change without keys, such as a flush, is a barrier too. */
const commonKind = (kinds: readonly Kind[]): Kind => (new Set(kinds).size === 1 ? kinds[0] : 'barrier');
