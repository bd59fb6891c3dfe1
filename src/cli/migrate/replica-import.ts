/** Copies a running server by acting as its replica: first a snapshot, and with `--follow` every change after it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { printProgress } from '../client/node-options.ts';
import { readIndexes } from '../copy/index-reader.ts';
import { KeyNumbers } from '../copy/key-numbers.ts';
import { withLogin } from '../copy/key-reader.ts';
import { copyLibraries, readLibraries } from '../copy/libraries.ts';
import { NoDatabaseError } from '../copy/pipeline.ts';
import type { TargetWriter } from '../copy/target-writer.ts';
import { UnknownFormatError, USE_SCAN } from '../redis-files/later-formats.ts';
import { readSnapshot, type SnapshotPart } from '../redis-files/rdb-reader.ts';
import type { ChangeStream } from './change-stream.ts';
import { OwnKeyError } from './own-keys.ts';
import { beginRecopy, RecopyRefusal, type RecopyRule } from './recopy.ts';
import { type Position, RedisReplica, SourceRefusalError } from './redis-replica.ts';
import { isGramme, isOf, nameOf, runIdOf, type Source } from './sources.ts';

/** The pause before reconnecting to an unreachable server, in ms. */
const AGAIN_MS = 1000;

/** What an import needs to follow the changes. */
export interface Following {
  changes: ChangeStream;
  recopies: RecopyRule;
}

/**
 * Yields the snapshot that a replica receives. The snapshot has the search indexes in a private format, so they are
 * read over another connection. They are read after the snapshot has begun, so that no change of them is missed.
 */
async function* snapshotOf(
  { address }: Source,
  replica: RedisReplica,
  changes?: ChangeStream,
): AsyncGenerator<SnapshotPart> {
  const listed = await withLogin(address, readIndexes).catch((error: Error) => ({ whyUnlisted: error.message }));
  if ('indexes' in listed) yield listed;
  for await (const part of readSnapshot(replica.input)) {
    changes?.followers.signal.throwIfAborted();
    if ('key' in part) changes?.noteKey(part);
    if (!('whyUnlisted' in part)) yield part;
    // A user who may only replicate cannot list indexes. That matters only if the snapshot has some.
    else if ('whyUnlisted' in listed) yield listed;
    else if (listed.indexes.length + listed.unread.length === 0) yield part;
  }
}

/** Returns false if the server must be read key by key instead. */
export async function beReplica(
  source: Source,
  targetWriter: TargetWriter,
  following: Following | null,
): Promise<boolean> {
  const changes = following?.changes;
  const decline = (why: string) => {
    printProgress(`${nameOf(source)}${why}; its keys are read one by one`);
    return false;
  };
  if (await isGramme(source)) return decline(' is a Gramme node');
  let replica: RedisReplica;
  try {
    replica = await RedisReplica.open(source.address, null, changes?.followers.signal);
  } catch (error) {
    if (!(error instanceof SourceRefusalError)) throw error;
    return decline(` takes no replicas (${error.message})`);
  }
  try {
    const ownLibraries = following && (await readLibraries(targetWriter.pipeline.node));
    const runId = following && (await withLogin(source.address, runIdOf));
    await changes?.fallBehind();
    try {
      await targetWriter.writeAll(snapshotOf(source, replica, changes));
    } catch (error) {
      if (!(error instanceof UnknownFormatError)) throw error;
      return decline(`: ${error.message}`);
    }
    if (following !== null)
      await follow(source, targetWriter, following, replica, runId, new Set(ownLibraries?.keys()));
    return true;
  } finally {
    replica.close();
  }
}

/**
 * Resolves when the target has all that the source had at ^C, and rejects if the import ends in any other way.
 * @param ownLibraries the names of the libraries that the target had before the import
 */
async function follow(
  source: Source,
  targetWriter: TargetWriter,
  { changes, recopies }: Following,
  first: RedisReplica,
  firstRunId: string | null,
  ownLibraries: ReadonlySet<string>,
): Promise<void> {
  const { followers } = changes;
  await targetWriter.pipeline.idle();
  if (targetWriter.there > 0)
    throw new OwnKeyError(`the target had ${targetWriter.there} of the source's keys before, and they may be outdated`);
  printProgress(
    `the snapshot of ${nameOf(source)} is copied (${targetWriter.keys} keys), and later changes follow: don't move programs yet`,
  );
  followers.onCopied(source);
  changes.hasOwnLibraries = source.slots === null && ownLibraries.size > 0;
  let [replica, runId] = [first, firstRunId];
  /** The position up to which the target has the source's data, or null while a snapshot is incomplete. */
  let position: Position | null = null;
  let lastId = replica.position.id;
  for (let isNew = false; ; isNew = true) {
    try {
      if (isNew) {
        await sleep(AGAIN_MS, null, { signal: followers.signal });
        replica = await RedisReplica.open(source.address, position, followers.signal);
        const newRunId = await withLogin(source.address, runIdOf);
        await changes.fallBehind();
        followers.onReached(source);
        if (!replica.goesOn) {
          const isSameSource = runId === null ? replica.position.id === lastId : runId === newRunId;
          beginRecopy(recopies, {
            why: `${nameOf(source)} can't continue from where the link broke`,
            isSameSource,
            isWayBack: false,
          });
          position = null;
        }
        [runId, lastId] = [newRunId, replica.position.id];
        if (!replica.goesOn) {
          await copyAgain(source, targetWriter, snapshotOf(source, replica, changes), ownLibraries);
          changes.ownKeys = null;
        }
        printProgress(`${nameOf(source)} is followed again, and the changes that were missed are being copied`);
      }
      if (!replica.goesOn) await changes.begin(replica);
      await changes.readFrom(replica).finally(() => (position = replica.position));
      return;
    } catch (error) {
      followers.signal.throwIfAborted();
      const { message } = error as Error;
      if (error instanceof UnknownFormatError) throw new Error(`${message}. ${USE_SCAN} --replace`);
      if ([NoDatabaseError, RecopyRefusal, OwnKeyError].some((kind) => error instanceof kind)) throw error;
      if (targetWriter.pipeline.isGone) throw new Error(`the server that imports is gone: ${message}`);
      followers.onTrouble(source, `${nameOf(source)} is gone (${message})`);
    } finally {
      replica.discard();
    }
  }
}

/**
 * Copies a new snapshot. Its keys and libraries replace those of the target, and those that it lacks are removed there.
 */
async function copyAgain(
  source: Source,
  targetWriter: TargetWriter,
  snapshot: AsyncIterable<SnapshotPart>,
  ownLibraries: ReadonlySet<string>,
): Promise<void> {
  const there = new KeyNumbers();
  const codes = new Set<string>();
  targetWriter.replaces = targetWriter.isMirror = true;
  for await (const part of snapshot) {
    if ('key' in part) there.set(part.db, part.key, 1);
    if ('code' in part) codes.add(part.code);
    else await targetWriter.writeItem(part);
  }
  await targetWriter.keepOnly((db, key) => there.get(db, key) === 1 || !isOf(source, key));
  const libraries = [...((await readLibraries(targetWriter.pipeline.node)) ?? [])];
  const gone = libraries.filter(([name, code]) => !codes.has(code) && !ownLibraries.has(name));
  await copyLibraries(targetWriter, new Map(gone), new Map());
  for (const code of codes) await targetWriter.library(code);
}
