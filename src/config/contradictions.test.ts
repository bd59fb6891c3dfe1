// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Config } from './config.ts';
import { contradictions } from './contradictions.ts';

const TLS_ONLY = 'port 0,tls-port 6380';
const SENTINEL = 'sentinel-master-name main,sentinel-port 26379';
/** The directive that the warning names, the lines that cause the warning, and the lines that end it. */
const CASES = [
  ['sentinel-tls', `${TLS_ONLY},${SENTINEL}`, 'sentinel-tls yes'],
  ['tls-cluster', `${TLS_ONLY},cluster-seeds a:1`, 'tls-cluster yes'],
  ['tls-replication', `${TLS_ONLY},site-seeds a:1`, 'tls-replication yes'],
  ['tls-cert-file', 'tls-cert-file node.crt', 'tls-cluster optional'],
  ['tls-auth-clients-user', 'tls-auth-clients-user CN', TLS_ONLY],
  ['tls-auth-clients-user', `${TLS_ONLY},tls-auth-clients-user CN,tls-auth-clients no`, 'tls-auth-clients optional'],
  ['sentinel-tls', `${SENTINEL},sentinel-tls yes`, TLS_ONLY],
  ['sentinel-tls', `${TLS_ONLY},sentinel-tls yes`, SENTINEL],
  ['sentinel-login', 'sentinel-login no', SENTINEL],
  ['sentinel-announce-port', 'sentinel-announce-port 1', SENTINEL],
  ['cluster-announce-tls-port', 'cluster-announce-tls-port 1', TLS_ONLY],
  ['cluster-preferred-endpoint-type', 'cluster-preferred-endpoint-type hostname', 'cluster-announce-hostname a'],
  ['unixsocketperm', 'unixsocketperm 700', 'unixsocket gramme.sock'],
];

function namedFor(lines: string): string[] {
  const words = lines.split(',').map((line) => line.split(' '));
  const config = new Config(words.map(([name, ...values]) => ({ name, values, where: name })));
  return contradictions(config).map((warning) => warning.split(' ')[0]);
}

test('a contradiction gets one warning that names its directive, and none once it is resolved', () => {
  assert.deepEqual(contradictions(new Config()), []);
  for (const [name, lines, remedy] of CASES) {
    assert.deepEqual(namedFor(lines), [name], lines);
    assert.deepEqual(namedFor(`${lines},${remedy}`), [], remedy);
  }
});
