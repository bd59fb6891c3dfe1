/**
 * The entry point of the operator's tool, `bin/gramme`. The exit code is 0 for success, 1 for failure and 2 for wrong
 * usage. `status --check` also exits with 1 if the cluster is not healthy, and `may-stop` if the node must not be
 * stopped.
 */

import { type Command, InvalidArgumentError, Option } from 'commander';
import { MAX_DEPTH, MAX_HOT_MS, MAX_ROWS, MAX_SIZES_MS } from '../services/stats/top-limits.ts';
import { type BenchOptions, bench } from './bench.ts';
import { atAnyNode } from './client/any-node.ts';
import { unlessSilent } from './client/connection.ts';
import { accessOptions, nodeCommand, serverCommand, type Target, tlsOptions, URL_FORM } from './client/node-options.ts';
import { explain } from './cluster/explain.ts';
import { addGroupCommands } from './cluster/group-change.ts';
import { mayStop } from './cluster/may-stop.ts';
import { addPingCommand } from './cluster/ping.ts';
import { commit, leave, plan, repair } from './cluster/plan.ts';
import { type StatusOptions, status } from './cluster/status.ts';
import type { WaitOptions } from './cluster/wait-options.ts';
import { type CompareOptions, compare } from './compare/compare.ts';
import { type ConsoleOptions, openConsole } from './console/command.ts';
import { addInitCommand } from './init/command.ts';
import { type LocalOptions, local } from './local.ts';
import { type ExportOptions, exportTo } from './migrate/export.ts';
import { type ImportOptions, importFrom } from './migrate/import.ts';
import { emptyProgram, runProgram } from './program.ts';
import { addProxyCommand } from './proxy/command.ts';
import { addBackupCommands } from './recover/backup.ts';
import { type RecoverOptions, recover } from './recover/recover.ts';
import { ALLOWABLE } from './redis-files/omissions.ts';
import { type TopCommandOptions, top } from './top/command.ts';

/** Returns a parser for an option whose value is a whole number within these limits. */
const numberFrom =
  (least: number, most = Number.POSITIVE_INFINITY) =>
  (text: string): number => {
    if (/^\d+$/.test(text) && Number(text) >= least && Number(text) <= most) return Number(text);
    throw new InvalidArgumentError(
      `It must be a whole number from ${least} ${most === Number.POSITIVE_INFINITY ? 'on' : `to ${most}`}.`,
    );
  };

/** Parses an option whose value may have a fraction. */
function amount(text: string): number {
  if (Number(text) >= 0) return Number(text);
  throw new InvalidArgumentError('It must be a number from 0 on.');
}

/** Returns the option that lets a copy succeed although it lacks something. It may be repeated. */
const allowMissing = () =>
  new Option(
    '--allow-missing <kinds>',
    `exit with 0 although these are left out, separated by commas: ${ALLOWABLE.join(', ')}`,
  ).argParser((text: string, earlier: string[] = []) => {
    const kinds = text.split(',').map((kind) => kind.trim().toLowerCase());
    if (kinds.every((kind) => ALLOWABLE.some((known) => known === kind))) return [...earlier, ...kinds];
    throw new InvalidArgumentError(`The kinds are ${ALLOWABLE.join(', ')}.`);
  });

/** Adds the options for a source whose TLS differs from the target's. */
const sourceOptions = (command: Command) =>
  command
    .option('--source-cacert <file>', "--cacert for the source, if it differs; '' for the system's authorities")
    .option('--source-cert <file>', '--cert for the source, if it differs')
    .option('--source-key <file>', 'the private key of --source-cert')
    .option('--source-sni <name>', '--sni for the source, if it differs')
    .option('--source-insecure', 'accept any certificate of the source');

/** The headings under which `gramme --help` lists the commands. */
const HELP_GROUPS = {
  'Set up:': ['init', 'proxy', 'local'],
  'Watch:': ['status', 'console', 'ping', 'explain', 'top', 'bench'],
  'Change the cluster:': ['may-stop', 'plan', 'commit', 'leave', 'repair', 'group'],
  'Back up and recover:': ['backup', 'restore', 'recover'],
  'Move from and to Redis:': ['import', 'compare', 'export'],
};

export async function main(argv: string[]): Promise<number> {
  let code = 0;
  const program = emptyProgram();
  const onNode = (name: string, description: string) => atAnyNode(nodeCommand(program, name, description));
  const onThisServer = (name: string, description: string) => serverCommand(program, name, description);
  const onServer = (name: string, description: string) => atAnyNode(onThisServer(name, description));
  const waiting = (command: Command) =>
    command
      .option(
        '--no-wait',
        "don't wait until every partition is where it belongs, and the voters of groups have followed",
      )
      .option('--timeout <seconds>', 'give up waiting after this long; the transfer goes on', amount);
  addInitCommand(program);
  onServer('status', 'show the state of the cluster and its groups of keys, as each of its nodes sees it')
    .option('--check', 'exit with 1 unless all is well and every group serves; warnings and advice do not count')
    .option('--events [count]', 'show all that has happened, or this many events; the last 5 unless set', numberFrom(0))
    .action(async (_, target: StatusOptions & { check?: boolean }) => {
      const ok = await status(target);
      if (target.check && !ok) code = 1;
    });
  onThisServer('may-stop', 'tell whether this node may be stopped or restarted now, or why not; exit with 1 for a no')
    .option('--wait', 'wait for a yes, unless waiting cannot help')
    .option('--timeout <seconds>', 'wait, and for this long at most', numberFrom(0))
    .action(async (_, options: WaitOptions) => {
      if (!(await mayStop(options))) code = 1;
    });
  onServer('console', 'show the cluster and its keys in a browser on this machine, until ^C')
    .option(
      '--listen <port>',
      'the port of the page; the first free one from 8600 on unless set',
      numberFrom(0, 65_535),
    )
    .option('--open', 'open it in your browser')
    .action((_, options: ConsoleOptions) => openConsole(options));
  addPingCommand(program);
  addProxyCommand(program, numberFrom);
  onNode('explain', 'tell where a key lives and which node holds what of it')
    .argument('<key>')
    .action((key: string, target: Target) => explain(key, target));
  onServer('top', 'show the hot keys, the large keys and the sizes by prefix of the whole cluster')
    .option('--seconds <n>', 'count commands for this long; 0 not at all', numberFrom(0, MAX_HOT_MS / 1000), 3)
    .option(
      '--scan <seconds>',
      'measure keys for this long at most; 0 not at all',
      numberFrom(0, MAX_SIZES_MS / 1000),
      10,
    )
    .option('--count <n>', 'rows of each table', numberFrom(1, MAX_ROWS), 10)
    .option('--separator <text>', 'what a prefix ends with', ':')
    .option('--depth <n>', 'how many separators a prefix may have', numberFrom(1, MAX_DEPTH), 1)
    .action((_, options: TopCommandOptions) => top(options));
  onServer('plan', 'show what would move if every known node became, or stayed, a member')
    .option('--remove <id...>', 'leave out these nodes, which are lost for good')
    .action((_, target: Target & { remove?: string[] }) => plan(target));
  waiting(onServer('commit', "apply the plan that 'gramme plan' has made on this node")).action(
    (_, target: WaitOptions) => commit(target),
  );
  waiting(onThisServer('leave', 'have this node hand over what it holds, and leave the cluster')).action(
    (_, target: WaitOptions) => leave(target),
  );
  onNode('repair', 'have the replicas of all partitions, or of one, compare their data now, and repair what differs')
    .argument('[partition]', '', numberFrom(0))
    .action((partition: number | undefined, target: Target) => repair(partition, target));
  onServer('bench', 'put some load on a node or a cluster')
    .option('--seconds <n>', 'how long', amount, 5)
    .option('--clients <n>', 'requests in flight at once', numberFrom(1), 50)
    .option('--keys <n>', 'different keys', amount, 100_000)
    .option('--size <bytes>', 'bytes of a value', amount, 100)
    .option('--reads <percent>', 'share of reads', amount, 50)
    .action((_, options: BenchOptions) => bench(options));
  addGroupCommands(program, numberFrom(0));
  addBackupCommands(program);
  sourceOptions(
    onNode('import', 'take over what is in a Redis or Valkey server, which may go on serving meanwhile')
      .argument('<source>', `${URL_FORM}; or a file: dump.rdb, appendonly.aof, or the folder appendonlydir`)
      .option('--follow', 'go on with what changes there until ^C, so that programs can be moved without downtime')
      .option('--replace', 'replace keys, search indexes and aliases that are there already')
      .addOption(
        new Option('--keep', 'exit with 0 although the target keeps keys, libraries or indexes of its own').conflicts([
          'replace',
          'follow',
        ]),
      )
      .addOption(allowMissing())
      .option('--recopy', 'with --follow: copy everything again whenever changes were missed, whatever that destroys')
      .option('--scan', 'read the keys one by one: for servers that take no replicas'),
  ).action(async (from: string, options: ImportOptions) => {
    // An import that follows waits for its servers until ^C.
    code = await (options.follow ? importFrom(from, options) : unlessSilent(() => importFrom(from, options)));
  });
  sourceOptions(tlsOptions(program.command('compare')))
    .description('read two servers, each Redis, Valkey or Gramme, and name what differs; exit with 1 if anything does')
    .argument('<source>', URL_FORM)
    .argument('<target>', 'the same for the other server')
    .option('--match <pattern>', 'compare only the keys that match, and no libraries or search indexes')
    .option('--json', 'print JSON for scripts')
    .action(async (source: string, target: string, options: CompareOptions) => {
      code = await unlessSilent(() => compare(source, target, options));
    });
  onNode('export', 'write all that is there into a snapshot, which Redis or Valkey reads when it starts')
    .argument('<file>', 'dump.rdb')
    .option('--for <release>', 'the release that is to read it: 7.0, redis-8.2, valkey-9.0')
    .addOption(allowMissing())
    .action((file: string, options: ExportOptions) => unlessSilent(() => exportTo(file, options)));
  program
    .command('local')
    .description(
      "run a cluster on this machine, for as long as this command runs; it says 'cluster ready' when all keys are served",
    )
    .argument('<nodes>', 'how many', numberFrom(1))
    .argument('[directives...]', "directives for every server, after '--'")
    .option('-p, --port <port>', "the first node's client port; the others follow, the bus is 10000 above", '7001')
    .requiredOption('--dir <directory>', 'where the nodes keep their data, logs and secret')
    .option('--sites <count>', 'this many linked sites (a, b, ...) of <nodes> nodes each; site ports are 11000 above')
    .option('--rtt <ms>', 'with --sites: the time of a round trip between them')
    .option('--n <n>', 'nodes that hold each key', numberFrom(0))
    .option('--r <r>', 'nodes that answer a read', numberFrom(0))
    .option('--w <w>', 'nodes that hold a write before it is acknowledged', numberFrom(0))
    .option('--partitions <q>', 'partitions of the ring', numberFrom(0))
    .option('-a, --password <password>', 'password of the default user')
    .option('--json', 'tell about the nodes as JSON')
    .action(async (nodes: number, directives: string[], options: LocalOptions) => {
      code = await local(nodes, directives, options);
    });
  accessOptions(program.command('recover'))
    .description('tell what the directory of an expelled node holds, and bring back what the cluster lacks of it')
    .argument('<directory>', 'a data directory; no server may run on it, and nothing in it is changed')
    .option('--out <file>', 'write the lines there and not to the standard output')
    .option('--to <host:port>', 'compare with the cluster of this node; a URL will do too')
    .option('--yes', 'write what the cluster lacks, and replace nothing')
    .option('--since <time>', 'what was written then or later (ISO 8601) counts as never having reached the cluster')
    .option('--include-deleted', 'write what the cluster has deleted as well, and what it has no trace of')
    .option(
      '--work <directory>',
      'where the files are copied to for reading; the directory for temporary files unless set',
    )
    .action(async (directory: string, options: RecoverOptions) => {
      code = await unlessSilent(() => recover(directory, options));
    });
  for (const [heading, names] of Object.entries(HELP_GROUPS))
    for (const command of program.commands) if (names.includes(command.name())) command.helpGroup(heading);
  return runProgram(program, argv, () => code);
}
