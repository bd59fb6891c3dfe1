/** Runs `bin/gramme`, and lets a test wait for what it says or has said. It ends with the test's process. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { NODE_FLAGS } from '../durability/server.ts';

const TOOL = join(import.meta.dirname, '..', '..', 'bin', 'gramme');

export function run(...args: string[]) {
  const child = spawn(process.execPath, [...NODE_FLAGS, TOOL, ...args], { stdio: ['ignore', 'pipe', 'pipe'] });
  const kill = () => child.kill('SIGKILL');
  process.once('exit', kill);
  child.once('exit', () => process.off('exit', kill));
  let said = '';
  const streams = [child.stdout, child.stderr];
  for (const stream of streams) stream.on('data', (chunk) => (said += chunk));
  const done = once(child, 'close').then(([code]) => ({ code: code as number, said }));
  const heard = (text: string) =>
    new Promise<void>((resolve, reject) => {
      const look = () => said.includes(text) && resolve();
      look();
      for (const stream of streams) stream.on('data', look);
      void done.then(() => reject(new Error(`it has ended: ${said}`)));
    });
  return { child, heard, done };
}
