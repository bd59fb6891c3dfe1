/**
 * Chooses the library through which SQLite is used: the package `sqlite3`, or Node.js' own `node:sqlite`.
 *
 * A process uses only one of the two. Each library keeps its own list of the process's locks, so closing a file in one
 * would drop the locks of the other.
 */

import { createRequire } from 'node:module';
import * as path from 'node:path';
import { GrammeError } from '../../base/errors.ts';
import type { Connection, Driver } from './connection.ts';

/** Environment variable: `sqlite3` or `node:sqlite` allows only that library. */
const CHOICE = 'GRAMME_SQLITE';

const PACKAGE = 'sqlite3';

const BUILT_IN = 'node:sqlite';

/** The functions that load each library's class of connections, with the preferred library first. */
const LIBRARIES: Record<string, () => Promise<new () => Connection>> = {
  [PACKAGE]: async () => (await import('./driver-sqlite3.ts')).PackageConnection,
  [BUILT_IN]: async () => (await import('./driver-node.ts')).BuiltInConnection,
};

/** Returns how to get a working `sqlite3`. `npm rebuild` would only download the same binary again. */
function adviceOnPackage(): string {
  try {
    const folder = path.dirname(createRequire(import.meta.url).resolve(`${PACKAGE}/package.json`));
    return `compile sqlite3 with 'npm run rebuild --prefix "${folder.replace(/["$`\\]/g, '\\$&')}"'`;
  } catch {
    return "install Python, make and a C++ compiler, and run 'npm install --include=optional'";
  }
}

async function load(): Promise<Driver> {
  const choice = process.env[CHOICE];
  if (choice && choice !== PACKAGE && choice !== BUILT_IN)
    throw new GrammeError('CONFIG', `${CHOICE} is ${choice}; it can be ${PACKAGE} or ${BUILT_IN}`);
  const failures: string[] = [];
  for (const [name, loadLibrary] of Object.entries(LIBRARIES)) {
    if (choice && choice !== name) continue;
    try {
      const LibraryConnection = await loadLibrary();
      return { name, connection: () => new LibraryConnection() };
    } catch (error) {
      failures.push(`${name}: ${(error as Error).message.split('\n', 1)[0]}`);
    }
  }
  throw new GrammeError(
    'CONFIG',
    `the chosen SQLite does not load: unset ${CHOICE}, or ${adviceOnPackage()} (${failures.join('; ')})`,
  );
}

let loaded: Promise<Driver> | null = null;

/** The library that this process uses. */
export function sqliteDriver(): Promise<Driver> {
  loaded ??= load();
  return loaded;
}
