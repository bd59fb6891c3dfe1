/**
 * The servers that are compared. Each starts with a fresh directory and ends after its turn. Only one runs at a
 * time, as on a small machine even the timers of an idle server reduce the rate of the other.
 */
import { spawnSync } from 'node:child_process';
import { freshDirectory, launch, removeDirectory, Server } from '../../compat-tests/durability/server.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';

export type Who = 'gramme' | 'redis';
/** Valkey's server, where it is installed: `VALKEY_SERVER` says where, unless it is found by its name. */
export const VALKEY = process.env.VALKEY_SERVER ?? 'valkey-server';
/** The same for Kvrocks. */
export const KVROCKS = process.env.KVROCKS ?? 'kvrocks';
export type Policy = 'always' | 'everysec' | 'no';

export interface Started {
  server: Server;
  directory: string;
}

/** Starts one of the servers, in a fresh directory if none is given. */
export async function startServer(
  who: Who | 'valkey',
  policy: Policy,
  directory = freshDirectory('bench-'),
  ...directives: string[]
): Promise<Started> {
  if (who === 'gramme') {
    const server = await launch(directory, '--appendfsync', policy, ...directives);
    return { server: await server.ready(), directory };
  }
  const port = await freePort();
  const args = [
    '--port',
    String(port),
    '--bind',
    '127.0.0.1',
    '--save',
    '',
    '--appendonly',
    'yes',
    '--appendfsync',
    policy,
  ];
  const server = new Server(
    who === 'redis' ? 'redis-server' : VALKEY,
    [...args, '--dir', directory, ...directives],
    port,
  );
  return { server: await server.ready(), directory };
}

/** Starts Kvrocks with one worker and no compression, which would make nothing of the benchmark's values. */
export async function startKvrocks(cacheMb: number): Promise<Started> {
  const [port, directory] = [await freePort(), freshDirectory('bench-')];
  const rocksdb = { compression: 'no', block_cache_size: cacheMb, write_buffer_size: 8 };
  const args = ['--port', String(port), '--bind', '127.0.0.1', '--dir', directory, '--workers', '1'];
  for (const [name, value] of Object.entries(rocksdb)) args.push(`--rocksdb.${name}`, String(value));
  return { server: await new Server(KVROCKS, args, port).ready(), directory };
}

export async function endServer({ server, directory }: Started): Promise<void> {
  await server.stop();
  removeDirectory(directory);
}

export function isInstalled(tool: string): boolean {
  return spawnSync(tool, ['--version']).error === undefined;
}
