/**
 * Applies Redis's directives about whether data is kept, such as `appendonly` and `save`, to the choice of the engine.
 *
 * A server never keeps less than its configuration asks for, and refuses such a configuration. It may keep more, with
 * one exception: a single server that is told to keep nothing writes no key to disk.
 */
import { GrammeError } from '../base/errors.ts';
import type { Log } from '../ports/log.ts';
import { hasPeers } from './cluster-directives.ts';
import type { Config } from './config.ts';

const BOTH_OFF = 'save "" and appendonly no';
const ALWAYS_JOURNALED = 'every write goes to the journal; appendfsync says how soon it is on disk';
const ONLY_IN_MEMORY =
  'this server has its data in memory only, and needs a restart with other directives to keep it on disk';

const savesAtSignal = (value: string) => value.split(' ').includes('save');

/** The directives with which Redis writes its data to disk, each with a test for the values that make it do so. */
const ASKS_FOR_DISK: Readonly<Record<string, (value: string) => boolean>> = {
  appendonly: (value) => value === 'yes',
  save: (value) => value !== '',
  'shutdown-on-sigint': savesAtSignal,
  'shutdown-on-sigterm': savesAtSignal,
};

/** Returns the first line of the configuration that asks for data on disk, or null if none does. */
export function lineThatAsksForDisk(config: Config): string | null {
  for (const [name, asks] of Object.entries(ASKS_FOR_DISK)) {
    const value = config.stated(name);
    if (value !== null && asks(value)) return `${name} ${value}`;
  }
  return null;
}

const asksToKeepNothing = (config: Config) =>
  config.isGiven('save') && config.isGiven('appendonly') && lineThatAsksForDisk(config) === null;

/**
 * Settles the value of `engine`, or throws if the directives contradict each other. Afterwards `CONFIG GET` shows what
 * the engine does, and `CONFIG SET` refuses what it can't do.
 * @param hasOwnData returns true if `dir` has the data of an earlier run
 */
export function chooseEngine(config: Config, hasOwnData: () => boolean, log: Log): void {
  const isForbidden = asksToKeepNothing(config) && !hasPeers(config);
  if (config.get('engine') !== 'memory' && isForbidden && !hasOwnData()) {
    if (config.isGiven('engine'))
      throw new GrammeError('CONFIG', `engine sqlite keeps keys on disk, which ${BOTH_OFF} forbid: remove one of them`);
    log.info({}, `because of ${BOTH_OFF}, the server keeps no key on disk`);
    config.derive('engine', 'memory');
  }
  if (config.get('engine') === 'memory') keepInMemory(config);
  else keepOnDisk(config, log);
}

function keepOnDisk(config: Config, log: Log): void {
  config.derive('appendonly', 'yes');
  config.onChange('appendonly', () => (config.bool('appendonly') ? null : ALWAYS_JOURNALED));
  config.follow('save', () => {
    if (config.stated('appendonly') === 'no') log.warn({}, whyOnDisk(config));
  });
}

/** Returns the warning for a server that keeps its data on disk although `appendonly` is no. */
function whyOnDisk(config: Config): string {
  if (!asksToKeepNothing(config)) return 'appendonly no: every write goes to the journal all the same';
  if (hasPeers(config))
    return `in spite of ${BOTH_OFF}, a member of a cluster keeps its keys on disk, unless engine is memory`;
  return `in spite of ${BOTH_OFF}, the server keeps its keys on disk, because dir already has its data. To keep nothing on disk, stop the server and move its files out of ${config.get('dir')}`;
}

function keepInMemory(config: Config): void {
  const line = lineThatAsksForDisk(config);
  if (line !== null)
    throw new GrammeError('CONFIG', `${line} asks for data on disk, but engine memory keeps none: remove one of them`);
  config.derive('appendonly', 'no');
  config.derive('save', '');
  for (const [name, asks] of Object.entries(ASKS_FOR_DISK))
    config.onChange(name, () => (asks(config.get(name)) ? ONLY_IN_MEMORY : null));
}
