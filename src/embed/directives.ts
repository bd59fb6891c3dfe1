/** Builds an embedded server's configuration from the object of directives that a program passes, with defaults. */

import { addressOf } from '../base/address.ts';
import { GrammeError } from '../base/errors.ts';
import { asBytes, Config, SECRET, type Setting } from '../config/config.ts';
import { lineThatAsksForDisk } from '../config/persistence.ts';
import { type OpenLog, openLog } from '../platform/os/log.ts';
import { bindsOf } from '../server/client-ports.ts';
import type { Directives, DirectiveValue } from './api.ts';

/** An embedded server listens only on loopback, unless `bind` says otherwise. */
export const HOST = '127.0.0.1';

/** The default number of partitions. Embedded servers hold few keys, and start three times faster with few. */
const PARTITIONS = 64;

function words(value: DirectiveValue): string[] {
  if (typeof value === 'boolean') return [value ? 'yes' : 'no'];
  return typeof value === 'object' ? value.map(String) : [String(value)];
}

/** Throws CONFIG if a configuration file would be refused, or if data on disk is asked for without a `dir`. */
export function configOf(...given: readonly Directives[]): Config {
  const all: Directives = Object.assign({ bind: HOST }, ...given);
  const asked = new Config(settingsOf(all));
  if (!asked.isGiven('engine') && !asked.isGiven('dir')) {
    const line = lineThatAsksForDisk(asked);
    if (line !== null) throw new GrammeError('CONFIG', `${line} asks for data on disk, which needs start() with a dir`);
    all.engine = 'memory';
  }
  if (all.engine === 'memory') all['cluster-partitions'] ??= PARTITIONS;
  return new Config(settingsOf(all));
}

function settingsOf(directives: Directives): Setting[] {
  const settings: Setting[] = [];
  for (const [name, value] of Object.entries(directives))
    if (value !== undefined) {
      const where = SECRET.test(name) ? name : `${name}: ${String(value)}`;
      settings.push({ name, values: words(value).map((word) => asBytes(name, word)), where });
    }
  return settings;
}

/** Silent, unless the directives say something about the log. */
export function logOf(directives: Directives, config: Config): OpenLog {
  const asked = directives.loglevel !== undefined || directives.logfile !== undefined;
  return openLog(asked ? config.get('loglevel') : 'nothing', config.get('logfile'), config);
}

/** Returns an address at which clients on this machine reach the server. */
export function hostOf(config: Config): string {
  const binds = bindsOf(config);
  if (binds.some(({ host }) => host === HOST || host === '0.0.0.0')) return HOST;
  const { host = HOST } = binds.find(({ isOptional }) => !isOptional) ?? binds[0] ?? {};
  return host === '::' ? '::1' : host;
}

export function urlOf(config: Config, port: number): string {
  const password = Buffer.from(config.get('requirepass'), 'latin1').toString();
  return `redis://${password === '' ? '' : `:${encodeURIComponent(password)}@`}${addressOf({ host: hostOf(config), port })}`;
}
