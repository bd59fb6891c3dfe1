/** What Kubernetes does with a manifest in one namespace: it keeps pods, their volumes and their names. */
import assert from 'node:assert/strict';
import { newVolume, whileRunning } from './container.ts';
import type { Image } from './image.ts';
import type { Endpoint } from './load.ts';
import { objectsOf, type Secret, type Service, type StatefulSet } from './manifest.ts';
import type { Network } from './network.ts';
import { DOMAIN, Pod } from './pod.ts';

/** With more pods than this, some share a machine. */
const MACHINES = 3;

export interface Installation {
  /** The text of the manifest. */
  manifest: string;
  /** The first has the password. */
  secrets: readonly Secret[];
  /** The pods get these beside those of the manifest. */
  directives: readonly string[];
  /** The options of a client, if the pods speak TLS. */
  tls?: Endpoint['tls'];
}

export class Namespace {
  /** By ordinal. */
  private readonly running = new Map<number, Pod>();
  private readonly claims = new Map<number, Record<string, string>>();
  private readonly set: StatefulSet;
  private readonly services: Service[];
  private readonly name: string;
  private readonly image: Image;
  private readonly network: Network;
  private readonly installation: Installation;

  constructor(name: string, image: Image, network: Network, installation: Installation) {
    this.name = name;
    this.image = image;
    this.network = network;
    this.installation = installation;
    [this.set] = objectsOf<StatefulSet>('StatefulSet', installation.manifest);
    const { spec } = this.set;
    const selects = ({ spec: { selector } }: Service) =>
      Object.entries(selector).every(([label, value]) => spec.template.metadata.labels[label] === value);
    this.services = objectsOf<Service>('Service', installation.manifest).filter(selects);
    assert.equal(spec.podManagementPolicy, 'Parallel', 'pods are started here without waiting for each other');
    network.zones.push((name) => this.lookUp(name));
  }

  get pods(): Pod[] {
    return [...this.running.values()];
  }

  pod(ordinal: number): Pod {
    return this.running.get(ordinal)!;
  }

  /** Where the service for clients leads to now. */
  endpoints(): Endpoint[] {
    const service = this.services.find(({ spec }) => spec.clusterIP !== 'None')!;
    return this.behind(service).map((pod) => ({
      host: pod.address,
      port: pod.portNamed(service.spec.ports[0].targetPort),
      password: this.installation.secrets[0].data['password'],
      tls: this.installation.tls,
    }));
  }

  /** Without a number: as many pods as the manifest says. Volumes stay when their pods go. */
  async scale(replicas = this.set.spec.replicas): Promise<void> {
    await this.remove([...this.running.keys()].filter((ordinal) => ordinal >= replicas));
    for (let ordinal = 0; ordinal < replicas; ordinal++) if (!this.running.has(ordinal)) this.create(ordinal);
    await this.ready();
  }

  /** Deletes these pods at once, and waits until those that take their places are ready. */
  async replace(ordinals: number[], volumes: 'kept' | 'empty'): Promise<void> {
    await this.remove(ordinals);
    for (const ordinal of ordinals) {
      if (volumes === 'empty') this.claims.delete(ordinal);
      this.create(ordinal);
    }
    await this.ready();
  }

  /** As `replace`, but each pod first runs its hook, which must succeed. */
  async update(ordinals: number[]): Promise<void> {
    const stop = async (ordinal: number) => {
      const { code, said } = await this.pod(ordinal).preStop();
      assert.equal(code, 0, said);
      await this.remove([ordinal]);
    };
    await Promise.all(ordinals.map(stop));
    for (const ordinal of ordinals) this.create(ordinal);
    await this.ready();
  }

  /** A pod's machine fails. Resolves with a function that brings the pod back. */
  async lose(ordinal: number): Promise<() => void> {
    await this.pod(ordinal).remove('SIGKILL');
    this.running.delete(ordinal);
    return () => this.create(ordinal);
  }

  async killAll(): Promise<void> {
    await Promise.all(this.pods.map((pod) => pod.remove('SIGKILL')));
    this.running.clear();
  }

  private ready(): Promise<void> {
    return whileRunning(this.pods, () => {
      for (const pod of this.pods) assert.ok(pod.isReady, `${pod.spec.hostname} is not ready`);
    });
  }

  private async remove(ordinals: number[]): Promise<void> {
    const stop = async (ordinal: number) => {
      const pod = this.pod(ordinal);
      assert.ok(!pod.hasFailedLiveness, `${pod.spec.hostname} has said that it is not alive`);
      assert.equal(await pod.remove('SIGTERM'), 0, pod.log);
      this.running.delete(ordinal);
    };
    await Promise.all(ordinals.map(stop));
  }

  private create(ordinal: number): void {
    const { metadata, spec } = this.set;
    const { fsGroup } = spec.template.spec.securityContext;
    const claims =
      this.claims.get(ordinal) ??
      Object.fromEntries(
        spec.volumeClaimTemplates.map(({ metadata }) => [metadata.name, newVolume(0, fsGroup, 0o2775)]),
      );
    this.claims.set(ordinal, claims);
    const pod = new Pod(this.image, spec.template.spec, {
      name: `${metadata.name}-${ordinal}`,
      namespace: this.name,
      subdomain: spec.serviceName,
      machine: `machine-${ordinal % MACHINES}`,
      link: this.network.attach(),
      secrets: this.installation.secrets,
      claims,
      directives: this.installation.directives,
    });
    this.running.set(ordinal, pod);
  }

  private behind(service: Service): Pod[] {
    return this.pods.filter((pod) => service.spec.publishNotReadyAddresses || (pod.isReady && !pod.isStopping));
  }

  /** A headless service has the addresses of its pods. The set's own service also gives each pod a name. */
  private lookUp(name: string): string[] {
    return this.services
      .filter((service) => service.spec.clusterIP === 'None')
      .flatMap((service) => {
        const own = `${service.metadata.name}.${this.name}.svc.${DOMAIN}`;
        const isNamed = (pod: Pod) =>
          service.metadata.name === this.set.spec.serviceName && name === `${pod.spec.hostname}.${own}`;
        return this.behind(service).filter((pod) => name === own || isNamed(pod));
      })
      .map((pod) => pod.address);
  }
}
