/**
 * The data directories that old releases have written, and their form in the repository. A recording is a folder with
 * each node's files and with the release's answers. Every file is compressed by itself, because SQLite's pages are
 * mostly empty.
 */
import { once } from 'node:events';
import * as fs from 'node:fs';
import { createServer } from 'node:net';
import * as path from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import type { Directives } from '../../src/index.ts';
import { HOST } from '../harness/clients.ts';
import { ROOT } from '../harness/project.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { eventually } from '../harness/waiting.ts';
import type { Answer } from './answers.ts';

export interface Recording {
  schema: number;
  release: string;
  commit: string;
  /** The number of nodes. Several nodes form a cluster, which has a key group. */
  nodes: number;
}

/** No release has written the schemas 2 and 4. Schema 7 needs a cluster, because only a merge brings it about. */
export const RECORDINGS: readonly Recording[] = [
  { schema: 1, release: '0.1.0', commit: '89a336e', nodes: 1 },
  { schema: 3, release: '0.2.0', commit: 'f0e6743', nodes: 1 },
  { schema: 5, release: '0.4.0', commit: '15a2cf5', nodes: 1 },
  { schema: 6, release: '0.5.0', commit: 'b351f228', nodes: 1 },
  { schema: 7, release: '0.6.0', commit: 'e1a29dda', nodes: 2 },
  { schema: 7, release: '0.8.0', commit: 'a4e9e940', nodes: 2 },
  { schema: 7, release: '0.9.0', commit: '2489a261', nodes: 2 },
  { schema: 7, release: '0.10.0', commit: 'f07d1d18', nodes: 2 },
  { schema: 8, release: '0.11.0', commit: '6b4c085b', nodes: 2 },
];

/** These files hold no data: spare room, a process id, and the index that SQLite rebuilds from its write-ahead log. */
const LEFT_OUT = /^reserve$|^gramme\.lock$|-shm$/;
const ANSWERS = 'answers.json.gz';

/**
 * A member's files hold the bus addresses of its peers, so a recorded cluster always uses the ports that follow this
 * one. They are below the ports of `harness/ports.ts`. The process that listens on this port owns them.
 */
const LOCK_PORT = 10_100;

/** Returns a recording's folder. Its name has the release only if an earlier recording has the same schema. */
export function folderOf({ schema, release }: Recording): string {
  const isFirst = RECORDINGS.find((other) => other.schema === schema)!.release === release;
  return path.join(ROOT, 'compat-tests/old-data/recorded', `schema-${schema}${isFirst ? '' : `-${release}`}`);
}

/**
 * Returns the directives of each node. For a cluster, it waits for the bus ports and owns them until the scope ends.
 */
export async function directivesOf(scope: Scope, { nodes }: Recording): Promise<Directives[]> {
  const common = { 'enable-debug-command': true };
  if (nodes === 1) return [common];
  const lock = await eventually(async () => {
    const server = createServer((socket) => socket.destroy()).listen(LOCK_PORT, HOST);
    await once(server, 'listening');
    return server;
  });
  atEnd(scope, () => new Promise((resolve) => lock.close(resolve)));
  const ports = Array.from({ length: nodes }, (_, i) => LOCK_PORT + 1 + i);
  return ports.map((port) => ({
    ...common,
    'cluster-port': port,
    'cluster-seeds': ports.map((seed) => `${HOST}:${seed}`),
    'cluster-auto-join': true,
    'cluster-secret': 'old-data',
    'cluster-partitions': 16,
    'linearizable-keys': ['locks', 'lock:'],
  }));
}

/** Saves the files of these data directories, one for each node, as a recording. */
export function save(recording: Recording, directories: readonly string[], answers: readonly Answer[]): void {
  const folder = folderOf(recording);
  const write = (file: string, bytes: Buffer | string) => {
    fs.mkdirSync(path.dirname(file), { recursive: true });
    fs.writeFileSync(file, gzipSync(bytes, { level: 9 }));
  };
  for (const [i, directory] of directories.entries())
    for (const name of fs.readdirSync(directory))
      if (!LEFT_OUT.test(name))
        write(path.join(folder, `node-${i}`, `${name}.gz`), fs.readFileSync(path.join(directory, name)));
  write(path.join(folder, ANSWERS), `[\n${answers.map((answer) => JSON.stringify(answer)).join(',\n')}\n]\n`);
}

/** Writes the files of one node of a recording into an empty directory. */
export function unpack(recording: Recording, node: number, directory: string): void {
  const folder = path.join(folderOf(recording), `node-${node}`);
  for (const name of fs.readdirSync(folder)) {
    const bytes = gunzipSync(fs.readFileSync(path.join(folder, name)));
    fs.writeFileSync(path.join(directory, path.basename(name, '.gz')), bytes);
  }
}

export function recordedAnswers(recording: Recording): Answer[] {
  return JSON.parse(gunzipSync(fs.readFileSync(path.join(folderOf(recording), ANSWERS))).toString());
}

/** Returns `PRAGMA user_version` of a directory's `node.db`, from the file's header. */
export const schemaOf = (directory: string) => fs.readFileSync(path.join(directory, 'node.db')).readUInt32BE(60);

/** The recorded answers have scores with 17 digits. */
export const AS_RECORDED: Directives = { 'shortest-doubles': false };
