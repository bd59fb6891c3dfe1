/**
 * `gramme init`: writes the files of a new cluster, of a further node, or new certificates. Each of the three checks
 * its arguments and makes all texts before it writes the first file, so that an error leaves nothing behind.
 */

import { randomBytes } from 'node:crypto';
import { formatAddress } from '../../base/address.ts';
import { Config } from '../../config/config.ts';
import { Colocation } from '../../ring/colocation.ts';
import { NO_GROUPS } from '../../ring/key-groups.ts';
import { printLine, printProgress } from '../client/node-options.ts';
import { UsageError } from '../client/usage-error.ts';
import { expiryOf, type Identity, issue, newAuthority, newKey } from './certificates.ts';
import { ClusterFolder } from './cluster-folder.ts';
import { checkHosts, type Host, readHost } from './hosts.ts';
import { MODES, type NewFile, writeAll } from './new-files.ts';
import { afterAdding, afterFounding, afterRenewing, type Report } from './next-steps.ts';
import { type Choices, configFor, configLike, grownText, lackingMinimums, PORTS } from './node-config.ts';

export interface InitOptions {
  out: string;
  profile?: 'durable' | 'cache';
  group?: string[];
  colocate?: string[];
  cache?: string;
  alias?: string[];
  local?: boolean;
  add?: boolean;
  renew?: boolean;
}

/** A smaller `--cache` has most likely lost its unit. */
const MIN_CACHE_BYTES = 1_000_000;
const SECRET_BYTES = 24;

export async function init(given: readonly string[], options: InitOptions): Promise<void> {
  const folder = new ClusterFolder(options.out);
  const hosts = given.map(readHost);
  if (hosts.length === 0 && !options.renew) throw new UsageError('name at least one host, as in: gramme init HOST...');
  const act = options.renew ? renew : options.add ? add : found;
  const { paragraphs, warnings } = await act(folder, hosts, options);
  printLine(paragraphs.join('\n\n'));
  for (const warning of [...warnings, ...folder.misnamedFolders(), ...folder.outdatedScripts()])
    printProgress(`\nwarning: ${warning}`);
}

function readCacheSize({ cache, profile }: InitOptions): string | null {
  if (cache === undefined) return null;
  if (profile === 'durable') throw new UsageError('--cache evicts keys, so it contradicts --profile durable');
  const config = new Config();
  if (config.set([['maxmemory', cache]]) !== null || config.num('maxmemory') < MIN_CACHE_BYTES)
    throw new UsageError('--cache needs a size of at least 1mb, as a whole number with a unit, such as 512mb or 2gb');
  return cache.toLowerCase();
}

function readGroups(texts: readonly string[]): Choices['groups'] {
  let groups = NO_GROUPS;
  for (const text of texts) {
    const refuse = (why: string) => new UsageError(`--group ${JSON.stringify(text)}: ${why}`);
    const [, name, prefixes] = /^([^=]+)=(.+)$/s.exec(text) ?? [];
    if (name === undefined) throw refuse('write a name and its prefixes, as in locks=lock:,mutex:');
    // Node.js replaces the bytes of an argument that are not UTF-8 with U+FFFD.
    if (/[\p{Cc}\ufffd]/u.test(text)) throw refuse('it must be UTF-8 without control characters, such as line breaks');
    try {
      groups = groups.with(name, prefixes.split(','));
    } catch (error) {
      throw refuse((error as Error).message.replace('linearizable-keys: ', ''));
    }
  }
  return groups;
}

function readColocation(prefixes: readonly string[]): Colocation {
  try {
    if (prefixes.join().includes('\ufffd')) throw new Error('a prefix must be UTF-8');
    return new Colocation(prefixes);
  } catch (error) {
    throw new UsageError(`--colocate: ${(error as Error).message.replace('colocated-keys: ', '')}`);
  }
}

/** Returns the files of new nodes, and the time at which their certificates expire. */
async function newNodes(
  folder: ClusterFolder,
  authority: Identity,
  hosts: readonly Host[],
  aliases: readonly Host[],
  configOf: (host: Host) => string | Buffer,
): Promise<{ files: NewFile[]; expiry: Date }> {
  const files: NewFile[] = [];
  let expiry = new Date();
  for (const host of hosts) {
    folder.expectRoomFor(host);
    const node = await issue(authority, host, aliases, newKey());
    for (const file of folder.nodeFiles(host, configOf(host), node, authority)) files.push(file);
    expiry = expiryOf(node.certificate);
  }
  return { files, expiry };
}

async function found(folder: ClusterFolder, hosts: readonly Host[], options: InitOptions): Promise<Report> {
  const isLocal = options.local === true;
  checkHosts(hosts, isLocal);
  const cacheSize = readCacheSize(options);
  const isDurable = cacheSize === null && options.profile !== 'cache';
  const groups = readGroups(options.group ?? []).withColocation(readColocation(options.colocate ?? []));
  const choices = { hosts, isDurable, cacheSize, groups };
  folder.expectEmpty();
  const newSecret = () => randomBytes(SECRET_BYTES).toString('hex');
  const secrets = { cluster: newSecret(), ops: newSecret(), app: newSecret() };
  const authority = await newAuthority();
  const { files, expiry } = await newNodes(folder, authority, hosts, options.alias?.map(readHost) ?? [], (host) =>
    configFor(host, isLocal ? folder.pathOf(host.folder) : null, choices, secrets),
  );
  writeAll([...folder.topFiles(authority, hosts, secrets), ...files]);
  return afterFounding(
    { out: folder.given, hosts, isLocal, expiry, authorityExpiry: expiryOf(authority.certificate) },
    choices,
  );
}

async function add(folder: ClusterFolder, hosts: readonly Host[], options: InitOptions): Promise<Report> {
  const authority = folder.readAuthority();
  const earlier = folder.readHosts();
  const model = folder.readModel(earlier[0]);
  const { isLocal } = model;
  if (options.local && !isLocal) throw new UsageError(`the cluster in ${folder.given} was not made with --local`);
  checkHosts([...earlier, ...hosts], isLocal);
  const busPort = model.config.num('cluster-port') || PORTS.bus;
  const seeds = [...earlier, ...hosts].map(({ name }) => formatAddress(name, busPort));
  const wasSingle = earlier.length === 1 && model.config.list('cluster-seeds').length === 1;
  const lacking = lackingMinimums(model.config);
  const growth = grownText(seeds, lacking);
  const grownFiles = wasSingle ? folder.grownFiles(model.host, growth) : [];
  const grown = grownFiles.length > 0 ? model.host : null;
  const aliases = options.alias?.map(readHost) ?? folder.readAliases(model.host);
  const { files, expiry } = await newNodes(folder, authority, hosts, aliases, (host) =>
    Buffer.from(configLike(model.text, host, isLocal ? folder.pathOf(host.folder) : null, growth), 'latin1'),
  );
  const addressOf = ({ name }: Host) => formatAddress(name, model.config.num('tls-port') || PORTS.client);
  writeAll([...grownFiles, ...files, ...folder.extendedLogins(hosts.map(addressOf))]);
  const written = { out: folder.given, hosts, isLocal, expiry, authorityExpiry: expiryOf(authority.certificate) };
  return afterAdding(written, model, earlier.length + hosts.length, grown, lacking);
}

/** A node keeps its key, so that a single file changes, and the folder never has a key and a certificate that differ. */
async function renew(folder: ClusterFolder, named: readonly Host[], options: InitOptions): Promise<Report> {
  const authority = folder.readAuthority();
  const all = folder.readHosts();
  const isAmong = (list: readonly Host[], { name }: Host) => list.some((host) => host.name === name);
  const unknown = named.find((host) => !isAmong(all, host));
  if (unknown !== undefined)
    throw new UsageError([`${folder.given} has no folder for ${unknown.name}`, ...folder.misnamedFolders()].join('\n'));
  const hosts = all.filter((host) => named.length === 0 || isAmong(named, host));
  const files: NewFile[] = [];
  let expiry = new Date();
  for (const host of hosts) {
    const key = folder.readKey(host);
    const pathOf = (name: string) => folder.pathOf(host.folder, name);
    const aliases = options.alias?.map(readHost) ?? folder.readAliases(host);
    const node = await issue(authority, host, aliases, key ?? newKey()).catch((error: Error) => {
      throw new Error(`${pathOf('node.key')} is no usable key (${error.message}). Remove it to get a new one`);
    });
    if (key === null) files.push({ path: pathOf('node.key'), content: node.key, mode: MODES.secret });
    files.push({ path: pathOf('node.crt'), content: node.certificate, mode: MODES.plain, replaces: true });
    expiry = expiryOf(node.certificate);
  }
  const { isLocal } = folder.readModel(hosts[0]);
  writeAll(files);
  return afterRenewing({ out: folder.given, hosts, isLocal, expiry, authorityExpiry: expiryOf(authority.certificate) });
}
