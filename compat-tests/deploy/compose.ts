/** What Docker Compose does with conf/compose.yaml: containers, their volumes, their names and their health. */
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { parse } from 'yaml';
import { Container, newVolume } from './container.ts';
import type { Image } from './image.ts';
import type { Endpoint } from './load.ts';
import type { Network } from './network.ts';
import { commandInHeader, read } from './project.ts';

export const COMPOSE_FILE = 'conf/compose.yaml';

/** Only the fields that the tests act on. */
export interface ComposeService {
  entrypoint: string[];
  command: string[];
  environment: Record<string, string>;
  networks: { default: { aliases: string[] } };
  healthcheck: { test: string[] };
  read_only?: boolean;
  tmpfs: string[];
  ports: string[];
  volumes: string[];
}

/** What the command in the file's header would write into conf/.env. */
export function newVariables(): Record<string, string> {
  const [command] = commandInHeader(COMPOSE_FILE, 'printf').split(' > ');
  const lines = execSync(command, { encoding: 'utf8' }).trim().split('\n');
  return Object.fromEntries(lines.map((line) => line.split('=')));
}

export function servicesWith(variables: Record<string, string>): Record<string, ComposeService> {
  const fill = (_: string, name: string) => variables[name] || assert.fail(`${name} has no value`);
  const revive = (_: unknown, value: unknown) =>
    typeof value === 'string' ? value.replace(/\$\{(\w+)(?::\?[^}]*)?\}/g, fill) : value;
  return parse(read(COMPOSE_FILE), revive, { merge: true }).services;
}

export class ComposeProject {
  private readonly variables = newVariables();
  private readonly services = servicesWith(this.variables);
  private readonly running = new Map<string, Container>();
  private readonly healthy = new Set<string>();
  private readonly volumes = new Map<string, string>();
  private readonly image: Image;
  private readonly network: Network;

  constructor(image: Image, network: Network) {
    this.image = image;
    this.network = network;
    network.zones.push((name) =>
      [...this.running]
        .filter(([service]) => name === service || this.services[service].networks.default.aliases.includes(name))
        .map(([, container]) => container.address),
    );
  }

  get containers(): Container[] {
    return [...this.running.values()];
  }

  /** Where the published port of a service leads to. */
  endpointOf(service: string): Endpoint {
    const port = Number(this.services[service].ports[0].split(':').at(-1));
    return { host: this.running.get(service)!.address, port, password: this.variables['GRAMME_PASSWORD'] };
  }

  /** Those of the services that were found healthy. */
  endpoints(): Endpoint[] {
    return [...this.healthy].map((service) => this.endpointOf(service));
  }

  /** `up --wait` */
  async up(services = Object.keys(this.services)): Promise<void> {
    for (const service of services) if (!this.running.has(service)) this.create(service);
    await Promise.all(services.map((service) => this.becomesHealthy(service)));
  }

  /** `down`, which keeps the volumes. */
  async down(services = [...this.running.keys()]): Promise<void> {
    const stop = async (service: string) => {
      const container = this.running.get(service)!;
      this.healthy.delete(service);
      assert.equal(await container.remove('SIGTERM'), 0, container.log);
      this.running.delete(service);
    };
    await Promise.all(services.map(stop));
  }

  removeVolume(name: string): void {
    assert.ok(this.volumes.delete(name), `there is no volume ${name}`);
  }

  async killAll(): Promise<void> {
    await Promise.all(this.containers.map((container) => container.remove('SIGKILL')));
  }

  private async becomesHealthy(service: string): Promise<void> {
    if (this.healthy.has(service)) return;
    const container = this.running.get(service)!;
    const [form, ...command] = this.services[service].healthcheck.test;
    assert.equal(form, 'CMD');
    await container.becomesHealthy(command);
    this.healthy.add(service);
  }

  private create(name: string): void {
    const service = this.services[name];
    const mounts = Object.fromEntries(service.tmpfs.map((at) => [at, newVolume(0, 0, 0o1777)]));
    for (const [volume, at] of service.volumes.map((entry) => entry.split(':'))) {
      mounts[at] = this.volumes.get(volume) ?? newVolume(...this.image.volume);
      this.volumes.set(volume, mounts[at]);
    }
    const link = this.network.attach();
    // Docker names a container's host by chance
    const hostname = `${name}-${link.address.split('.').at(-1)}`;
    const container = new Container(this.image, link, {
      hostname,
      ownNames: [hostname],
      resolver: ['options ndots:0'],
      command: [...service.entrypoint, ...service.command],
      env: service.environment,
      user: this.image.user,
      isReadOnly: service.read_only === true,
      mounts,
    });
    this.running.set(name, container);
  }
}
