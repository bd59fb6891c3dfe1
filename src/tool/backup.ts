/** `gramme backup` and `gramme restore`. */
import type { Command } from 'commander';
import { restore } from './restore.ts';
import { nodeCommand, print, type Target, withNode } from './target.ts';

async function backup(directory: string, target: Target): Promise<void> {
  await withNode(target, async (node) => {
    const started = Date.now();
    await node.call('DYNAMO', 'BACKUP', directory);
    print(target, { backup: directory, seconds: (Date.now() - started) / 1000 });
  });
}

export function addBackupCommands(program: Command): void {
  nodeCommand(
    program,
    'backup',
    "write a consistent copy of a running node's data into an empty directory on its machine",
  )
    .argument('<directory>')
    .action((directory: string, target: Target) => backup(directory, target));
  program
    .command('restore')
    .description('put a backup into the data directory of a server that is not running')
    .argument('<backup>')
    .requiredOption('--dir <directory>', "the server's data directory; it must not hold data")
    .action((from: string, options: { dir: string }) => restore(from, options.dir));
}
