/** What a kubelet does for one pod: it starts the container as the pod's spec says, and probes it. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { get } from 'node:http';
import { sleep } from '../harness/waiting.ts';
import { Container, type Outcome } from './container.ts';
import type { Image } from './image.ts';
import { scratchDirectory } from './isolation.ts';
import type { PodSpec, Probe, Secret, Variable } from './manifest.ts';
import type { Link } from './network.ts';

export const DOMAIN = 'cluster.local';
/** Much more often than the manifest asks: a pod that says too early that it is ready is caught. */
const PROBE_MS = 100;

export interface Placement {
  name: string;
  namespace: string;
  subdomain: string;
  machine: string;
  link: Link;
  secrets: readonly Secret[];
  /** The directory of each claimed volume. */
  claims: Record<string, string>;
  /** Beside those of the manifest. */
  directives: readonly string[];
}

const dataOf = (secret: string | undefined, at: Placement) => at.secrets.find(({ name }) => name === secret)?.data;

function resolve({ name, value: given, valueFrom = {} }: Variable, at: Placement): string {
  const { fieldRef, secretKeyRef } = valueFrom;
  const fields: Record<string, string> = {
    'metadata.name': at.name,
    'metadata.namespace': at.namespace,
    'spec.nodeName': at.machine,
  };
  const value = given ?? dataOf(secretKeyRef?.name, at)?.[secretKeyRef!.key] ?? fields[fieldRef?.fieldPath ?? ''];
  assert.ok(value !== undefined, `${name} has no value`);
  return value;
}

function directoryOf(volume: string, spec: PodSpec, at: Placement): string {
  if (volume in at.claims) return at.claims[volume];
  const declared = spec.volumes.find(({ name }) => name === volume);
  assert.ok(declared !== undefined, `there is no volume ${volume}`);
  const directory = scratchDirectory(volume);
  const { secret } = declared;
  if (secret === undefined) fs.chmodSync(directory, 0o777);
  else
    for (const [file, text] of Object.entries(dataOf(secret.secretName, at)!)) {
      fs.writeFileSync(`${directory}/${file}`, text, { mode: secret.defaultMode });
      fs.chownSync(`${directory}/${file}`, 0, spec.securityContext.fsGroup);
    }
  return directory;
}

export class Pod extends Container {
  isReady = false;
  /** Whether it has started, and later answered the liveness probe with a no. */
  hasFailedLiveness = false;
  private readonly pod: PodSpec;

  constructor(image: Image, pod: PodSpec, at: Placement) {
    const [container] = pod.containers;
    const env = Object.fromEntries(container.env.map((variable) => [variable.name, resolve(variable, at)]));
    const expand = (word: string) => word.replace(/\$\((\w+)\)/g, (whole, name) => env[name] ?? whole);
    super(image, at.link, {
      hostname: at.name,
      ownNames: [`${at.name}.${at.subdomain}.${at.namespace}.svc.${DOMAIN}`, at.name],
      resolver: [`search ${at.namespace}.svc.${DOMAIN} svc.${DOMAIN} ${DOMAIN}`, 'options ndots:5'],
      command: [...(container.command ?? image.entrypoint), ...container.args, ...at.directives].map(expand),
      env,
      user: `${pod.securityContext.runAsUser}:${pod.securityContext.runAsGroup}`,
      isReadOnly: container.securityContext.readOnlyRootFilesystem === true,
      mounts: Object.fromEntries(
        container.volumeMounts.map(({ name, mountPath }) => [mountPath, directoryOf(name, pod, at)]),
      ),
    });
    this.pod = pod;
    void this.keepProbing();
  }

  portNamed(name: string): number {
    const port = this.pod.containers[0].ports.find((port) => port.name === name);
    assert.ok(port !== undefined, `no port has the name ${name}`);
    return port.containerPort;
  }

  /** Runs the hook that comes before SIGTERM. The pod gets no new clients from now on. */
  preStop(): Promise<Outcome> {
    this.isStopping = true;
    return this.exec(...this.pod.containers[0].lifecycle.preStop.exec.command);
  }

  private ask({ httpGet, timeoutSeconds }: Probe): Promise<'yes' | 'no' | 'no answer'> {
    const target = { host: this.address, port: this.portNamed(httpGet.port), path: httpGet.path };
    return new Promise((resolve) => {
      get({ ...target, agent: false, signal: AbortSignal.timeout(timeoutSeconds * 1000) }, (response) =>
        resolve(response.resume().statusCode! < 400 ? 'yes' : 'no'),
      ).on('error', () => resolve('no answer'));
    });
  }

  private async keepProbing(): Promise<void> {
    const { startupProbe, livenessProbe, readinessProbe } = this.pod.containers[0];
    while (this.isRunning && (await this.ask(startupProbe)) !== 'yes') await sleep(PROBE_MS);
    while (this.isRunning) {
      this.isReady = (await this.ask(readinessProbe)) === 'yes';
      if ((await this.ask(livenessProbe)) === 'no' && !this.isStopping) this.hasFailedLiveness = true;
      await sleep(this.isReady ? 10 * PROBE_MS : PROBE_MS);
    }
    this.isReady = false;
  }
}
