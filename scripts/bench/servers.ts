/**
 * The servers that are compared. Each starts with a fresh directory and ends after its turn. Only one runs at a
 * time, as on a small machine even the timers of an idle server reduce the rate of the other.
 */
import { spawnSync } from 'node:child_process';
import type { ProcessCluster } from '../../compat-tests/harness/cluster.ts';
import { freshDirectory, removeDirectory } from '../../compat-tests/harness/directories.ts';
import type { ProcessNode } from '../../compat-tests/harness/node.ts';
import { UNTIL_EXIT } from '../../compat-tests/harness/scope.ts';
import { startNode, startNodes, startRedis } from '../../compat-tests/harness/start.ts';
import './sqlite.ts';

export type Who = 'gramme' | 'redis';
/** Valkey's server, where it is installed: `VALKEY_SERVER` says where, unless it is found by its name. */
export const VALKEY = process.env.VALKEY_SERVER ?? 'valkey-server';
/** The same for Kvrocks. */
export const KVROCKS = process.env.KVROCKS ?? 'kvrocks';
export type Policy = 'always' | 'everysec' | 'no';

export interface Started {
  server: ProcessNode;
  directory: string;
}

/** Starts one of the servers, in a fresh directory if none is given. */
export async function startServer(
  who: Who | 'valkey',
  policy: Policy,
  directory = freshDirectory('bench-'),
  ...directives: string[]
): Promise<Started> {
  const options = { directory, args: ['--appendfsync', policy, ...directives] };
  if (who === 'gramme') return { server: await startNode(UNTIL_EXIT, { mode: 'process', ...options }), directory };
  const program = who === 'redis' ? 'redis-server' : VALKEY;
  return { server: await startRedis(UNTIL_EXIT, { program, directives: { appendonly: true }, ...options }), directory };
}

/** Starts a cluster of processes. The caller stops it. */
export function startProcesses(count: number, ...args: string[]): Promise<ProcessCluster> {
  return startNodes(UNTIL_EXIT, { count, mode: 'process', args });
}

/** Starts Kvrocks with one worker and no compression, which would make nothing of the benchmark's values. */
export async function startKvrocks(cacheMb: number): Promise<Started> {
  const directory = freshDirectory('bench-');
  const rocksdb = { 'rocksdb.compression': 'no', 'rocksdb.block_cache_size': cacheMb, 'rocksdb.write_buffer_size': 8 };
  const options = { command: [KVROCKS], directory, directives: { workers: 1, ...rocksdb } };
  return { server: await startNode(UNTIL_EXIT, { mode: 'process', ...options }), directory };
}

export async function endServer({ server, directory }: Started): Promise<void> {
  await server.terminate();
  removeDirectory(directory);
}

export function isInstalled(tool: string): boolean {
  return spawnSync(tool, ['--version']).error === undefined;
}

/** Returns the program that runs as a primary with replicas: Valkey if it is installed, and otherwise Redis. */
export const peerProgram = (): string => (isInstalled(VALKEY) ? VALKEY : 'redis-server');

/** Returns the name and version of that program, such as "Valkey 9.1". */
export function peerName(): string {
  const version = /v=(\d+\.\d+)/.exec(spawnSync(peerProgram(), ['--version'], { encoding: 'utf8' }).stdout)?.[1];
  return `${isInstalled(VALKEY) ? 'Valkey' : 'Redis'} ${version}`;
}
