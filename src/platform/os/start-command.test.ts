// @isolation shared @quick
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { startCommand } from './start-command.ts';

test('a shell gives the server the same arguments again, and secrets only from its variables', () => {
  const plain = ['a.conf', '--dir', "it's $HOME; ü", '--save', ''];
  const secrets = ['--requirepass', '--hidden', '--cluster-secret hidden', '--user', 'u', 'on', '>hidden'];
  const command = startCommand('/', 'show', [...plain, ...secrets, '--port', '1']);
  assert.doesNotMatch(command, /hidden/);
  const run = (env: NodeJS.ProcessEnv) =>
    spawnSync('/bin/sh', ['-c', `show() { printf '%s|' "$@"; }; ${command}`], { env, encoding: 'utf8' }).stdout;
  assert.equal(run({ USER: 'root', REQUIREPASS: 'p w', CLUSTER_SECRET: 's' }), '');
  assert.equal(
    run({ YOUR_REQUIREPASS: 'p w', YOUR_CLUSTER_SECRET: 's', YOUR_USER: 'u on' }),
    `${plain.join('|')}|--requirepass|p w|--cluster-secret|s|--user|u|on|--port|1|`,
  );
});
