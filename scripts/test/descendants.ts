/**
 * Ends the servers and programs of a test process that hangs. A process group would be simpler, but Node.js makes one
 * only with a new session. Ctrl-C would then miss the tests, and Linux would weigh their priorities only per session.
 */
import type { ChildProcess } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';

/** Returns the id of a process's parent, or null if the process has ended. */
function parentOf(pid: number): number | null {
  try {
    return Number(/^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))![1]);
  } catch {
    return null;
  }
}

/** Returns the children of a process, their children and so on. It finds none on a system without `/proc`. */
function descendantsOf(root: number): number[] {
  const pids = existsSync('/proc') ? readdirSync('/proc').map(Number).filter(Number.isInteger) : [];
  const parents = pids.map(parentOf);
  const family = new Set([root]);
  for (const member of family) for (const [i, pid] of pids.entries()) if (parents[i] === member) family.add(pid);
  return [...family].slice(1);
}

/** Sends the signal to a child that still runs, and SIGKILL to all of its descendants. */
export function killWithDescendants(child: ChildProcess, signal: NodeJS.Signals): void {
  const descendants = descendantsOf(child.pid!);
  if (!child.kill(signal)) return;
  for (const pid of descendants) {
    try {
      process.kill(pid, 'SIGKILL');
    } catch {
      // The process has ended meanwhile.
    }
  }
}
