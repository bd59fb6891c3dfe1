/** The machine of an operator who installs nodes on other machines. It needs the namespaces of `isolation.ts`. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { Child } from '../harness/child.ts';
import type { Scope } from '../harness/scope.ts';
import { DEADLINE_MS, eventually } from '../harness/waiting.ts';
import { installPackage } from './installed-package.ts';
import { scratchDirectory } from './isolation.ts';
import { forwardPorts, LinuxHost } from './linux-host.ts';
import { Network } from './network.ts';

const NAT_ADDRESS = '198.51.100.200';
export const SETTLE_MS = 3 * DEADLINE_MS;
let made: { prefix: string; network: Network } | undefined;

/** The operator's machine, with a project that has the package. */
export class Operator {
  readonly cwd = scratchDirectory('operator');
  /** Where the package is installed. */
  readonly prefix: string;
  readonly path: string;
  readonly network: Network;
  private readonly scope: Scope;

  constructor(scope: Scope) {
    this.scope = scope;
    made ??= { prefix: installPackage(), network: new Network() };
    this.prefix = made.prefix;
    this.network = made.network;
    this.path = `${made.prefix}/bin:/usr/sbin:/usr/bin:/sbin:/bin`;
    fs.symlinkSync(`${made.prefix}/node_modules`, `${this.cwd}/node_modules`);
  }

  launch(script: string): Child {
    return new Child(this.scope, ['sh', '-ec', script], { name: script, cwd: this.cwd, env: { PATH: this.path } });
  }

  async run(script: string): Promise<string> {
    const { code, output } = await this.launch(script).exited(SETTLE_MS);
    assert.equal(code, 0, output);
    return output;
  }

  file(name: string): string {
    return `${this.cwd}/gramme-cluster/${name}`;
  }

  /** Returns the options with which the application logs in. */
  get login() {
    const password = /PASSWORD=(\w+)/.exec(fs.readFileSync(this.file('app.env'), 'utf8'))![1];
    return { username: 'app', password, tls: { ca: fs.readFileSync(this.file('ca.crt')) } };
  }

  /** Waits until the status says that all is well with these members, and warns of nothing. */
  allIsWell(addresses: readonly string[]): Promise<void> {
    return eventually(async () => {
      const status = JSON.parse(await this.run('. gramme-cluster/ops.env; sleep 1; gramme status --check --json'));
      const members = status.nodes.filter((node: { member: boolean }) => node.member);
      assert.deepEqual(members.map((node: { address: string }) => node.address).sort(), addresses.toSorted());
      assert.deepEqual(status.warnings, []);
    }, SETTLE_MS);
  }

  /** Copies a node's folder to a machine, and runs its script there. */
  install(host: LinuxHost, folder = this.file(host.name)) {
    const copy = scratchDirectory('copy');
    fs.cpSync(folder, copy, { recursive: true });
    return host.run('sh', `${copy}/install.sh`);
  }

  async installAll(hosts: readonly LinuxHost[]): Promise<void> {
    for (const host of hosts) {
      const { code, output } = await this.install(host);
      assert.equal(code, 0, output);
    }
  }

  /** Makes machines with these names. The first resolves its own name to loopback, and the second is behind a NAT. */
  machines(names: readonly string[]): LinuxHost[] {
    const links = names.map(() => this.network.attach());
    if (names.length > 1) forwardPorts(this.scope, NAT_ADDRESS, links[1], [6379, 16_379, 26_379]);
    const hostsOf = (own: number) =>
      names.map(
        (name, i) => `${i === 1 ? NAT_ADDRESS : i === 0 && own === 0 ? '127.0.1.1' : links[i].address} ${name}\n`,
      );
    fs.writeFileSync(`${this.cwd}/hosts`, hostsOf(-1).join(''));
    execFileSync('mount', ['--bind', `${this.cwd}/hosts`, '/etc/hosts']);
    return names.map((name, i) => new LinuxHost(this.scope, name, links[i], this.path, hostsOf(i).join('')));
  }
}
