/** Reads conf/kubernetes.yaml, or another rendering of the chart. The types have only the fields that the tests act on. */
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { parseAllDocuments } from 'yaml';
import { commandInHeader, read } from './project.ts';

export const MANIFEST = 'conf/kubernetes.yaml';

export type Labels = Record<string, string>;

export interface Probe {
  httpGet: { path: string; port: string };
  timeoutSeconds: number;
}

export interface Variable {
  name: string;
  value?: string;
  valueFrom?: { fieldRef?: { fieldPath: string }; secretKeyRef?: { name: string; key: string } };
}

export interface PodSpec {
  securityContext: { runAsUser: number; runAsGroup: number; fsGroup: number };
  volumes: { name: string; secret?: { secretName: string; defaultMode: number } }[];
  containers: {
    command?: string[];
    args: string[];
    env: Variable[];
    ports: { name: string; containerPort: number }[];
    lifecycle: { preStop: { exec: { command: string[] } } };
    startupProbe: Probe;
    livenessProbe: Probe;
    readinessProbe: Probe;
    securityContext: { readOnlyRootFilesystem?: boolean };
    volumeMounts: { name: string; mountPath: string }[];
  }[];
}

export interface StatefulSet {
  metadata: { name: string };
  spec: {
    replicas: number;
    serviceName: string;
    podManagementPolicy?: string;
    template: { metadata: { labels: Labels }; spec: PodSpec };
    volumeClaimTemplates: { metadata: { name: string } }[];
  };
}

export interface Service {
  metadata: { name: string; labels?: Labels };
  spec: {
    clusterIP?: string;
    publishNotReadyAddresses?: boolean;
    selector: Labels;
    ports: { name: string; targetPort: string }[];
  };
}

export function objectsOf<T>(kind: string, manifest = read(MANIFEST)): T[] {
  return parseAllDocuments(manifest)
    .map((document) => document.toJS())
    .filter((object) => object.kind === kind);
}

export interface Secret {
  name: string;
  data: Record<string, string>;
}

/** What the command in the manifest's header would store. */
export function newSecret(): Secret {
  const command = commandInHeader(MANIFEST, 'kubectl create secret');
  const [name, ...options] = execSync(`echo ${command}`, { encoding: 'utf8' }).trim().split(' ').slice(4);
  const data = Object.fromEntries(options.map((option) => option.split('=').slice(1)));
  for (const value of Object.values(data)) assert.notEqual(value, '');
  return { name, data };
}
