/** What processes have used so far, by Linux's own counts; and a load of operations that are several commands each. */
import { readFileSync } from 'node:fs';
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';

/** The kernel counts in hundredths of a second. */
const TICK_US = 10_000;

/** Processor time of a process, or of its main thread, in µs. */
export function processorUs(pid: number, threads: 'all' | 'main' = 'all'): number {
  const stat = readFileSync(threads === 'all' ? `/proc/${pid}/stat` : `/proc/${pid}/task/${pid}/stat`, 'utf8');
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[11]) + Number(fields[12])) * TICK_US;
}

/** Bytes that a process has asked the system for, whether or not they came from the disk. */
export function bytesRead(pid: number): number {
  return Number(/rchar: (\d+)/.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1]);
}

/** The commands of the operation with this number. */
export type Operation = (n: number) => string[][];

/** Runs `count` operations over one connection to each port, `depth` at once on each. Throws at an error reply. */
export async function operate(ports: readonly number[], operation: Operation, count: number, depth: number) {
  let next = 0;
  const connection = async (port: number) => {
    const client = await Pipeline.connect(port);
    while (next < count) {
      const commands = Array.from({ length: Math.min(depth, count - next) }, () => operation(next++)).flat();
      const replies = await Promise.all(commands.map((command) => client.call(...command)));
      const error = replies.find((reply) => reply.startsWith('-'));
      if (error !== undefined) throw new Error(`${commands[0][0]} was answered ${error}`);
    }
    client.close();
  };
  await Promise.all(ports.map(connection));
}
