// @isolation shared
/**
 * The files to deploy with are valid by the word of their own tools: Compose, and a real API server of Kubernetes on
 * loopback. Without these on the PATH the tests are skipped; conda-forge has them as docker-compose, kubernetes-server,
 * kubernetes-client, kubernetes-helm and etcd.
 */

import assert from 'node:assert/strict';
import { exec, spawnSync } from 'node:child_process';
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { promisify } from 'node:util';
import { CHART } from '../../scripts/release/chart.ts';
import { releaseTest, test } from '../../src/sim/effort.ts';
import { Child } from '../harness/child.ts';
import { freshDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import type { Scope } from '../harness/scope.ts';
import { DEADLINE_MS, eventually } from '../harness/waiting.ts';
import { COMPOSE_FILE, newVariables, servicesWith } from './compose.ts';
import { copiesOf, stages } from './image.ts';
import { MANIFEST, objectsOf, type StatefulSet } from './manifest.ts';
import { commandInHeader, read } from './project.ts';

const work = freshDirectory();

const noCompose = needs('docker-compose');
const noKubernetes = needs('kube-apiserver') || needs('etcd') || needs('kubectl') || needs('helm');

function write(name: string, content: string): string {
  fs.writeFileSync(path.join(work, name), content);
  return path.join(work, name);
}

test('the Dockerfile copies exactly what .dockerignore lets through', () => {
  const copied = stages()
    .flat()
    .filter(([name, rest]) => name === 'COPY' && !rest.startsWith('--from'))
    .flatMap(([, rest]) => copiesOf(rest).map(([from]) => from));
  const [all, ...exceptions] = read('.dockerignore').trim().split('\n');
  assert.equal(all, '*');
  assert.deepEqual(new Set(exceptions), new Set(copied.map((file) => `!${file}`)));
  for (const file of copied) assert.ok(fs.existsSync(path.join(ROOT, file)), file);
});

releaseTest("the Dockerfile's first stage builds from the files that it copies", async () => {
  const stage = path.join(work, 'stage');
  // npm sets variables about this project for its scripts
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(npm_|NODE_TEST)/.test(name)));
  for (const [name, rest] of stages()[0]) {
    if (name === 'COPY')
      for (const [from, to] of copiesOf(rest))
        fs.cpSync(path.join(ROOT, from), path.join(stage, to), { recursive: true });
    if (name === 'RUN') await promisify(exec)(rest, { cwd: stage, env });
  }
  const use = "import { start } from './dist/index.js'; await (await start()).stop(); console.log('it runs')";
  const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', use], {
    cwd: stage,
    env,
    encoding: 'utf8',
  });
  assert.equal(stdout, 'it runs\n', stderr);
  const has = (name: string) => fs.existsSync(path.join(stage, 'node_modules', name));
  assert.deepEqual(['usearch', 'sqlite3', 'net-ping'].map(has), [true, false, false]);
});

function composeConfig(variables: Record<string, string>) {
  const args = ['--file', COMPOSE_FILE, '--env-file', write('empty.env', ''), 'config', '--format', 'json'];
  const env = { PATH: process.env['PATH'], HOME: work, ...variables };
  return spawnSync('docker-compose', args, { cwd: ROOT, env, encoding: 'utf8' });
}

test('Compose reads its file as the other tests do', { skip: noCompose }, () => {
  const variables = newVariables();
  const { status, stdout, stderr } = composeConfig(variables);
  assert.deepEqual({ status, stderr }, { status: 0, stderr: '' });
  const { services } = JSON.parse(stdout);
  const ours = servicesWith(variables);
  assert.deepEqual(Object.keys(services), Object.keys(ours));
  for (const [name, service] of Object.entries(ours)) {
    for (const field of ['entrypoint', 'command', 'environment', 'networks'] as const)
      assert.deepEqual(services[name][field], service[field]);
    assert.deepEqual(services[name].healthcheck.test, service.healthcheck.test);
    assert.equal(services[name].build.context, ROOT);
  }
});

test('Compose refuses to start without either secret', { skip: noCompose }, () => {
  for (const name of ['GRAMME_PASSWORD', 'GRAMME_CLUSTER_SECRET']) {
    const { status, stderr } = composeConfig({ ...newVariables(), [name]: '' });
    assert.notEqual(status, 0);
    assert.match(stderr, new RegExp(`${name} is missing a value`));
  }
});

function daemon(scope: Scope, program: string, options: Record<string, string | number>): void {
  const args = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  new Child(scope, [program, ...args]);
}

/** Starts an API server. Resolves with a shell whose `kubectl` knows this server and no other. */
async function startApiServer(scope: Scope): Promise<(command: string) => Promise<string>> {
  const port = await freePort(3);
  const [server, store, peers] = [`https://127.0.0.1:${port}`, ...[1, 2].map((i) => `http://127.0.0.1:${port + i}`)];
  const token = randomUUID();
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const key = write('accounts.key', String(privateKey.export({ type: 'sec1', format: 'pem' })));
  daemon(scope, 'etcd', {
    'data-dir': path.join(work, 'etcd'),
    'listen-client-urls': store,
    'advertise-client-urls': store,
    'listen-peer-urls': peers,
    'initial-advertise-peer-urls': peers,
    'initial-cluster': `default=${peers}`,
  });
  daemon(scope, 'kube-apiserver', {
    'etcd-servers': store,
    'bind-address': '127.0.0.1',
    'advertise-address': '127.0.0.1',
    'endpoint-reconciler-type': 'none',
    'secure-port': port,
    'cert-dir': work,
    'token-auth-file': write('tokens.csv', `${token},admin,admin,system:masters\n`),
    'service-account-issuer': server,
    'service-account-key-file': key,
    'service-account-signing-key-file': key,
    'service-cluster-ip-range': '198.51.100.0/24',
  });
  const config = {
    clusters: [{ name: 'test', cluster: { server, 'certificate-authority': path.join(work, 'apiserver.crt') } }],
    users: [{ name: 'test', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test', namespace: 'live' } }],
    'current-context': 'test',
  };
  const env = { PATH: process.env['PATH'], HOME: work, KUBECONFIG: write('kubeconfig', JSON.stringify(config)) };
  const shell = async (command: string) => (await promisify(exec)(command, { cwd: ROOT, env })).stdout;
  await eventually(() => shell('kubectl get --raw /readyz'), 2 * DEADLINE_MS);
  return shell;
}

releaseTest('Kubernetes takes the manifest, under its strictest rules', { skip: noKubernetes }, async (t) => {
  const shell = await startApiServer(t);
  await shell('kubectl create namespace live');
  await shell('kubectl label namespace live pod-security.kubernetes.io/warn=restricted');
  const applied = await shell(`${commandInHeader(MANIFEST, 'kubectl apply')} --validate=strict --warnings-as-errors`);
  assert.deepEqual(applied.trim().split('\n'), [
    'poddisruptionbudget.policy/gramme created',
    'service/gramme created',
    'service/gramme-nodes created',
    'statefulset.apps/gramme created',
  ]);

  // the pods need a secret that only the operator can make
  const [set] = objectsOf<StatefulSet>('StatefulSet');
  const wanted = set.spec.template.spec.containers[0].env.flatMap(({ valueFrom }) => valueFrom?.secretKeyRef ?? []);
  const secret = JSON.parse(await shell(`${commandInHeader(MANIFEST, 'kubectl create secret')} --output json`));
  assert.deepEqual(
    [...new Set(wanted.map(({ name, key }) => `${name}/${key}`))].sort(),
    Object.keys(secret.data).map((key) => `${secret.metadata.name}/${key}`),
  );
  const [budget] = objectsOf<{ spec: { selector: unknown } }>('PodDisruptionBudget');
  assert.deepEqual(budget.spec.selector, { matchLabels: set.spec.template.metadata.labels });

  // Helm installs and upgrades a release with every option that needs no operator
  const values = {
    image: { pullSecrets: ['registry'] },
    groups: { all: ['*'] },
    extraArgs: ['--databases', '32'],
    secret: { password: 'a "password"', clusterSecret: 'secret' },
    tls: { secretName: 'tls' },
    storage: { className: 'fast' },
    nodeSelector: { disk: 'ssd' },
    tolerations: [{ key: 'database', operator: 'Exists' }],
  };
  const install = `helm upgrade --install other ${CHART} --values ${write('values.json', JSON.stringify(values))}`;
  assert.match(await shell(install), /other-2\.other-nodes\.live\.svc:6379/);
  assert.match(await shell(`${install} --set replicas=5,updateStrategy=OnDelete`), /REVISION: 2/);
});
