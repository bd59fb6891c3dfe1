// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Config } from './config.ts';
import { contradictions } from './contradictions.ts';

const TLS_ONLY = 'port 0,tls-port 6380';
const SENTINEL = 'sentinel-master-name main,sentinel-port 26379';
/** The directive that the warning names, the lines that cause the warning, and the lines that end it. */
const CASES = [
  ['sentinel-tls', `${TLS_ONLY},${SENTINEL},sentinel-tls no`, 'sentinel-tls yes'],
  ['tls-cluster', `${TLS_ONLY},cluster-seeds a:1`, 'tls-cluster yes'],
  ['tls-replication', `${TLS_ONLY},site-seeds a:1`, 'tls-replication yes'],
  ['tls-cert-file', 'tls-cert-file node.crt', 'tls-cluster optional,cluster-port 1'],
  ['tls-key-file', 'tls-key-file node.key', TLS_ONLY],
  ['tls-ca-cert-file', 'tls-ca-cert-file ca.crt,cluster-port 1', 'tls-cluster yes'],
  ['tls-replication', 'tls-replication yes', TLS_ONLY],
  ['tls-cluster', `${TLS_ONLY},cluster-port 1`, 'tls-cluster yes'],
  ['tls-cluster', 'tls-cluster yes', 'cluster-auto-join yes'],
  ['port', 'tls-port 6380', 'port 6379'],
  ['tls-auth-clients-user', 'tls-auth-clients-user CN', TLS_ONLY],
  ['tls-auth-clients-user', `${TLS_ONLY},tls-auth-clients-user CN,tls-auth-clients no`, 'tls-auth-clients optional'],
  ['sentinel-tls', `${SENTINEL},sentinel-tls yes`, TLS_ONLY],
  ['sentinel-tls', `${TLS_ONLY},sentinel-tls yes`, SENTINEL],
  ['sentinel-master-name', 'sentinel-master-name main', SENTINEL],
  ['sentinel-login', 'sentinel-login no', SENTINEL],
  ['sentinel-announce-port', 'sentinel-announce-port 1', SENTINEL],
  ['cluster-announce-tls-port', 'cluster-announce-tls-port 1', TLS_ONLY],
  ['cluster-preferred-endpoint-type', 'cluster-preferred-endpoint-type hostname', 'cluster-announce-hostname a'],
  ['unixsocketperm', 'unixsocketperm 700', 'unixsocket gramme.sock'],
  ['maxmemory-policy', 'maxmemory-policy allkeys-lru', 'maxmemory 1gb'],
  ['metrics-bind', 'metrics-bind *', 'metrics-port 9121'],
  ['site-port', 'site-port 1', 'site-seeds a:1'],
  ['site-announce', 'site-announce a', 'site-seeds a:1'],
  ['cluster-secret', 'cluster-secret s', 'cluster-seeds a:1'],
  ['cluster-w', 'cluster-w 4', 'cluster-port 1,cluster-n 4'],
  ['cluster-w', 'cluster-port 1,cluster-w 4', 'cluster-n 4'],
  ['cluster-r', 'cluster-port 1,cluster-n 1,cluster-r 3', 'cluster-r 2'],
  ['proto-max-bulk-len', 'proto-max-bulk-len 4mb,client-query-buffer-limit 2mb', 'proto-max-bulk-len 2mb'],
  ['min-replicas-to-write', 'min-replicas-to-write 1,min-replicas-max-lag 0', 'min-replicas-max-lag 5'],
  [
    'latency-tracking-info-percentiles',
    'latency-tracking no,latency-tracking-info-percentiles 90',
    'latency-tracking yes',
  ],
  ['notify-keyspace-events', 'notify-keyspace-events x', 'notify-keyspace-events Ex'],
  ['notify-keyspace-events', 'notify-keyspace-events KE', 'notify-keyspace-events Km'],
  ['notify-keyspace-events', 'notify-keyspace-events Sl', 'notify-keyspace-events Sh'],
  ['bind', 'cluster-seeds 10.0.0.1:1', 'bind 10.0.0.2'],
];

function warningsFor(lines: string): string[] {
  const words = lines.split(',').map((line) => line.split(' '));
  const config = new Config(words.map(([name, ...values]) => ({ name, values, where: name })));
  return contradictions(config);
}

const namedFor = (lines: string) => warningsFor(lines).map((warning) => warning.split(' ')[0]);

test('a contradiction gets one warning that names its directive, and none once it is resolved', () => {
  assert.deepEqual(contradictions(new Config()), []);
  for (const [name, lines, remedy] of CASES) {
    assert.deepEqual(namedFor(lines), [name], lines);
    assert.deepEqual(namedFor(`${lines},${remedy}`), [], remedy);
  }
});

test('directives that have no effect for one reason share a warning, which shows no value', () => {
  assert.deepEqual(warningsFor('tls-key-file node.key,tls-key-file-pass hidden'), [
    'tls-key-file, tls-key-file-pass have no effect, because no port speaks TLS. Set tls-port or tls-cluster',
  ]);
});
