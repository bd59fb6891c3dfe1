/**
 * The first start in a directory that Redis or Valkey has used: imports the data in its files before any client is
 * served. The files stay as they are, and are not looked at again.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import RedisParser from 'redis-parser';
import { replaceFile, syncDirectory } from './platform/text-file.ts';
import type { Log } from './ports/log.ts';
import { Argv } from './resp/argv.ts';
import type { GrammeServer } from './server/gramme.ts';
import { hasPeers } from './server/node.ts';
import type { Config } from './session/config.ts';
import { filesIn, takeFiles } from './tool/append-only.ts';
import { latin1, type Reply } from './tool/connection.ts';
import { Taker } from './tool/taker.ts';

/** A file in each directory that this server has used. */
const OWN_FILE = 'node.db';
/** This file is there while others are being imported: a start that finds it begins again. */
const UNFINISHED = 'taking-over';
const TELL_MS = 5000;
const MOST_TOGETHER = 1000;
const NO_DATABASE = new Error('ERR DB index is out of range');

/**
 * What Redis has left in the server's directory, if this server has not used that yet; null for nothing. Must be called
 * before the data is opened: from then on the directory looks like ours, even if a crash comes before the first key.
 */
export async function leftByRedis(config: Config): Promise<string | null> {
  const directory = path.resolve(config.get('dir'));
  const mark = path.join(directory, UNFINISHED);
  if (config.get('engine') === 'memory') return null;
  const isMarked = fs.existsSync(mark);
  if (fs.existsSync(path.join(directory, OWN_FILE)) && !isMarked) return null;
  const left = newestIn(directory, config);
  // a mark that nobody takes away would cost a later start what has been written by then
  if (left === null || hasPeers(config)) {
    if (isMarked) fs.rmSync(mark);
  } else await replaceFile(mark, left);
  return left;
}

/** If there are both, the one that was written last is what Redis would have started with. */
function newestIn(directory: string, config: Config): string | null {
  const names = [config.get('appenddirname'), config.get('appendfilename'), config.get('dbfilename')];
  const found = names.flatMap((name) => {
    const file = path.join(directory, name);
    const parts = fs.existsSync(file) ? filesIn(file).filter((part) => fs.existsSync(part)) : [];
    return parts.length === 0 ? [] : [{ file, at: Math.max(...parts.map((part) => fs.statSync(part).mtimeMs)) }];
  });
  found.sort((a, b) => b.at - a.at);
  return found[0]?.file ?? null;
}

/** @param left what `leftByRedis` has found */
export async function takeOver(server: GrammeServer, left: string | null): Promise<void> {
  const { config, log, store } = server;
  if (left === null) return;
  if (hasPeers(config)) {
    log.warn(
      { files: left },
      `Redis has left data here, and a cluster does not take it over by itself: gramme import ${left}`,
    );
    return;
  }
  log.info({ files: left }, 'Redis has left data here, and this server has none: taking it over');
  const taker = new Taker(new OwnCommands(server), true, null, (line) => log.warn({}, line));
  // of an earlier start, which was interrupted
  await taker.change(['FLUSHALL']);
  const timer = setInterval(() => log.info({ keys: taker.keys, changes: taker.changes }, 'taking over'), TELL_MS);
  try {
    await takeFiles(filesIn(left), taker);
  } finally {
    clearInterval(timer);
  }
  await store.journal.flush();
  await store.journal.sync(true);
  const directory = path.resolve(config.get('dir'));
  fs.rmSync(path.join(directory, UNFINISHED));
  await syncDirectory(directory);
  tellEnd(log, taker);
}

function tellEnd(log: Log, taker: Taker): void {
  const { keys, changes, failed } = taker;
  const facts = { keys, changes, failed };
  if (failed > 0) log.warn(facts, 'not everything could be taken over; the files are as they were');
  else log.info(facts, 'everything has been taken over; the files are as they were, and can go');
}

/** Runs commands within this server, as a connection would. */
class OwnCommands {
  readonly failure = null;
  private readonly server: GrammeServer;
  private db = 0;
  /** What the next command waits for, and the commands that run side by side behind that, by key. */
  private last: Promise<unknown> = Promise.resolve();
  private readonly together = new Map<string, Promise<unknown>>();

  constructor(server: GrammeServer) {
    this.server = server;
  }

  call(...args: string[]): Promise<Reply> {
    const name = args[0].toLowerCase();
    if (name === 'select') {
      this.db = Number(args[1]);
      return this.db < this.server.keys.names.length ? Promise.resolve('OK') : Promise.reject(NO_DATABASE);
    }
    if (this.db >= this.server.keys.names.length) return Promise.reject(NO_DATABASE);
    // no client is served yet that could see half of a transaction
    if (name === 'multi' || name === 'exec') return Promise.resolve('OK');
    const { db } = this;
    const run = async () => replyIn(await this.server.ask(Argv.from(args), db, 2));
    // commands of a snapshot or a walk, which are about one key each, run side by side
    const key = name === 'evalsha' ? args[3] : name === 'restore' || name === 'pexpiretime' ? args[1] : null;
    if (key === null || this.together.has(key) || this.together.size === MOST_TOGETHER) {
      this.last = Promise.allSettled([this.last, ...this.together.values()]).then(() => {});
      this.together.clear();
    }
    const done = this.last.then(run);
    if (key === null) this.last = done.catch(() => {});
    else this.together.set(key, done);
    return done;
  }
}

let parsed: Reply;
const parser = new RedisParser({
  returnBuffers: true,
  returnReply: (reply: Reply) => {
    parsed = latin1(reply);
  },
  returnError: () => {},
});

function replyIn(bytes: Buffer): Reply {
  if (bytes[0] === 0x2d) throw new Error(bytes.latin1Slice(1).trimEnd());
  parser.execute(bytes);
  return parsed;
}
