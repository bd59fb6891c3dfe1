// @isolation shared
/** What Helm makes of the chart. `valid.test.ts` installs it at an API server, and `kubernetes.test.ts` runs its pods. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { CHART, plainManifest, renderChart } from '../../scripts/release/chart.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { type Labels, MANIFEST, objectsOf, type Service, type StatefulSet } from './manifest.ts';
import { read } from './project.ts';

const skip = needs('helm');

const argumentsWith = (values: object) =>
  objectsOf<StatefulSet>('StatefulSet', renderChart('x', values))[0].spec.template.spec.containers[0].args.join(' ');

test('conf/kubernetes.yaml is up to date (npm run manifest rewrites it)', { skip }, () => {
  assert.equal(read(MANIFEST), plainManifest());
});

test('the manifest keeps the fields that Kubernetes refuses to change, so that kubectl apply upgrades a cluster', () => {
  const [{ metadata, spec }] = objectsOf<StatefulSet & { spec: { selector: object } }>('StatefulSet');
  assert.deepEqual(
    [metadata.name, spec.serviceName, spec.podManagementPolicy, spec.selector],
    ['gramme', 'gramme-nodes', 'Parallel', { matchLabels: { 'app.kubernetes.io/name': 'gramme' } }],
  );
  const claim = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '10Gi' } } };
  assert.deepEqual(spec.volumeClaimTemplates, [{ metadata: { name: 'data' }, spec: claim }]);
});

longTest('Helm finds no flaw in the chart, and refuses wrong values by their names', { skip }, () => {
  execFileSync('helm', ['lint', '--strict', CHART], { cwd: ROOT });
  assert.throws(() => renderChart('x', { replica: 5 }), /replica/);
  assert.throws(() => renderChart('x', { profile: 'fast' }), /profile/);
  assert.throws(() => renderChart('x', { groups: { locks: [] } }), /locks/);
  assert.throws(() => renderChart('x', { extraArgs: ['--tls-cluster', true] }), /extraArgs/);
  assert.throws(() => renderChart('x', { secret: { password: 'p' } }), /needs secret.clusterSecret/);
});

longTest('the values become directives', { skip }, () => {
  assert.match(argumentsWith({}), /--appendfsync always --write-min-nodes 2 --read-min-nodes 2/);
  assert.doesNotMatch(argumentsWith({ profile: 'cache' }), /appendfsync|min-nodes|tls/);
  for (const replicas of [1, 2, 3, 5])
    assert.match(argumentsWith({ replicas }), new RegExp(`--cluster-founders ${Math.min(replicas, 3)} `));
  assert.match(argumentsWith({ groups: { all: ['*'] } }), /--linearizable-keys all \*/);
  assert.match(argumentsWith({ extraArgs: ['--databases', '32'] }), /--databases 32$/);
});

longTest('the chart makes the secret that its pods read, if it gets both values', { skip }, () => {
  const manifest = renderChart('x', { secret: { name: 'logins', password: 'a: "b"\n', clusterSecret: 'c' } });
  const [{ metadata, data }] = objectsOf<{ metadata: { name: string }; data: Labels }>('Secret', manifest);
  const { env } = objectsOf<StatefulSet>('StatefulSet', manifest)[0].spec.template.spec.containers[0];
  const wanted = env.flatMap(({ valueFrom }) => valueFrom?.secretKeyRef ?? []);
  assert.deepEqual(
    wanted.map(({ name, key }) => name === metadata.name && atob(data[key])),
    ['c', 'a: "b"\n', 'a: "b"\n'],
  );
  assert.deepEqual(objectsOf('Secret', renderChart('x')), []);
});

longTest('the ServiceMonitor finds the metrics of each pod once, in the job that the alerts name', { skip }, () => {
  const manifest = renderChart('x', { serviceMonitor: { enabled: true }, disruptionBudget: { enabled: false } });
  const [{ spec }] = objectsOf<{ spec: { selector: object; endpoints: object[] } }>('ServiceMonitor', manifest);
  const labelled = objectsOf<Service>('Service', manifest).filter(({ metadata }) => metadata.labels !== undefined);
  assert.deepEqual(
    labelled.map(({ metadata }) => [metadata.name, { matchLabels: metadata.labels }]),
    [['x-nodes', spec.selector]],
  );
  assert.ok(labelled[0].spec.ports.some(({ name }) => name === 'metrics'));
  assert.deepEqual(spec.endpoints, [{ port: 'metrics', relabelings: [{ targetLabel: 'job', replacement: 'gramme' }] }]);
  assert.deepEqual(objectsOf('PodDisruptionBudget', manifest), []);
});
