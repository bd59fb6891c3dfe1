/**
 * Creates search indexes and their aliases on the target, and replays the source's commands that change them.
 *
 * An index or alias that the target had before is changed only with `--replace`. No command from here deletes a key.
 * A running source's indexes are read later than its snapshot begins, so a replayed command may find its work done.
 */
import { isDeepStrictEqual } from 'node:util';
import { ReplyError } from '../../base/errors.ts';
import { type Definition, parseSchema } from '../../search/index/schema.ts';
import { isUnknownCommand, type Reply, type Words } from '../client/connection.ts';
import { keyName, nameInDatabase } from '../redis-files/omissions.ts';
import type { IndexName, SearchIndex, SourceIndexes } from '../redis-files/search-indexes.ts';
import { definitionIn } from './index-info.ts';

export interface IndexTarget {
  /** Runs a command in a database, and resolves with its reply or its error. Rejects if the connection is lost. */
  ask(db: number, ...args: Words[]): Promise<Reply>;
  say(line: string): void;
  /** Reports that an index, an alias or a change is not at the target. `what` begins a sentence. */
  leaveOut(what: string, why: string): void;
  /** Reports that the target keeps its own index or alias, which differs from the source's. */
  keep(what: string): void;
}

/** Thrown when the target has refused a command. */
class RefusalError extends Error {}

const idOf = ({ db, name }: IndexName) => `${db} ${name}`;
export const titleOf = ({ db, name }: IndexName) => nameInDatabase(db, name);
export const indexTitle = (index: IndexName) => `the search index ${titleOf(index)}`;
const isSame = (a: Definition | undefined, b: Definition) => JSON.stringify(a) === JSON.stringify(b);

/** Returns true if two definitions are known to give the same index, even if only one spells out the defaults. */
function meansSame(a: Definition | undefined, b: Definition): boolean {
  try {
    return a !== undefined && (isSame(a, b) || isDeepStrictEqual(parseSchema(a), parseSchema(b)));
  } catch (error) {
    if (error instanceof ReplyError) return false;
    throw error;
  }
}

/** Returns `create` for `FT.CREATE`, and also for Redis's internal forms, such as `FT._CREATEIFNX` and `_FT.CREATE`. */
const verbOf = (command: string) => command.toLowerCase().replace(/^_?ft\._?|ifn?x$/g, '');

export class IndexWriter {
  private readonly target: IndexTarget;
  private readonly replaces: boolean;
  /** The indexes that this writer has created or replaced, by their ids. */
  private readonly own = new Map<string, IndexName>();
  /** The aliases that this writer has set, by their ids. */
  private readonly ownAliases = new Map<string, IndexName & { index: string }>();
  /** The last definition that the source gave for each index, so that an unchanged index is not built again. */
  private readonly given = new Map<string, Definition>();
  /** What has been reported, so that polling the source does not repeat it. */
  private readonly said = new Set<string>();

  constructor(target: IndexTarget, replaces: boolean) {
    this.target = target;
    this.replaces = replaces;
  }

  /** The number of indexes that have been copied. */
  get count(): number {
    return this.own.size;
  }

  /** Copies all indexes of the source, and drops the indexes and aliases of earlier calls that the source has lost. */
  async copy({ indexes, unread }: SourceIndexes): Promise<void> {
    const present = new Set([...indexes, ...unread].map(idOf));
    for (const index of [...this.own.values()])
      if (!present.has(idOf(index))) await this.attempt(`the drop of ${indexTitle(index)}`, () => this.drop(index));
    for (const alias of [...this.ownAliases.values()]) {
      const listed = indexes.find(({ db, name }) => db === alias.db && name === alias.index)?.aliases;
      if (listed?.includes(alias.name) === false) await this.deleteAlias(alias);
    }
    for (const index of unread) this.target.leaveOut(indexTitle(index), index.why);
    for (const index of indexes) await this.write(index);
  }

  /** Replays a command of the source whose name begins with `FT.`. */
  async replay(db: number, [command, name = '', ...args]: readonly string[]): Promise<void> {
    const named = { db, name };
    const index = { db, name: this.ownAliases.get(idOf(named))?.index ?? name };
    const verb = verbOf(command);
    if (verb === 'create') {
      if (!this.own.has(idOf(named)) || (await this.exists(named).catch(() => false)) === false)
        await this.write({ ...named, definition: args, aliases: [] });
    } else if (verb === 'alter') await this.attempt(`a change of ${indexTitle(index)}`, () => this.alter(index, args));
    else if (verb === 'drop' || verb === 'dropindex') {
      const options = args.join(' ');
      if (!/keepdocs/i.test(options) && (verb === 'drop' || /^dd$/i.test(options)))
        this.target.say(`${indexTitle(index)} was dropped with its keys: only the source's own DELs delete them here`);
      await this.attempt(`the drop of ${indexTitle(index)}`, () => this.drop(index));
    } else if (verb === 'aliasadd' || verb === 'aliasupdate') await this.setAlias(named, args[0] ?? '');
    else if (verb === 'aliasdel') await this.deleteAlias(named);
    else this.target.leaveOut(`${command} ${keyName(name)}`, 'the tool copies only indexes and their aliases');
  }

  private async call(db: number, ...args: Words[]): Promise<Reply> {
    const reply = await this.target.ask(db, ...args);
    if (!(reply instanceof Error)) return reply;
    const lacks = args[0] === 'FT._LIST' ? 'search' : args[0];
    throw new RefusalError(isUnknownCommand(reply) ? `the target has no ${lacks}` : reply.message);
  }

  /** Returns false if the target has refused the work, and reports that. */
  private async attempt(what: string, work: () => Promise<unknown>): Promise<boolean> {
    try {
      await work();
      return true;
    } catch (error) {
      if (!(error instanceof RefusalError)) throw error;
      this.target.leaveOut(what, error.message);
      return false;
    }
  }

  private async exists({ db, name }: IndexName): Promise<boolean> {
    return ((await this.call(db, 'FT._LIST')) as string[]).includes(name);
  }

  private sayOnce(line: string): void {
    if (!this.said.has(line)) this.target.say(line);
    this.said.add(line);
  }

  private keep(title: string): void {
    if (!this.said.has(title)) this.target.keep(title);
    this.said.add(title);
  }

  /** Forgets the aliases that can't exist because the index does not: its own, and one that had its name. */
  private forgetAliases({ db, name }: IndexName): void {
    for (const [id, alias] of this.ownAliases)
      if (alias.db === db && (alias.index === name || alias.name === name)) this.ownAliases.delete(id);
  }

  private isReplaceable(index: IndexName): boolean {
    return this.replaces || this.own.has(idOf(index));
  }

  /** Returns the definition of the target's index, or undefined if it can't be read. */
  private definitionOf({ db, name }: IndexName): Promise<Definition | undefined> {
    return this.call(db, 'FT.INFO', name)
      .then(definitionIn)
      .catch(() => undefined);
  }

  private async aliasesOf({ db, name }: IndexName): Promise<string[]> {
    return (await this.call(db, 'FT.ALIASLIST', name).catch(() => [])) as string[];
  }

  /** Returns true if an existing index may be changed, and otherwise reports that the index is kept. */
  private mayChange(index: IndexName): boolean {
    if (this.isReplaceable(index)) return true;
    this.keep(indexTitle(index));
    return false;
  }

  private async write(index: SearchIndex): Promise<void> {
    const { db, definition, aliases } = index;
    const isThere = await this.attempt(indexTitle(index), async () => {
      const isUnchanged = isSame(this.given.get(idOf(index)), definition);
      this.given.set(idOf(index), definition);
      if (!(await this.exists(index))) {
        // A replayed flush may have deleted an earlier index of this name.
        this.forgetAliases(index);
        await this.create(index, definition);
      } else if (isUnchanged) return;
      else if (this.isReplaceable(index)) await this.replace(index, definition);
      else {
        if (!meansSame(await this.definitionOf(index), definition)) this.keep(indexTitle(index));
        return;
      }
      this.own.set(idOf(index), index);
    });
    if (!isThere) return;
    if (aliases === null)
      this.sayOnce('the source does not answer FT.ALIASLIST: if its indexes have aliases, add them with FT.ALIASADD');
    for (const name of aliases ?? []) await this.setAlias({ db, name }, index.name);
  }

  /** Creates an index with all its fields, or leaves none. */
  private async create({ db, name }: IndexName, definition: Definition): Promise<void> {
    const words = definition.filter((part) => typeof part === 'string');
    await this.call(db, 'FT.CREATE', name, words);
    try {
      for (const added of definition)
        if (typeof added !== 'string') await this.call(db, 'FT.ALTER', name, 'SCHEMA', 'ADD', added);
    } catch (error) {
      await this.call(db, 'FT.DROPINDEX', name);
      throw error;
    }
  }

  /** Replaces an index and keeps its aliases. If the target refuses the new definition, the old one is put back. */
  private async replace(index: IndexName, definition: Definition): Promise<void> {
    const { db, name } = index;
    const old = await this.definitionOf(index);
    if (isSame(old, definition)) return;
    const aliases = await this.aliasesOf(index);
    await this.call(db, 'FT.DROPINDEX', name);
    try {
      await this.create(index, definition);
    } catch (error) {
      if (old !== undefined) await this.create(index, old);
      else this.target.say(`${indexTitle(index)} that the target had is dropped, and can't be put back`);
      throw error;
    } finally {
      for (const alias of aliases) await this.target.ask(db, 'FT.ALIASADD', alias, name);
    }
  }

  private async alter(index: IndexName, args: readonly string[]): Promise<void> {
    if (!(await this.exists(index))) throw new RefusalError('the target does not have the index');
    if (!this.mayChange(index)) return;
    this.given.delete(idOf(index));
    await this.call(index.db, 'FT.ALTER', index.name, args).catch((error: Error) => {
      if (!/duplicate field/i.test(error.message)) throw error;
    });
  }

  /**
   * Drops an index, and never passes `DD`. The target's index may cover keys that the source's did not cover, such as
   * keys that the target had before. Keys are therefore deleted only by the source's commands that name them.
   */
  private async drop(index: IndexName): Promise<void> {
    const { db, name } = index;
    if ((await this.exists(index)) && this.mayChange(index)) await this.call(db, 'FT.DROPINDEX', name);
    this.own.delete(idOf(index));
    this.given.delete(idOf(index));
    this.forgetAliases(index);
  }

  private async setAlias(alias: IndexName, index: string): Promise<void> {
    if (this.ownAliases.get(idOf(alias))?.index === index) return;
    const title = `the alias ${titleOf(alias)}`;
    const command = this.replaces || this.ownAliases.has(idOf(alias)) ? 'FT.ALIASUPDATE' : 'FT.ALIASADD';
    await this.attempt(title, async () => {
      try {
        await this.call(alias.db, command, alias.name, index);
        this.ownAliases.set(idOf(alias), { ...alias, index });
      } catch (error) {
        if (!/alias already exists/i.test((error as Error).message)) throw error;
        if (!(await this.aliasesOf({ db: alias.db, name: index })).includes(alias.name)) this.keep(title);
      }
    });
  }

  private async deleteAlias(alias: IndexName): Promise<void> {
    if (!this.ownAliases.delete(idOf(alias)) && !this.replaces) return;
    await this.attempt(`the deletion of the alias ${titleOf(alias)}`, () =>
      this.call(alias.db, 'FT.ALIASDEL', alias.name).catch((error: Error) => {
        if (!/does not exist/i.test(error.message)) throw error;
      }),
    );
  }
}
