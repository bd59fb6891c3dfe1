/**
 * Finds out what the console's user may do, so that the page shows no buttons for forbidden actions. The servers still
 * check every command.
 */
import { randomBytes } from 'node:crypto';
import type { ToolConnection } from '../client/connection.ts';
import { ask } from './nodes.ts';

export interface Rights {
  user: string;
  /** True if the user may write values of Redis's own types. */
  write: boolean;
  documents: boolean;
  remove: boolean;
  settle: boolean;
  /** True if the user may change the cluster's membership. */
  members: boolean;
  /** True if the user may use other databases than 0. */
  select: boolean;
}

export async function rightsOf(node: ToolConnection, user: string): Promise<Rights> {
  // No key has this random name, so the commands that are tried change nothing.
  const key = `gramme:console:${randomBytes(16).toString('hex')}`;
  const may = async (...command: string[]) => {
    try {
      const answer = await ask(node, 'ACL', 'DRYRUN', user, ...command);
      return answer === 'OK' || /access.*key/i.test(String(answer));
    } catch {
      return tried(node, command);
    }
  };
  const [set, hset, documents, remove, settle, members, select] = await Promise.all([
    may('SET', key, 'x', 'XX'),
    may('HDEL', key, 'x'),
    may('JSON.SET', key, '$', '0', 'XX'),
    may('UNLINK', key),
    may('DSET', key, 'x', 'CONTEXT', 'none'),
    may('DYNAMO', 'PLAN', 'REMOVE', 'none'),
    may('SELECT', '0'),
  ]);
  return { user, write: set && hset, documents, remove, settle, members, select };
}

/** Finds out whether the user may run a command by running it. This serves users who may not run `ACL DRYRUN`. */
async function tried(node: ToolConnection, command: string[]): Promise<boolean> {
  try {
    await ask(node, command);
    return true;
  } catch (error) {
    const { message } = error as Error;
    return !message.startsWith('NOPERM') || /access.*key/i.test(message);
  }
}
