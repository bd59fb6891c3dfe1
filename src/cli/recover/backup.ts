/** The command lines of `gramme backup` and `gramme restore` (docs/BACKUP.md). */
import * as path from 'node:path';
import { type Command, Option } from 'commander';
import { atAnyNode } from '../client/any-node.ts';
import { type ToolConnection, unlessSilent } from '../client/connection.ts';
import { nodeCommand, print, printProgress, refuseDatabaseIn, type Target, withNode } from '../client/node-options.ts';
import { backUpCluster, clusterViewOf } from './cluster-backup.ts';
import { checkBackups, type RestoreOptions, restoreLive } from './live-restore.ts';
import { exitAtSignals, restore } from './restore.ts';

const ONLY_A_PART =
  "this backup has only one node's data: a restore needs those of the other members too, or --partial";

interface BackupOptions extends Target {
  cluster?: boolean;
  node?: boolean;
}

/** Returns true if the node has other members, or waits to join them. Its own data is then no whole backup. */
async function isOfCluster(node: ToolConnection): Promise<boolean> {
  const { layout, self, members } = await clusterViewOf(node).catch((error: Error) => {
    throw /^NOPERM/.test(error.message) ? new Error(`${error.message}. To back up only this node, pass --node`) : error;
  });
  return layout === 0 || members.some(({ id }) => id !== self);
}

/** Has a node write a backup of its own data on its own machine. */
function backUpNode(directory: string, target: Target): Promise<object> {
  return withNode(target, async (node) => {
    await node.call('DYNAMO', 'BACKUP', directory);
    // The user may have the right to make backups, and no other.
    if (await isOfCluster(node).catch(() => false)) printProgress(ONLY_A_PART);
    return {};
  });
}

async function backup(given: string, options: BackupOptions): Promise<void> {
  if (given === '') throw new Error('the name of the directory is empty');
  // The path is made absolute, because the server has another working directory.
  const directory = path.resolve(given);
  const started = Date.now();
  const downloads = options.cluster || (!options.node && (await withNode(options, isOfCluster)));
  const told = await (downloads ? backUpCluster : backUpNode)(directory, options);
  print(options, { backup: directory, ...told, seconds: (Date.now() - started) / 1000 });
}

type Options = RestoreOptions & { dir?: string; check?: boolean };

async function restoreAny(backups: string[], options: Options): Promise<void> {
  exitAtSignals();
  const started = Date.now();
  if (options.dir !== undefined) {
    await restore(backups[0], options.dir);
    const [restored, into] = [path.resolve(backups[0]), path.resolve(options.dir)];
    return print(options, { restored, into, seconds: (Date.now() - started) / 1000 });
  }
  refuseDatabaseIn(options.url);
  const told = await unlessSilent(() => (options.check ? checkBackups : restoreLive)(backups, options));
  print(options, { ...told, seconds: (Date.now() - started) / 1000 });
  if (told['failed'] === 0) return;
  if (!options.check) throw new Error('not everything was restored');
  throw new Error(options.match === undefined ? 'the backup is damaged' : 'not everything was found');
}

export function addBackupCommands(program: Command): void {
  const description = 'back up all members of a cluster onto this machine, or a single server onto its own machine';
  atAnyNode(nodeCommand(program, 'backup', description), (options) => options['node'] !== true)
    .argument('<directory>')
    .option('--cluster', 'download the backup onto this machine, also from a single server')
    .addOption(
      new Option('--node', "back up only this node, into a directory on the node's machine").conflicts('cluster'),
    )
    .action(backup);
  const command = nodeCommand(program, 'restore', 'put a backup into a running cluster, or into a data directory');
  const naming = ['host', 'port', 'url'];
  command
    .argument('<backup...>', "a cluster's backup, or those of its nodes")
    .addOption(new Option('--keep', 'the target may have keys: add only those that it lacks').conflicts('replace'))
    .option('--replace', 'the target may have keys: overwrite those that the backup has too')
    .option(
      '--match <pattern>',
      'only keys that match, as in SCAN; may be repeated. Those that the target has stay, unless --replace',
      (pattern: string, earlier: string[] = []) => [...earlier, pattern],
    )
    .option('--partial', 'go on although the backups of some members are missing')
    .option('--work <directory>', 'where the backup is copied for reading; the one for temporary files unless set')
    .addOption(new Option('--check', 'read the whole backup, and restore nothing').conflicts(['keep', 'replace']))
    .addOption(
      new Option('--dir <directory>', "put one node's backup into the empty data directory of a server").conflicts([
        'keep',
        'replace',
        'partial',
        'check',
        'match',
      ]),
    )
    .action((backups: string[], options: Options) => {
      // The target must be named explicitly, so that nothing is written to a server that happens to use the default
      // port.
      const isNamed = naming.some((name) => command.getOptionValueSource(name) === 'cli');
      if (isNamed === (options.dir !== undefined || options.check === true))
        command.error('error: give one of these: --port or --host of a running node, --dir, --check');
      if (options.dir !== undefined && backups.length > 1) command.error("error: --dir takes one node's backup");
      return restoreAny(backups, options);
    });
}
