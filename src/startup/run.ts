/** Connects the real platform to the server, in a process of its own: arguments, log, signals and exit code. */

import * as fs from 'node:fs';
import * as path from 'node:path';
import { Metronome } from '../background/metronome.ts';
import { Reclaimer } from '../background/reclaimer.ts';
import { GrammeError } from '../base/errors.ts';
import { VERSION } from '../base/version.ts';
import { type Arguments, Config, parseArguments, parseConfigText, type Setting } from '../config/config.ts';
import { contradictions } from '../config/contradictions.ts';
import { fileBytes } from '../config/file-text.ts';
import { withImageVariables } from '../config/image-variables.ts';
import { LuaVM } from '../lua/vm.ts';
import { ThreadBeacon } from '../platform/net/beacon.ts';
import { chosenThreads, IoThreads } from '../platform/net/io-threads.ts';
import { TcpTransport } from '../platform/net/tcp.ts';
import { putCompilerBehind, setInliningBudget } from '../platform/os/compiler.ts';
import { filesOf } from '../platform/os/file-patterns.ts';
import { paceCollections, systemHeap } from '../platform/os/heap.ts';
import { lentMatches, readNamedFile } from '../platform/os/lent-files.ts';
import { type OpenLog, openLog } from '../platform/os/log.ts';
import { writePidFile } from '../platform/os/pid-file.ts';
import { extendProcessTitle } from '../platform/os/process-title.ts';
import { replaceFile } from '../platform/os/replace-file.ts';
import type { Signals } from '../platform/os/signals.ts';
import { ownStartCommand } from '../platform/os/start-command.ts';
import { coreLimit, systemClock, systemHost, systemRandom, systemTimers } from '../platform/os/system.ts';
import { vectorLibraryLoader } from '../platform/vectors/library.ts';
import { planMemory } from '../server/memory-plan.ts';
import type { GrammeServer } from '../server/server.ts';
import { checkServiceDirectory, isDataInCurrentDirectory } from './data-directory.ts';
import { engineOf, ready, type Serving, serve } from './serve.ts';

/** The option with which a service names its data directory. Unlike `--dir`, it yields to a `dir` in the file. */
const DEFAULT_DIR = 'default-dir';

const USAGE = `Usage: gramme-server [/path/to/gramme.conf] [--directive value ...] [--default-dir DIRECTORY]
       gramme-server -v | --version
       gramme-server -h | --help

Examples:
       gramme-server
       gramme-server conf/gramme.conf
       gramme-server --port 7777 --dir /var/lib/gramme --appendfsync always
`;

/** Runs a server until it is told to stop. Resolves with the process's exit code. */
export async function run(argv: string[], defaults: string[], signals: Signals): Promise<number> {
  // A closed pipe on standard output or standard error must not end the server.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => {});
  let config: Config;
  let log: OpenLog;
  let defaultDir: string | null;
  try {
    const args = parseArguments(argv);
    defaultDir = takeDefaultDir(args);
    if (args.help) {
      process.stdout.write(USAGE);
      return 0;
    }
    if (args.version) {
      process.stdout.write(`gramme-server ${VERSION}\n`);
      return 0;
    }
    const read = () => {
      const given = [...settingsOf(parseArguments(defaults), false), ...settingsOf(args, true)];
      const settings = withImageVariables(given, process.env, (more) => settingsOf(more, true));
      return configWithDirectory(settings, defaultDir);
    };
    config = read();
    if (args.file !== null && args.file !== '-') {
      const file = path.resolve(args.file);
      config.file = file;
      config.rewriteFile = (change) => rewrite(file, change);
      config.readAgain = read;
    }
    log = openLog(config.get('loglevel'), config.get('logfile'), config, true);
  } catch (error) {
    process.stderr.write(`gramme-server: ${error instanceof Error ? error.message : String(error)}\n`);
    return 1;
  }
  process.on('uncaughtExceptionMonitor', (error) =>
    log.error({ error: String(error.stack ?? error) }, 'the server has crashed'),
  );
  config.onChange('loglevel', () => log.setLevel(config.get('loglevel')));
  for (const warning of [...config.warnings, ...contradictions(config)]) log.warn({}, warning);
  if (config.idle.size > 0) log.info({}, `these directives have no effect here: ${[...config.idle].sort().join(', ')}`);
  try {
    return await untilStopped(config, log, signals, defaultDir);
  } catch (error) {
    const known = error instanceof GrammeError;
    log.error(
      { code: known ? error.code : undefined, error: known ? error.message : String((error as Error).stack ?? error) },
      'the server could not start',
    );
    process.stderr.write(`gramme-server: ${error instanceof Error ? error.message : String(error)}\n`);
    return 1;
  }
}

/**
 * What a command line says, with the files that it names.
 * @param isArgument false for the command line of a program's defaults, which the configuration file overrides
 */
function settingsOf({ file, settings }: Arguments, isArgument: boolean): Setting[] {
  const include = (pattern: string) =>
    (lentMatches(pattern) ?? filesOf(pattern)).map((name) => [name, readBytes(name)] as const);
  const expanded = settings
    .flatMap((setting) =>
      setting.name === 'include' && setting.values.length === 1
        ? include(setting.values[0]).flatMap(([name, text]) => parseConfigText(text, include, name))
        : [setting],
    )
    .map((setting) => ({ ...setting, isArgument }));
  if (file === null) return expanded;
  return [...parseConfigText(readBytes(file === '-' ? '/dev/stdin' : file), include, file), ...expanded];
}

/** Removes `--default-dir` from the arguments, because it is no directive. Returns its value, or null. */
function takeDefaultDir(args: Arguments): string | null {
  const option = args.settings.findLast(({ name }) => name === DEFAULT_DIR);
  if (option === undefined) return null;
  if (option.values.length !== 1) throw new GrammeError('CONFIG', `${option.where}: wrong number of arguments`);
  args.settings = args.settings.filter(({ name }) => name !== DEFAULT_DIR);
  return option.values[0];
}

/** Returns the configuration, with a `dir` added if the settings have none and its default does not apply. */
function configWithDirectory(settings: readonly Setting[], defaultDir: string | null): Config {
  const config = new Config(settings);
  if (config.isGiven('dir')) return config;
  const directory = defaultDir ?? (isDataInCurrentDirectory(config) ? '.' : null);
  return directory === null ? config : new Config([{ name: 'dir', values: [directory], where: 'dir' }, ...settings]);
}

/** Returns the number of threads that serve clients, with the main thread. */
function threadsOf(config: Config): number {
  if (config.isGiven('io-threads')) return config.num('io-threads');
  return chosenThreads(coreLimit(), systemHost.totalMemoryBytes());
}

/** CONFIG REWRITE. */
async function rewrite(file: string, change: (oldText: string) => string): Promise<void> {
  await replaceFile(file, change(fs.existsSync(file) ? readBytes(file) : ''), 'latin1');
}

function readBytes(file: string): string {
  return fileBytes(readNamedFile(file));
}

/** Resolves with the exit code when the server has stopped, or is told to stop before its data is open. */
async function untilStopped(
  config: Config,
  log: OpenLog,
  signals: Signals,
  defaultDir: string | null,
): Promise<number> {
  paceCollections(planMemory(config, systemHost).isTight);
  let stopped: (code: number) => void = () => {};
  const done = new Promise<number>((resolve) => {
    stopped = resolve;
  });
  /** Set once the data is open. */
  let server: GrammeServer | null = null;
  let listening: Promise<Serving> | null = null;
  let isStopped = false;
  const stop = () => {
    if (server === null) {
      // no client was served: what is on disk is complete, and the next start begins where this one did
      log.info({}, 'received a stop signal during startup; bye');
      isStopped = true;
      stopped(0);
      return;
    }
    listening!
      .then((serving) => serving.server.shutdown())
      .catch((error) => {
        log.error({ error: String(error) }, 'stopping failed; the journal is kept and replayed at the next start');
        stopped(1);
      });
  };
  signals.follow((signal) => {
    if (signal === 'SIGHUP') {
      log.reopen();
      server?.renewTls();
    } else stop();
  });
  let removePidFile = () => {};
  const start = async () => {
    const engine = await engineOf(config, log);
    if (defaultDir !== null) checkServiceDirectory(config, defaultDir);
    const beacon = new ThreadBeacon(log);
    const ports = {
      engine,
      transport: new TcpTransport(new IoThreads(threadsOf(config), log)),
      beacon,
      clock: systemClock,
      timers: new Metronome(systemClock, systemTimers, beacon),
      random: systemRandom,
      host: { ...systemHost, startCommand: ownStartCommand(process.argv.slice(2)) },
      log,
      scripts: new LuaVM(systemClock),
      vectors: vectorLibraryLoader(log),
    };
    const keyBytes = () => {
      const keys = server?.store.keys;
      return keys === undefined ? 0 : keys.accounts.objectBytes + keys.packed.slab.chunkBytes;
    };
    // The replay of a long journal makes much garbage, so the reclaimer starts before the data is opened.
    new Reclaimer({ ...ports, heap: systemHeap, keyBytes }).start();
    listening = serve(
      ports,
      config,
      () => stopped(0),
      (opened) => {
        server = opened;
      },
    );
    const serving = await listening;
    setInliningBudget(serving.server.routing !== null);
    if (serving.server.routing !== null) putCompilerBehind();
    void done.then(() => serving.pages?.close());
    if (config.bool('set-proc-title'))
      extendProcessTitle(`${serving.addresses[0]}${serving.server.routing === null ? '' : ' [cluster]'}`);
    const pidFile = config.get('pidfile');
    if (pidFile !== '') removePidFile = writePidFile(path.resolve(config.get('dir'), pidFile), log);
    await ready(serving);
    return done;
  };
  // told to stop while the program was loaded
  if (isStopped) return done;
  return Promise.race([done, start()]).finally(() => removePidFile());
}
