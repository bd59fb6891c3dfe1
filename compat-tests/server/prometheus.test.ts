// @isolation shared
/**
 * The rules and the dashboard in `conf/` ask for metrics that exist, and `promtool` accepts them where it is on the
 * PATH.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { parse } from 'yaml';
import { longTest, test } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { type Scope, shared } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { startProxy } from '../proxy/proxy.ts';

const CONF = path.join(ROOT, 'conf');
const RULES = path.join(CONF, 'prometheus-rules.yaml');
const skip = needs('promtool');

type Query = { expr: string };
const rules: Query[] = parse(fs.readFileSync(RULES, 'utf8')).groups.flatMap((group: { rules: Query[] }) => group.rules);
const panels: Query[] = JSON.parse(fs.readFileSync(path.join(CONF, 'grafana-dashboard.json'), 'utf8')).panels.flatMap(
  (panel: { targets?: Query[] }) => panel.targets ?? [],
);

/** `/metrics` of a node with a disk, a bus, a group and another site, followed by that of a proxy. */
const metricsPage = shared(async (scope) => {
  const [metrics, ...ports] = [await freePort(), await freePort(), await freePort()];
  for (const i of [0, 1])
    await startNode(scope, {
      directives: {
        ...(i === 0 ? { engine: 'sqlite', dir: temporaryDirectory(scope), 'metrics-port': metrics } : {}),
        ...{ 'cluster-port': await freePort(), 'cluster-partitions': 32, 'cluster-secret': 'secret' },
        ...{ 'site-name': 'ab'[i], 'site-port': ports[i], 'site-seeds': `127.0.0.1:${ports[1 - i]}` },
        ...{ 'linearizable-keys': 'locks lock:', 'site-owner': 'lock:* a' },
      },
    });
  const ofProxy = await (await fetch(`${(await startProxy(scope, [await startNode(scope)])).pages}/metrics`)).text();
  return eventually(async () => {
    const page = await (await fetch(`http://127.0.0.1:${metrics}/metrics`)).text();
    assert.ok(page.includes('gramme_site_state{'), 'the node knows no other site');
    return page + ofProxy;
  });
});

function promtool(args: string[], input = ''): { status: number | null; said: string } {
  const { status, stdout, stderr } = spawnSync('promtool', args, { input, encoding: 'utf8' });
  return { status, said: stdout + stderr };
}

/** JSON is YAML too. */
function accepts(scope: Scope, command: string, content: object): void {
  const file = path.join(temporaryDirectory(scope), `${command}.yaml`);
  fs.writeFileSync(file, JSON.stringify(content));
  const { status, said } = promtool([command, 'rules', file]);
  assert.equal(status, 0, said);
}

test('rules and dashboard name only metrics and labels that a node or a proxy has', async () => {
  const samples = (await metricsPage()).split('\n');
  const asked = [...rules, ...panels].flatMap(({ expr }) => [
    ...expr.matchAll(/\b((?:gramme|process|nodejs)_\w+)(?:\{(.*?)\})?/g),
  ]);
  assert.ok(asked.length >= rules.length);
  const missing = asked.filter(([, name, labels = '']) => {
    // Prometheus adds these two
    const own = labels.split(',').filter((label) => label !== '' && !/^(job|instance)=/.test(label));
    const has = (line: string) => own.every((label) => line.includes(label.replace('!=', '=')));
    return !samples.some((line) => line.split(/[{ ]/)[0] === name && has(line));
  });
  assert.deepEqual(missing.map(String), []);
});

test('promtool accepts the rules, the queries of the dashboard and our metrics', { skip }, async (t) => {
  const { status, said } = promtool(['check', 'rules', '--lint-fatal', RULES]);
  assert.equal(status, 0, said);
  const queries = panels.map(({ expr }, i) => ({
    record: `panel${i}`,
    expr: expr.replaceAll('$__rate_interval', '1m'),
  }));
  accepts(t, 'check', { groups: [{ name: 'dashboard', rules: queries }] });
  const ours = (await metricsPage()).split('\n').filter((line) => /^(# \w+ )?gramme_/.test(line));
  assert.deepEqual(promtool(['check', 'metrics'], `${ours.join('\n')}\n`), { status: 0, said: '' });
});

longTest('alerts fire for the node that has the trouble, and not for the one that is well', { skip }, (t) => {
  const series = (name: string, ill: string, well: string, labels = '') => [
    { series: `gramme_${name}{instance="ill"${labels}}`, values: ill },
    { series: `gramme_${name}{instance="well"${labels}}`, values: well },
  ];
  const firing = ['GrammeDiskGettingFull', 'GrammeDiskAboutToBeFull', 'GrammePeerMissing', 'GrammeSlow'];
  const input = [
    ...series('disk_used_ratio', '0.85x30', '0.5x30'),
    ...series('disk_full_in_seconds', '3000-60x30', '100000x30'),
    ...series('members_missing', '1x30', '0x30'),
    ...series('request_duration_seconds_count', '0+1000x30', '0+1000x30'),
    ...series('request_duration_seconds_bucket', '0+900x30', '0+999x30', ',le="0.262144"'),
  ];
  const expected = {
    expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})',
    eval_time: '25m',
    exp_samples: firing.map((name) => ({ labels: `{alertname="${name}",instance="ill"}`, value: 1 })),
  };
  accepts(t, 'test', {
    rule_files: [RULES],
    tests: [{ interval: '1m', input_series: input, promql_expr_test: [expected] }],
  });
});

test("each panel with a rate has data at Prometheus's default interval of one minute", () => {
  const { panels } = JSON.parse(fs.readFileSync(path.join(CONF, 'grafana-dashboard.json'), 'utf8'));
  const rates = panels.filter((panel: { targets?: Query[] }) => panel.targets?.some(({ expr }) => expr.includes('[')));
  assert.ok(rates.length > 0);
  // Grafana makes `$__rate_interval` at least four times a panel's least interval.
  for (const { title, interval } of rates) assert.equal(interval, '1m', title);
});

test("a node that can't open its metrics port opens no other", async (t) => {
  const [taken, logfile] = [await freePort(), path.join(temporaryDirectory(t), 'log')];
  await startNode(t, { directives: { 'metrics-port': taken } });
  const directives = { 'metrics-port': taken, 'cluster-port': await freePort(), logfile, loglevel: 'notice' as const };
  await assert.rejects(startNode(t, { directives }), /can't serve metrics/);
  assert.doesNotMatch(fs.readFileSync(logfile, 'utf8'), /the cluster bus is open/);
});
