/**
 * The folder that `gramme init` writes: which files it has, and how they are read again. The folder has no state
 * beside the files that the operator uses. A node is a subfolder with a `gramme.conf`, and is named after its host.
 */
import * as fs from 'node:fs';
import { createRequire } from 'node:module';
import * as path from 'node:path';
import { pathToFileURL } from 'node:url';
import { isLoopback } from '../../base/address.ts';
import { tryOr } from '../../base/errors.ts';
import { Config, parseConfigText } from '../../config/config.ts';
import { fileBytes } from '../../config/file-text.ts';
import { UsageError } from '../client/usage-error.ts';
import { flawOf, type Identity, isForAnother, namesIn } from './certificates.ts';
import { type Host, readHost } from './hosts.ts';
import { appEnv, clientProgram, opsEnv, withNodes } from './logins.ts';
import { MODES, type NewFile } from './new-files.ts';
import { GROWN_FILE, type Secrets } from './node-config.ts';
import { PROXY_ENV, PROXY_UNIT, proxyEnv } from './proxy-files.ts';

const ENV_FILES = ['ops.env', 'app.env', PROXY_ENV];
const TOP_FILES = ['ca.crt', 'ca.key', ...ENV_FILES, 'client.mjs', PROXY_UNIT];

/** The configuration of an existing node. */
export interface Model {
  readonly host: Host;
  /** The file's text, with a character for each byte. */
  readonly text: string;
  readonly config: Config;
  /** True if the file is for a rehearsal on this machine. */
  readonly isLocal: boolean;
}

function inPackage(...names: string[]): string {
  return path.join(path.dirname(createRequire(import.meta.url).resolve('gramme/package.json')), ...names);
}

const packaged = (file: string) => fs.readFileSync(inPackage('conf', file), 'utf8');

export class ClusterFolder {
  /** The path as the operator has written it. */
  readonly given: string;
  private readonly root: string;

  constructor(given: string) {
    this.given = given;
    this.root = path.resolve(given);
    if (given === '' || /\p{Cc}/u.test(this.root))
      throw new UsageError('--out needs a path without control characters, such as line breaks');
  }

  pathOf(...names: string[]): string {
    return path.join(this.root, ...names);
  }

  /** Throws unless the folder is empty or missing. */
  expectEmpty(): void {
    if (fs.existsSync(this.pathOf('ca.crt')))
      throw new Error(`${this.given} has the files of a cluster already. Use --add or --renew, or another --out`);
    if (fs.existsSync(this.root) && fs.readdirSync(this.root).length > 0)
      throw new Error(`${this.given} is not empty. Name a new folder with --out`);
  }

  /** Throws unless the host can have a folder of its own. */
  expectRoomFor({ folder, name }: Host): void {
    if (TOP_FILES.includes(name)) throw new UsageError(`${name} can't be a host, because a file has that name`);
    if (fs.existsSync(this.pathOf(folder))) throw new Error(`${path.join(this.given, folder)} exists already`);
  }

  topFiles(authority: Identity, hosts: readonly Host[], secrets: Secrets): NewFile[] {
    const file = (name: string, content: string, mode: number) => ({ path: this.pathOf(name), content, mode });
    return [
      file('.gitignore', '*\n', MODES.plain),
      file(PROXY_ENV, proxyEnv(hosts, secrets.app), MODES.secret),
      file(PROXY_UNIT, packaged(PROXY_UNIT), MODES.plain),
      file('ca.crt', authority.certificate, MODES.plain),
      file('ca.key', authority.key, MODES.secret),
      file('ops.env', opsEnv(hosts, secrets.ops, this.pathOf('ca.crt')), MODES.secret),
      file('app.env', appEnv(hosts, secrets.app, this.pathOf('ca.crt')), MODES.secret),
      file('client.mjs', clientProgram(pathToFileURL(inPackage('dist', 'client.js')).href), MODES.plain),
    ];
  }

  nodeFiles(host: Host, config: string | Buffer, node: Identity, authority: Identity): NewFile[] {
    const file = (name: string, content: string | Buffer, mode: number) => ({
      path: this.pathOf(host.folder, name),
      content,
      mode,
    });
    return [
      file('gramme.conf', config, MODES.secret),
      file('node.crt', node.certificate, MODES.plain),
      file('node.key', node.key, MODES.secret),
      file('ca.crt', authority.certificate, MODES.plain),
      file('gramme.service', packaged('gramme.service'), MODES.plain),
      file('install.sh', packaged('install.sh'), MODES.script),
    ];
  }

  /** Returns the `grown.conf` of a single server that gets further nodes, or nothing if its folder has one already. */
  grownFiles({ folder }: Host, content: string): NewFile[] {
    const file = { path: this.pathOf(folder, GROWN_FILE), content, mode: MODES.plain };
    return fs.existsSync(file.path) ? [] : [file];
  }

  /** Returns the `.env` files with further nodes, except those that the operator keeps elsewhere. */
  extendedLogins(added: readonly string[]): NewFile[] {
    const present = ENV_FILES.map((name) => this.pathOf(name)).filter((file) => fs.existsSync(file));
    return present.map((link) => {
      const file = fs.realpathSync(link);
      const content = Buffer.from(withNodes(fs.readFileSync(file, 'latin1'), added), 'latin1');
      return { path: file, content, mode: fs.statSync(file).mode & 0o777, replaces: true };
    });
  }

  /** Throws if the authority is missing, or can't issue certificates. */
  readAuthority(): Identity {
    const [certificate, key] = ['ca.crt', 'ca.key'].map((name) => {
      if (fs.existsSync(this.pathOf(name))) return fs.readFileSync(this.pathOf(name), 'utf8');
      throw new Error(`${this.given} has no ${name}. --out must name the folder that gramme init has written`);
    });
    const flaw = flawOf({ certificate, key });
    if (flaw !== null) throw new Error(`ca.crt and ca.key in ${this.given} can't issue certificates: ${flaw}`);
    return { certificate, key };
  }

  /** Returns the hosts that have a folder, in the order of their names. Throws if there are none. */
  readHosts(): Host[] {
    const hosts = fs
      .readdirSync(this.root)
      .sort()
      .flatMap((name) => this.hostOf(name) ?? []);
    if (hosts.length === 0) throw new Error(`${this.given} has no folder of a node, with its gramme.conf`);
    return hosts;
  }

  /** Returns null if the entry is no node's folder, or is a copy of one under another name. */
  private hostOf(entry: string): Host | null {
    const host = tryOr(() => readHost(entry), null);
    if (host === null || !fs.existsSync(this.pathOf(entry, 'gramme.conf'))) return null;
    const certificate = this.pathOf(entry, 'node.crt');
    const hasOtherName = tryOr(() => isForAnother(fs.readFileSync(certificate, 'utf8'), host), false);
    // A node that has moved still has its former certificate, but its configuration has the folder's name.
    return hasOtherName && this.announcedIn(entry) !== host.name ? null : host;
  }

  /** Returns the host that the configuration in a folder announces, or null if that can't be read. */
  private announcedIn(entry: string): string | null {
    return tryOr(() => readHost(this.readConfig(entry).config.get('cluster-announce-ip')).name, null);
  }

  /** Returns a warning for each folder whose configuration is for another host than the folder's name says. */
  misnamedFolders(): string[] {
    return fs
      .readdirSync(this.root)
      .sort()
      .flatMap((entry) => {
        if (!fs.existsSync(this.pathOf(entry, 'gramme.conf'))) return [];
        const [host, announced] = [this.hostOf(entry), this.announcedIn(entry)];
        if (host !== null && (announced === null || announced === host.name)) return [];
        const what = host === null ? 'is left out' : `gets certificates for ${host.name}`;
        return `${path.join(this.given, entry)} ${what}, but its gramme.conf is for ${announced ?? 'no known host'}.
If that node has moved, give its folder and its cluster-announce-ip the new address (docs/MEMBERS.md#change-an-address).`;
      });
  }

  /** Returns a warning if the folders of nodes have another `install.sh` than this release, which is never replaced. */
  outdatedScripts(): string[] {
    const current = packaged('install.sh');
    const differs = ({ folder }: Host) =>
      tryOr(() => fs.readFileSync(this.pathOf(folder, 'install.sh'), 'utf8'), current) !== current;
    const folders = this.readHosts().filter(differs);
    if (folders.length === 0) return [];
    return [
      `The install.sh of ${folders.map(({ folder }) => folder).join(', ')} is not that of this release. Unless you have edited it,
replace it with ${inPackage('conf', 'install.sh')} before you run it.`,
    ];
  }

  private readConfig(entry: string): Pick<Model, 'text' | 'config'> {
    const file = this.pathOf(entry, 'gramme.conf');
    const text = fileBytes(fs.readFileSync(file));
    // An included file is on the node's machine.
    return { text, config: new Config(parseConfigText(text, () => [], file)) };
  }

  readModel(host: Host): Model {
    const { text, config } = this.readConfig(host.folder);
    return { host, text, config, isLocal: isLoopback(host.name) && config.get('bind') === host.name };
  }

  /**
   * Returns the names that a node's certificate has beside the node's own, which comes first and may be a former one. A
   * missing or damaged certificate has none.
   */
  readAliases(host: Host): Host[] {
    const read = () => namesIn(fs.readFileSync(this.pathOf(host.folder, 'node.crt'), 'utf8'));
    return tryOr(read, [])
      .slice(1)
      .map(readHost)
      .filter(({ name }) => name !== host.name);
  }

  /** Returns the private key of a node, or null if the operator has removed it from the folder. */
  readKey(host: Host): string | null {
    const file = this.pathOf(host.folder, 'node.key');
    return fs.existsSync(file) ? fs.readFileSync(file, 'utf8') : null;
  }
}
