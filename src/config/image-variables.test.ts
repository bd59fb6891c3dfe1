// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Config, parseArguments, parseConfigText, type Setting } from './config.ts';
import { withImageVariables } from './image-variables.ts';

const asArguments = ({ settings }: { settings: Setting[] }) => settings.map((one) => ({ ...one, isArgument: true }));

function configOf(env: Record<string, string>, file = '', argv: string[] = []): Config {
  const given = [...parseConfigText(file, () => []), ...asArguments(parseArguments(argv))];
  return new Config(withImageVariables(given, { GRAMME_IMAGE: '1', ...env }, asArguments));
}

test('a variable gives a password only in the image, and only to a server that has none', () => {
  const REDIS_PASSWORD = 'a "b" --c';
  const both = { REDIS_PASSWORD, REDIS_ARGS: '--requirepass args' };
  const cases: [Config, string][] = [
    [configOf({ REDIS_PASSWORD }), REDIS_PASSWORD],
    [configOf({ REDIS_PASSWORD: 'é' }), '\xc3\xa9'],
    [configOf({ REDIS_PASSWORD }, '', ['--requirepass', '']), REDIS_PASSWORD],
    [configOf(both), 'args'],
    [configOf(both, 'requirepass file'), 'file'],
    [configOf(both, '', ['--requirepass', 'command']), 'command'],
    [configOf({ ...both, GRAMME_IMAGE: '' }), ''],
  ];
  for (const [config, password] of cases) assert.equal(config.get('requirepass'), password);
  assert.equal(configOf({ GRAMME_CLUSTER_SECRET: 's \n' }).get('cluster-secret'), 's \n');
  assert.equal(configOf({ REDIS_PASSWORD: '' }).isGiven('requirepass'), false);
});

test('REDIS_ARGS stands between the file and the command line, and counts once', () => {
  const REDIS_ARGS = ' --timeout 2\n--port 2 --user bob on ';
  const config = configOf({ REDIS_ARGS }, 'timeout 1\nport 1', ['--port', '3', '--user', 'bob', 'on']);
  assert.deepEqual([config.num('timeout'), config.num('port'), config.users.length], [2, 3, 1]);
  assert.throws(() => configOf({ REDIS_ARGS: '--timeout soon' }), /REDIS_ARGS: '--timeout' 'soon'/);
});

test('a server does not start open if a variable that it does not read was meant to close it', () => {
  const files = ['REDIS_PASSWORD_FILE', 'REDIS_ACLFILE', 'VALKEY_PASSWORD', 'VALKEY_PASSWORD_FILE', 'VALKEY_ACLFILE'];
  for (const [name, value] of [...files.map((name) => [name, 'x']), ['REDIS_EXTRA_FLAGS', '--requirepass x']]) {
    assert.throws(() => configOf({ [name]: value }), new RegExp(`${name} has no effect`));
    assert.equal(configOf({ [name]: value, REDIS_PASSWORD: 'p' }).get('requirepass'), 'p');
    assert.equal(configOf({ [name]: value }, 'user default off').users.length, 1);
  }
  assert.equal(configOf({ REDIS_EXTRA_FLAGS: '--timeout 1', VALKEY_PASSWORD: '' }).get('requirepass'), '');
});

test('a server does not start if the declaration of a user leaves it open despite a variable', () => {
  const REWRITTEN = 'user default on nopass sanitize-payload ~* &* +@all';
  assert.throws(() => configOf({ REDIS_PASSWORD: 'p' }, REWRITTEN), /REDIS_PASSWORD has no effect beside/);
  assert.throws(() => configOf({ REDIS_PASSWORD_FILE: 'x' }, 'user app on >p'), /REDIS_PASSWORD_FILE has no effect/);
  assert.equal(configOf({}, REWRITTEN).users.length, 1);
  assert.equal(configOf({ REDIS_PASSWORD: 'p' }, `${REWRITTEN} >own`).users.length, 1);
});

test('CONFIG REWRITE keeps the secrets of variables out of the file', () => {
  const variables = { REDIS_PASSWORD: 'old', GRAMME_CLUSTER_SECRET: 'old', REDIS_ARGS: '--requirepass old' };
  for (const [name, value] of Object.entries(variables))
    for (const file of ['port 1\n', 'requirepass ""\n'])
      assert.doesNotMatch(configOf({ [name]: value }, file).rewrite(file), /old/);
  assert.match(configOf({ REDIS_PASSWORD: 'old' }, 'requirepass own').rewrite('requirepass own'), /own/);
});
