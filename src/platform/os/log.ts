/** Implements `ports/log` with `pino`. It writes JSON lines, or readable lines on a terminal. */
import pino from 'pino';
import type { Config } from '../../config/config.ts';
import type { Log } from '../../ports/log.ts';
import { LogFile } from './log-file.ts';

const LEVELS: Record<string, string> = {
  debug: 'debug',
  verbose: 'debug',
  notice: 'info',
  warning: 'warn',
  nothing: 'silent',
};

interface Line {
  time: string;
  level: number;
  msg: string;
  pid: number;
  [fact: string]: unknown;
}

/** Turns a JSON line into a readable one: `12:00:07 warning: message: name value, name value`. */
export function readable(line: string): string {
  const { time, level, msg, pid: _, ...fields } = JSON.parse(line) as Line;
  const text = (value: unknown) =>
    Array.isArray(value) ? value.join(' ') : typeof value === 'object' ? JSON.stringify(value) : String(value);
  const facts = Object.entries(fields)
    .filter(([, value]) => value !== undefined && value !== '')
    .map(([name, value]) => `${name} ${text(value)}`);
  const weight = level >= 50 ? 'error: ' : level >= 40 ? 'warning: ' : '';
  return `${time.slice(11, 19)} ${weight}${msg}${facts.length > 0 ? `: ${facts.join(', ')}` : ''}\n`;
}

const HIDDEN = '*redacted*';

/**
 * Adds the node's name to a line's fields, and applies `hide-user-data-from-log`. Key names must be logged as `key`.
 */
function shownFields(given: object, config: Config): Record<string, unknown> {
  const fields: Record<string, unknown> = {
    ...given,
    nodename: config.get('cluster-announce-human-nodename') || undefined,
  };
  if (!config.bool('hide-user-data-from-log')) return fields;
  if ('key' in fields) fields['key'] = HIDDEN;
  // The error for a damaged key contains the key's name.
  if (typeof fields['error'] === 'string')
    fields['error'] = fields['error'].replace(/(?<=the key ).*(?= is damaged)/s, HIDDEN);
  return fields;
}

export interface OpenLog extends Log {
  setLevel(level: string): void;
  /** Opens the log file again, for programs that rotate logs. */
  reopen(): void;
  /** Closes the file. Later lines are dropped. */
  close(): void;
}

/**
 * Throws CONFIG when the file can't be opened.
 * @param level Redis's `loglevel`
 * @param file '' for standard output
 * @param usesThread true to write a regular file on a thread. Only a log that stays open until its process exits may.
 */
export function openLog(level: string, file: string, config: Config, usesThread = false): OpenLog {
  return logTo(file, level, { isReadable: false, usesThread }, (fields) => shownFields(fields, config));
}

/** Opens a log of readable lines on standard output, for a process without a server's configuration. */
export function openReadableLog(): OpenLog {
  return logTo('', 'notice', { isReadable: true, usesThread: true }, (fields) => ({ ...fields }));
}

function logTo(
  file: string,
  level: string,
  { isReadable, usesThread }: { isReadable: boolean; usesThread: boolean },
  log: (fields: object) => Record<string, unknown>,
): OpenLog {
  const base = { pid: process.pid };
  const options = {
    level: LEVELS[level] ?? 'info',
    base,
    formatters: { log },
    timestamp: pino.stdTimeFunctions.isoTime,
  };
  // Reading `isTTY` has a useful side effect: it makes a pipe non-blocking.
  const forPeople = (file === '' && process.stdout.isTTY) || isReadable;
  const shown = (line: string) => (forPeople ? readable(line) : line);
  const destination = new LogFile(file, usesThread, (lines, error) => {
    const time = new Date().toISOString();
    return shown(`${JSON.stringify({ level: 40, time, ...base, lines, error, msg: 'lines of this log were lost' })}\n`);
  });
  const logger = pino(options, { write: (line: string) => destination.write(shown(line)) });
  return {
    debug: (fields, message) => logger.debug(fields, message),
    info: (fields, message) => logger.info(fields, message),
    warn: (fields, message) => logger.warn(fields, message),
    error: (fields, message) => logger.error(fields, message),
    setLevel: (name) => {
      logger.level = LEVELS[name] ?? 'info';
    },
    reopen: () => {
      try {
        destination.reopen();
      } catch (error) {
        logger.warn(
          { error: (error as Error).message },
          'the log file could not be reopened: the old one is still used',
        );
      }
    },
    close: () => {
      logger.level = 'silent';
      destination.close();
    },
  };
}
