/** A machine on which `install.sh` can run: it has its own network, users, `/etc` and `/var`, and a stand-in for systemd. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as net from 'node:net';
import { Child } from '../harness/child.ts';
import { showOnFailure } from '../harness/logs.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { DEADLINE_MS } from '../harness/waiting.ts';
import { scratchDirectory } from './isolation.ts';
import type { Link } from './network.ts';

const SERVICES = ['gramme', 'gramme-proxy'];
const OWN_FOLDERS = ['/etc', '/var/lib', '/var/log', '/var/backups'];

export class LinuxHost {
  /** The machine's own folders are below this one. */
  readonly root = scratchDirectory('host');
  private readonly scope: Scope;
  readonly name: string;
  private readonly link: Link;
  private readonly path: string;

  /**
   * @param name the host's name
   * @param path the PATH of root
   * @param hosts the text of its `/etc/hosts`
   */
  constructor(scope: Scope, name: string, link: Link, path: string, hosts: string) {
    this.scope = scope;
    this.name = name;
    this.link = link;
    this.path = path;
    for (const folder of [...OWN_FOLDERS, '/etc/systemd/system']) fs.mkdirSync(this.root + folder, { recursive: true });
    const files = { passwd: 'root:x:0:0::/:/bin/sh\n', group: 'root:x:0:\n', 'login.defs': '', hosts };
    for (const [file, text] of Object.entries(files)) fs.writeFileSync(`${this.root}/etc/${file}`, text);
    fs.writeFileSync(`${this.root}/etc/nsswitch.conf`, 'passwd: files\ngroup: files\nhosts: files\n');
    fs.writeFileSync(`${this.root}/var/log/gramme.log`, '');
    const hide = showOnFailure(this);
    atEnd(scope, async () => {
      for (const pid of SERVICES.map((service) => this.pidOf(service))) if (pid !== null) process.kill(pid, 'SIGKILL');
      hide();
    });
  }

  get log(): string {
    return this.read('/var/log/gramme.log');
  }

  /** The process of the node, or null. */
  get pid(): number | null {
    return this.pidOf('gramme');
  }

  private pidOf(service: string): number | null {
    const file = `/var/lib/${service}.pid`;
    return fs.existsSync(this.root + file) ? Number(this.read(file)) : null;
  }

  /** The words before a command that is to run in the machine's network, with the test's files. */
  get inNetwork(): string[] {
    return ['nsenter', `--net=${this.link.namespace}`];
  }

  /** The words before a command that is to run on the machine. */
  get inside(): string[] {
    const mounts = OWN_FOLDERS.map((folder) => `mount --bind ${this.root}${folder} ${folder}`);
    return [...this.inNetwork, 'unshare', '--mount', 'sh', '-ec', `${mounts.join('\n')}\nexec "$@"`, 'sh'];
  }

  read(file: string): string {
    return fs.readFileSync(this.root + file, 'utf8');
  }

  /** Runs a command as root. */
  run(...command: string[]): Promise<{ code: number | null; output: string }> {
    const options = { name: `${command.join(' ')} at ${this.name}`, env: { PATH: this.path }, cwd: '/' };
    return new Child(this.scope, [...this.inside, ...command], options).exited(2 * DEADLINE_MS);
  }
}

/** Forwards the ports of a public address to a machine, as a NAT does. The machine itself can't use that address. */
export function forwardPorts(scope: Scope, publicAddress: string, to: Link, ports: readonly number[]): void {
  execFileSync('ip', ['address', 'add', `${publicAddress}/24`, 'dev', 'switch']);
  for (const port of ports) {
    const relay = net.createServer({ noDelay: true }, (outer) => {
      if (outer.remoteAddress === to.address) return void outer.destroy();
      const inner = net.connect({ host: to.address, port, noDelay: true });
      outer.on('error', () => inner.destroy()).pipe(inner);
      inner.on('error', () => outer.destroy()).pipe(outer);
    });
    relay.listen(port, publicAddress);
    atEnd(scope, () => void relay.close());
  }
}
