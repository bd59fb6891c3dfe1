/** Reads a server's libraries of functions, and copies their changes. */

import { isUnknownCommand, type Reply, type ToolConnection } from '../client/connection.ts';
import { infoFields, pairs, printProgress } from '../client/node-options.ts';
import type { Pipeline } from './pipeline.ts';

/** The part of `TargetWriter` through which libraries are copied. */
interface LibraryTarget {
  readonly pipeline: Pipeline;
  reportFailure(what: string, why: string): void;
  library(code: string, replaces: boolean): Promise<void>;
}

/** The code of each library, by its name. */
export type Libraries = Map<string, string>;

/** Returns the name in the first line of a library's code, or '' if that line has none. */
export const libraryName = (code: string) => /^#!.*?\sname=["']?(\w+)/i.exec(code)?.[1] ?? '';

/**
 * Returns null if the server lacks functions, or does not let this user list them.
 * @param onRefusal is called with the error in the latter case
 */
export async function readLibraries(
  server: Pick<ToolConnection, 'call'>,
  onRefusal = (why: string) => printProgress(`functions are left out: ${why}`),
): Promise<Libraries | null> {
  const listed = await server.call('FUNCTION', 'LIST', 'WITHCODE').catch(async (error: Error) => {
    const isDenied = /^NOPERM/.test(error.message);
    if (!isDenied && !isUnknownCommand(error)) throw error;
    // Servers before Redis 7.0 lack `FUNCTION`, and have no libraries. Later ones may hide it with `rename-command`.
    const info = isDenied ? {} : infoFields(String(await server.call('INFO', 'memory').catch(() => '')));
    if (isDenied || Number(info['number_of_libraries']) > 0) onRefusal(error.message);
    return null;
  });
  const entryOf = (library: Reply) => [String(pairs(library)['library_name']), String(pairs(library)['library_code'])];
  return listed === null ? null : new Map((listed as Reply[]).map(entryOf) as [string, string][]);
}

/** Changes at the target what differs between two readings of the source's libraries. */
export async function copyLibraries(targetWriter: LibraryTarget, before: Libraries, after: Libraries): Promise<void> {
  const { pipeline } = targetWriter;
  const remove = async (name: string) => {
    const reply = await pipeline.ask('FUNCTION', 'DELETE', name);
    if (reply instanceof Error && !/not found/i.test(reply.message))
      targetWriter.reportFailure(`FUNCTION DELETE ${name}`, reply.message);
  };
  for (const name of before.keys()) if (!after.has(name)) await remove(name);
  const changed = [...after].filter(([name, code]) => code !== before.get(name));
  // A function that has moved to another library blocks that library until the former one is replaced or removed.
  for (const [name, code] of changed) {
    const reply = before.has(name) ? await pipeline.ask('FUNCTION', 'LOAD', 'REPLACE', code) : null;
    if (reply instanceof Error && /Function .* already exists/.test(reply.message)) await remove(name);
  }
  for (const [name, code] of changed) await targetWriter.library(code, before.has(name));
}
