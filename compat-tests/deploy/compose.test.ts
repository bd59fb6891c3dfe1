// @isolation process
/** The image by itself, and a cluster from conf/compose.yaml under a load whose acknowledged writes are checked. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { cases, longTest, scaledTest } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { needs } from '../harness/programs.ts';
import { allIsWell } from './all-is-well.ts';
import { ComposeProject } from './compose.ts';
import { CLIENT_PORT, Container, newVolume } from './container.ts';
import { buildImage, type Image } from './image.ts';
import { scratchDirectory } from './isolation.ts';
import { assertHas, Load, ownCopy, withClient } from './load.ts';
import { machine, skip } from './machine.ts';
import { ALL_STEPS, stepsOf } from './steps.ts';

longTest('the image alone becomes healthy, and keeps its data in its volume', { skip }, async (t) => {
  const { image, network } = machine();
  const mounts = { '/data': newVolume(...image.volume) };
  const spec = { hostname: 'alone', ownNames: ['alone'], resolver: [], env: {}, isReadOnly: true, mounts };
  for (const visits of [1, 2]) {
    const container = new Container(image, network.attach(), {
      ...spec,
      command: image.entrypoint,
      user: image.user,
    });
    t.after(() => container.remove('SIGKILL'));
    await container.becomesHealthy(image.healthcheck);
    assert.equal(
      await withClient({ host: container.address, port: CLIENT_PORT }, (client) => client.incr('visits')),
      visits,
    );
    assert.equal(await container.remove('SIGTERM'), 0, container.log);
  }
});

/** The machine's own, which containers see too. */
const REDIS = '/usr/bin/redis-server';

/** Runs a command on a volume until `use` is over. Its clients have the password `secret`. */
async function inContainer(
  image: Image,
  volume: string,
  user: string,
  command: string[],
  use: (container: Container) => Promise<unknown>,
  env: Record<string, string> = {},
  more: Record<string, string> = {},
): Promise<void> {
  const { network } = machine();
  const spec = {
    hostname: 'redis',
    ownNames: ['redis'],
    resolver: [],
    env: { REDISCLI_AUTH: 'secret', ...env },
    isReadOnly: true,
  };
  const container = new Container(image, network.attach(), {
    ...spec,
    mounts: { '/data': volume, ...more },
    command,
    user,
  });
  try {
    await container.becomesHealthy(['sh', '-c', `redis-cli -h ${container.address} ping | grep PONG`]);
    await use(container);
  } finally {
    await container.remove('SIGKILL');
  }
}

const userOfServer = async (container: Container) =>
  /^Uid:\t(\d+)/m.exec(await container.succeeds('cat', '/proc/1/status'))![1];

scaledTest(
  'only the image changes: the volume and the commands of a Redis',
  { skip: skip || needs(REDIS, fs.existsSync(REDIS)) },
  async () => {
    const image = buildImage('drop-in');
    const { entrypoint, user } = image;
    const volume = newVolume(999, 999, 0o755);
    fs.writeFileSync(`${volume}/redis.conf`, 'dir ./\nappendonly yes\nappendfsync always\nrequirepass secret\n');
    const redis = ['sh', '-c', `umask 077; exec ${REDIS} redis.conf`];
    await inContainer(image, volume, '999:999', redis, (container) =>
      container.succeeds('redis-cli', '-e', 'incr', 'visits'),
    );
    const commands = cases(
      [['redis-server', '/data/redis.conf', '--save', '60', '1']],
      [
        ['sh', '-c', 'valkey-server --requirepass "$REDISCLI_AUTH" --appendfsync always'],
        ['redis.conf'],
        ['--include', 'redis.conf'],
      ],
    );
    for (const [i, command] of commands.entries())
      await inContainer(image, volume, user, [...entrypoint, ...command], async (container) => {
        assert.equal(await container.succeeds('valkey-cli', '--raw', 'incr', 'visits'), `${i + 2}\n`);
        assert.equal(await userOfServer(container), command[0] === 'sh' ? '0' : '999');
      });
    assert.equal(fs.statSync(`${volume}/appendonlydir`).uid, 999);
  },
);

longTest('a directory that Docker has made for root goes to user 1000', { skip }, async () => {
  const image = buildImage('drop-in');
  const { entrypoint, user } = image;
  await inContainer(
    image,
    newVolume(0, 0, 0o755),
    user,
    [...entrypoint, 'requirepass', 'secret'],
    async (container) => {
      assert.equal(await userOfServer(container), '1000');
    },
  );
});

longTest('the image protects a server as those of Redis and Valkey do', { skip }, async () => {
  const image = buildImage('drop-in');
  const volume = newVolume(999, 999, 0o755);
  const check = async (container: Container) => {
    assert.match(await container.succeeds('env', '-u', 'REDISCLI_AUTH', 'redis-cli', 'get', 'k'), /NOAUTH/);
    assert.equal(
      await container.succeeds('redis-cli', '--raw', 'config', 'get', 'majority-keys'),
      'majority-keys\n*\n',
    );
    assert.match(await container.succeeds('cat', '/proc/1/status'), /^Uid:\t999.*^CapBnd:\t0+$.*^NoNewPrivs:\t1/ms);
    for (const name of fs.readdirSync(volume)) assert.equal(fs.statSync(`${volume}/${name}`).mode & 0o077, 0, name);
  };
  const env = { VALKEY_EXTRA_FLAGS: '--requirepass secret --majority-keys *' };
  // The second start finds files, whose names must not replace the `*`.
  for (const command of [['valkey-server'], []])
    await inContainer(image, volume, image.user, [...image.entrypoint, ...command], check, env);
});

longTest('the variables of Redis Stack and Bitnami reach a server, whatever starts it', { skip }, async () => {
  const image = buildImage('drop-in');
  const check = async (container: Container) => {
    assert.match(await container.succeeds('env', '-u', 'REDISCLI_AUTH', 'redis-cli', 'get', 'k'), /NOAUTH/);
    assert.equal(await container.succeeds('redis-cli', '--raw', 'config', 'get', 'timeout'), 'timeout\n77\n');
  };
  for (const [command, env] of [
    [image.entrypoint, { REDIS_ARGS: '--timeout 77 --requirepass secret' }],
    [[...image.entrypoint, 'sh', '-c', 'redis-server'], { REDIS_ARGS: '--timeout 77', REDIS_PASSWORD: 'secret' }],
    [['valkey-server', '--requirepass', 'secret'], { REDIS_ARGS: '--timeout 77', REDIS_PASSWORD: 'other' }],
  ] as const)
    await inContainer(image, newVolume(999, 999, 0o755), image.user, [...command], check, env);
});

longTest('gramme init finds its files in the image', { skip }, () => {
  const out = `${scratchDirectory('init')}/cluster`;
  const { image } = machine();
  execFileSync(process.execPath, [`${image.root}/opt/gramme/bin/gramme`, 'init', 'db1', '--out', out]);
  assert.ok(fs.existsSync(`${out}/gramme-proxy.service`));
});

longTest(
  'files that only their owner may read reach the server, and stay as they are',
  { skip: skip || noOpenssl },
  async () => {
    const image = buildImage('drop-in');
    const directory = scratchDirectory('private');
    new Certificates(directory);
    fs.mkdirSync(`${directory}/more`, 0o700);
    const tls = [
      'tls-port 6380',
      'tls-cert-file /tmp/ca.crt',
      'tls-key-file /tmp/ca.key',
      'tls-ca-cert-file /tmp/ca.crt',
    ];
    const files = {
      // A long file does not fit into the pipe at once.
      'redis.conf': `${'# a comment\n'.repeat(10_000)}include /tmp/more/*.conf\naclfile /tmp/users.acl`,
      'more/tls.conf': tls.join('\n'),
      'users.acl': 'user default on >secret ~* &* +@all',
    };
    for (const [name, text] of Object.entries(files)) fs.writeFileSync(`${directory}/${name}`, text);
    fs.chmodSync(directory, 0o755);
    const names = [...Object.keys(files), 'ca.crt', 'ca.key'].map((name) => `${directory}/${name}`);
    for (const name of names) {
      fs.chownSync(name, 1234, 1234);
      fs.chmodSync(name, 0o600);
    }
    const check = async (container: Container) => {
      assert.equal(await userOfServer(container), '999');
      assert.equal(await container.succeeds('redis-cli', '--raw', 'config', 'get', 'tls-port'), 'tls-port\n6380\n');
      assert.match(await container.succeeds('env', '-u', 'REDISCLI_AUTH', 'redis-cli', 'get', 'k'), /NOAUTH/);
      assert.match(await container.succeeds('redis-cli', 'acl', 'load'), /EACCES|ermission denied/);
    };
    const command = [...image.entrypoint, '/tmp/redis.conf'];
    await inContainer(image, newVolume(999, 999, 0o755), image.user, command, check, {}, { '/tmp': directory });
    for (const { uid, mode } of names.map((name) => fs.statSync(name)))
      assert.deepEqual([uid, mode & 0o777], [1234, 0o600]);

    // Root reads nothing for a file or a link that the server may have made.
    fs.writeFileSync(`${directory}/own.conf`, `include ${directory}/users.acl`);
    fs.symlinkSync('users.acl', `${directory}/link.conf`);
    for (const name of ['own.conf', 'link.conf']) fs.lchownSync(`${directory}/${name}`, 999, 999);
    const args = [
      `${directory}/own.conf`,
      '--include',
      `${directory}/link.conf`,
      '--tls-key-file',
      `${directory}/ca.key`,
    ];
    const lent = execFileSync(process.execPath, [
      `${image.root}/opt/gramme/dist/private-files.js`,
      '999',
      '999',
      ...args,
    ]);
    assert.deepEqual(Object.keys(JSON.parse(String(lent)).files), [`${directory}/ca.key`]);
  },
);

longTest('SKIP_FIX_PERMS and SKIP_DROP_PRIVS leave the owners of files alone', { skip }, async () => {
  const image = buildImage('drop-in');
  for (const [variable, user] of [
    ['SKIP_FIX_PERMS', '999'],
    ['SKIP_DROP_PRIVS', '0'],
  ]) {
    const volume = newVolume(999, 999, 0o755);
    fs.writeFileSync(`${volume}/notes`, '');
    const check = async (container: Container) => assert.equal(await userOfServer(container), user);
    const command = [...image.entrypoint, '--requirepass', 'secret'];
    await inContainer(image, volume, image.user, command, check, { [variable]: '1' });
    assert.equal(fs.statSync(`${volume}/notes`).uid, 0);
  }
});

longTest('the default image is user 1000 and keeps its data in /data, whatever the command', { skip }, async () => {
  const { image } = machine();
  const { entrypoint, user } = image;
  const commands = [
    [...entrypoint, '--include', 'conf/container.conf'],
    [...entrypoint, 'sh', '-c', 'exec redis-server --dir ./ "$@"', 'sh'],
    ['redis-server'],
  ];
  for (const command of commands)
    await inContainer(
      image,
      newVolume(...image.volume),
      user,
      [...command, '--requirepass', 'secret'],
      async (container) => {
        assert.equal(await userOfServer(container), '1000');
        await container.succeeds('ls', '/data/data.db');
      },
    );
});

longTest('containers of the file as it is lose nothing', { skip }, async (t) => {
  const { image, network } = machine();
  const project = new ComposeProject(image, network);
  const load = new Load(() => project.endpoints());
  t.after(() => Promise.all([load.stop(), project.killAll()]));
  const step = stepsOf(t, ALL_STEPS);
  const nothingIsLost = async () => {
    assert.equal(project.containers.length, 3);
    await allIsWell(project.containers);
    await load.check();
  };

  await step('three services become a cluster', async () => {
    await project.up();
    await nothingIsLost();
  });

  await step("after down and up they have each other's addresses", async () => {
    network.reusesAddresses = true;
    await project.down();
    await project.up();
    await nothingIsLost();
  });

  await step('a service with a new volume is healthy when it has its data again', async () => {
    const before = await load.acknowledged();
    await project.down(['gramme-1']);
    project.removeVolume('data-1');
    await project.up();
    await assertHas(project.endpointOf('gramme-1'), before, ownCopy);
    await nothingIsLost();
  });
});
