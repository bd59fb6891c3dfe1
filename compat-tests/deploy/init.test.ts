// @isolation process
/** The files of `gramme init`, from an installed tarball: on machines of their own, and as a rehearsal on one machine. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as tls from 'node:tls';
import { Queue, QueueEvents, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { connect } from '../../src/client.ts';
import { laterTest, longTest, releaseTest, tiers } from '../../src/sim/effort.ts';
import { FOLDER, interpreter, needing, pythonWith } from '../clients/programs/interpreters.ts';
import { Child } from '../harness/child.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { blocksOf } from '../manual/pages.ts';
import { editString, skip as noBrowser, openKey, openTab, says } from '../tools/console-page.ts';
import { isolate } from './isolation.ts';
import { Operator, SETTLE_MS } from './operator.ts';

const skip = isolate();
/** A first seed would found a cluster this long after it has logged that it waits. */
const FOUNDS_ALONE_MS = 5000;

async function serialAt(host: string, ca: Buffer): Promise<string> {
  const socket = tls.connect({ host, port: 6379, ca });
  await once(socket, 'secureConnect');
  const { serialNumber } = socket.getPeerX509Certificate()!;
  socket.end().resume();
  return serialNumber;
}

/** Counts in a key until the result is called, which checks that every `INCR` has succeeded and counted once. */
function countOn(scope: Scope, client: Redis, key: string): () => Promise<void> {
  const errors: string[] = [];
  let [count, isOver] = [0, false];
  client.on('error', (error) => errors.push(error.message));
  atEnd(scope, () => {
    isOver = true;
    client.disconnect();
  });
  const loop = (async () => {
    for (; !isOver; await sleep(10))
      await client.incr(key).then(
        () => count++,
        (error) => errors.push(error.message),
      );
  })();
  return async () => {
    isOver = true;
    await loop;
    assert.deepEqual([errors, Number(await client.get(key)), count > 10], [[], count, true]);
  };
}

longTest('three machines form a cluster by name, get a fourth and new certificates under load', { skip }, async (t) => {
  const operator = new Operator(t);
  const names = [1, 2, 3, 4].map((i) => `gramme-${i}.example.org`);
  const addresses = names.map((name) => `${name}:6379`);
  const hosts = operator.machines(names);
  await operator.run(`gramme init ${names.slice(0, 3).join(' ')} --group jobs=bull:`);
  await operator.installAll(hosts.slice(0, 3));
  await operator.allIsWell(addresses.slice(0, 3));
  assert.equal(await operator.run('. gramme-cluster/app.env; node gramme-cluster/client.mjs'), 'hello\n');
  const { login } = operator;

  await t.test('the user app runs BullMQ', async (t) => {
    const connection = connect(names.slice(0, 3), { ...login, maxRetriesPerRequest: null });
    const parts = [
      new Queue('q', { connection }),
      new QueueEvents('q', { connection }),
      new Worker('q', async (job) => job.data.n * 2, { connection }),
    ] as const;
    atEnd(t, () => Promise.all(parts.map((part) => part.close())).then(() => connection.disconnect()));
    const [queue, events] = parts;
    await Promise.all(parts.map((part) => part.waitUntilReady()));
    assert.equal(await (await queue.add('double', { n: 21 })).waitUntilFinished(events), 42);
    assert.equal((await queue.getWorkers()).length, 1);
  });
  const runsJobs = async (t: Scope, query: string, worker: string[], program: string[]) => {
    const url = `rediss://app:${login.password}@${addresses[0]}/0${query}`;
    const env = {
      ...process.env,
      SERVER_URL: url,
      SSL_CERT_FILE: operator.file('ca.crt'),
      PYTHONDONTWRITEBYTECODE: '1',
    };
    new Child(t, worker, { cwd: FOLDER, env });
    const { output } = await new Child(t, program, { cwd: FOLDER, env }).exited(SETTLE_MS);
    return JSON.parse(output.trim().split('\n').at(-1)!);
  };
  await t.test(
    'the user app runs Celery',
    needing('the Python package celery', pythonWith('celery'), async (python, t) => {
      const worker = [python, '-m', 'celery', '-A', 'celery_tasks', 'worker', '-P', 'threads', '-c', '4'];
      const { chord, chain, flaky } = await runsJobs(t, '?ssl_cert_reqs=required', worker, [python, 'celery_tasks.py']);
      assert.deepEqual([chord, chain, flaky], [55, 6, 2]);
    }),
  );
  await t.test(
    'the user app runs Sidekiq',
    needing('the Ruby gem sidekiq', interpreter('ruby', '-e', 'require "sidekiq"'), async (ruby, t) => {
      const worker = [ruby, '-S', 'sidekiq', '-r', './sidekiq_jobs.rb', '-c', '5'];
      assert.deepEqual(await runsJobs(t, '', worker, [ruby, 'sidekiq_jobs.rb']), { sum: 1225, retries: 1, waiting: 0 });
    }),
  );
  await t.test("the manual's Sentinel client for ioredis logs in with TLS", async () => {
    const [code] = blocksOf('docs/reference/OTHER-CLIENTS.md', 'js');
    const file = `${operator.prefix}/node_modules/gramme/visits.mjs`;
    fs.writeFileSync(file, `${code}await redis.del('visits'); redis.disconnect();`);
    assert.equal(await operator.run(`. gramme-cluster/app.env; node ${file}`), '1\n');
  });
  await t.test(
    "the manual's Sentinel client for redis-py logs in with TLS",
    needing('the Python package redis', pythonWith('redis'), async (python) => {
      fs.writeFileSync(`${operator.cwd}/visits.py`, blocksOf('docs/reference/OTHER-CLIENTS.md', 'python')[0]);
      assert.equal(await operator.run(`. gramme-cluster/app.env; ${python} visits.py`), '1\n');
    }),
  );

  const viaSentinel = new Redis({
    ...login,
    name: 'mymaster',
    sentinels: names.slice(0, 3).map((host) => ({ host, port: 26_379 })),
    sentinelUsername: login.username,
    sentinelPassword: login.password,
    sentinelTLS: login.tls,
    enableTLSForSentinelMode: true,
  });
  const loads = [countOn(t, viaSentinel, 'via-sentinel'), countOn(t, connect(names.slice(0, 3), login), 'via-connect')];
  assert.equal((await viaSentinel.role())[0], 'master', "Predis and Ruby's redis-client check the master so");
  await assert.rejects(viaSentinel.flushall(), /NOPERM/);
  await assert.rejects(viaSentinel.config('SET', 'appendfsync', 'no'), /NOPERM/);

  assert.match(await operator.run(`gramme init --add ${names[3]}`), /A fourth node ends the lead/);
  await operator.installAll([hosts[3]]);
  await operator.allIsWell(addresses);

  const serials = () => Promise.all(names.map((name) => serialAt(name, login.tls.ca)));
  const [before, pids] = [await serials(), hosts.map((host) => host.pid)];
  fs.appendFileSync(`${hosts[0].root}/etc/gramme/gramme.conf`, 'slowlog-max-len 7\n');
  await operator.run('gramme init --renew');
  await operator.installAll(hosts);
  const renewed = names.map(
    (name) => new X509Certificate(fs.readFileSync(operator.file(`${name}/node.crt`))).serialNumber,
  );
  assert.deepEqual([await serials(), hosts.map((host) => host.pid)], [renewed, pids]);
  assert.equal(new Set([...before, ...renewed]).size, 8);
  assert.match(hosts[0].read('/etc/gramme/gramme.conf'), /slowlog-max-len 7\n$/);
  await operator.allIsWell(addresses);

  // The password changes as docs/SECURITY.md says, with its call of redis-cli.
  const asOps = (host: string, command: string) => {
    const call = blocksOf('docs/SECURITY.md', 'sh').find((code) => code.startsWith('redis-cli -u'))!;
    return operator.run(`. gramme-cluster/ops.env; ${call.replace('DYNAMO SETTINGS', `-h ${host} ${command}`)}`);
  };
  const logins = (password: string) => Promise.all(names.map((name) => asOps(name, `AUTH app ${password}`)));
  assert.match(await asOps(names[2], 'CONFIG GET cluster-host'), new RegExp(names[2]));
  assert.equal(await asOps(names[1], "ACL SETUSER app '>next'"), 'OK\n');
  assert.deepEqual([...(await logins('next')), ...(await logins(login.password))], Array(8).fill('OK\n'));
  assert.equal(await asOps(names[2], `ACL SETUSER app '<${login.password}'`), 'OK\n');
  assert.deepEqual(await logins('next'), Array(4).fill('OK\n'));
  for (const reply of await logins(login.password)) assert.match(reply, /WRONGPASS/);
  for (const check of loads) await check();
});

longTest(
  'install.sh keeps the data of a single server, and refuses the folder of another node',
  { skip },
  async (t) => {
    const operator = new Operator(t);
    const [host] = operator.machines(['alone.example.org']);
    await operator.run(`gramme init ${host.name}; gramme init ${host.name} --out again`);
    await operator.run('gramme init 127.0.0.11 --local --out rehearsal');

    // Under the umask 027, npm makes these folders as the test does.
    execFileSync('chmod', ['750', `${operator.prefix}/node_modules`, `${operator.prefix}/node_modules/gramme/dist`]);
    const refusal = await operator.install(host);
    assert.deepEqual([refusal.code, fs.existsSync(`${host.root}/etc/gramme`)], [1, false]);
    await operator.run(/strict umask.*\n(.*)/.exec(refusal.output)![1]);

    await operator.installAll([host]);
    await operator.allIsWell([`${host.name}:6379`]);
    const redis = connect([host.name], operator.login).on('error', () => {});
    atEnd(t, () => redis.disconnect());
    await redis.set('kept', 'yes');
    await operator.run('gramme init --add other.example.org');
    for (const file of ['gramme.conf', 'node.key'])
      assert.equal(fs.statSync(`${host.root}/etc/gramme/${file}`).mode & 7, 0);

    const installed = () => ['gramme.conf', 'node.crt', 'node.key', 'ca.crt'].map((x) => host.read(`/etc/gramme/${x}`));
    const before = installed();
    fs.cpSync(operator.file(host.name), `${operator.cwd}/mixed`, { recursive: true });
    fs.copyFileSync(operator.file('other.example.org/node.key'), `${operator.cwd}/mixed/node.key`);
    for (const [folder, why] of [
      ['gramme-cluster/other.example.org', /this folder is for other.example.org, .* but this machine has alone/],
      [`again/${host.name}`, /this folder is for alone.example.org, .* but this machine has alone/],
      ['rehearsal/127.0.0.11', /as for a rehearsal/],
      ['mixed', /does not match node.key/],
    ] as const) {
      const { code, output } = await operator.install(host, `${operator.cwd}/${folder}`);
      assert.match(output, why);
      assert.deepEqual([code, installed()], [1, before]);
    }

    await host.run('systemctl', 'stop', 'gramme');
    await operator.installAll([host]);
    assert.equal(host.pid, null);
    await host.run('systemctl', 'start', 'gramme');
    await eventually(async () => assert.equal(await redis.get('kept'), 'yes'));

    // The server has a peer now, so with a new disk it must not serve alone.
    await host.run('sh', '-c', 'systemctl stop gramme && rm -r /var/lib/gramme && systemctl start gramme');
    await eventually(() => assert.match(host.log, /waiting to join a cluster: seeds can't be reached: other/));
    await sleep(FOUNDS_ALONE_MS);
    assert.equal(host.log.match(/founding a cluster/g)!.length, 1);

    // The node gets another name, as docs/MEMBERS.md describes.
    await host.run('systemctl', 'stop', 'gramme');
    const rename = 'sed -i s/alone.example.org/moved.example.org/g';
    await operator.run(`cd gramme-cluster; mv ${host.name} moved.example.org; ${rename} */*.conf *.env`);
    await operator.run('gramme init --renew moved.example.org');
    const moved = operator.file('moved.example.org');
    assert.match((await operator.install(host, moved)).output, /If the node has a new address/);
    await host.run('sh', '-c', `${rename} /etc/gramme/*.conf`);
    assert.equal((await operator.install(host, moved)).code, 0);
    assert.equal(new X509Certificate(host.read('/etc/gramme/node.crt')).subjectAltName, 'DNS:moved.example.org');
  },
);

releaseTest('install.sh obeys a dir in the file, unless a service would lose it', { skip }, async (t) => {
  const operator = new Operator(t);
  const [host] = operator.machines(['alone.example.org']);
  await operator.run(`gramme init ${host.name}`);
  const file = operator.file(`${host.name}/gramme.conf`);
  fs.appendFileSync(file, 'dir /tmp/gramme\n');
  assert.match((await operator.install(host)).output, /dir is \/tmp\/gramme, where a service can't keep data/);
  fs.appendFileSync(file, 'dir /var/lib/volume\n');
  await operator.installAll([host]);
  assert.ok(fs.existsSync(`${host.root}/var/lib/volume/node.db`));
  assert.deepEqual(fs.readdirSync(`${host.root}/var/lib/gramme`), []);
  assert.match(
    host.read('/etc/systemd/system/gramme.service.d/installed-dir.conf'),
    /^ReadWritePaths=\/var\/lib\/volume$/m,
  );
});

releaseTest('a rehearsal grows from one node to three, by the commands that the tool prints', { skip }, async (t) => {
  const operator = new Operator(t);
  const hosts = ['127.0.0.11', '127.0.0.12', '::1'];
  const start = (printed: string) => {
    for (const [line] of printed.matchAll(/gramme-server .*/g)) operator.launch(`exec ${line}`);
    return printed;
  };
  const printed = start(await operator.run(`gramme init ${hosts[0]} --local --cache 64mb --group locks=lock:`));
  await operator.allIsWell(['127.0.0.11:6379']);
  assert.equal(await operator.run(/\. \S+app\.env .*/.exec(printed)![0]), 'hello\n');
  start(await operator.run(`gramme init --add ${hosts[1]} ${hosts[2]}`));
  await operator.allIsWell(['127.0.0.11:6379', '127.0.0.12:6379', '[::1]:6379']);
  const redis = connect([hosts[1]], operator.login);
  atEnd(t, () => redis.disconnect());
  assert.equal(await redis.get('gramme:greeting'), 'hello');
});

releaseTest(
  'the console edits a key of the cluster, as the operator and over TLS',
  { skip: skip || noBrowser },
  async (t) => {
    const operator = new Operator(t);
    const hosts = ['127.0.0.41', '127.0.0.42', '127.0.0.43'];
    await operator.run(`gramme init ${hosts.join(' ')} --local --group locks=lock:`);
    for (const host of hosts) operator.launch(`exec gramme-server gramme-cluster/${host}/gramme.conf`);
    await operator.allIsWell(hosts.map((host) => `${host}:6379`));
    const redis = connect(hosts, operator.login);
    atEnd(t, () => redis.disconnect());
    const served = operator.launch('. gramme-cluster/ops.env; exec gramme console');
    await served.printed('?key=');
    const { tab, wrong } = await openTab(t, /http:\S+/.exec(served.log)![0]);
    await says(tab, /All 3 nodes are up and every key has its copies/);
    for (const key of ['plain', 'lock:a']) {
      await redis.set(key, 'old', 'EXAT', 4_000_000_000);
      await openKey(tab, key);
      await editString(tab, () => 'new');
      assert.deepEqual([await redis.get(key), await redis.expiretime(key)], ['new', 4_000_000_000]);
    }
    await tab.getByRole('link', { name: 'Activity' }).click();
    await tab
      .getByRole('region', { name: 'Clients' })
      .getByRole('cell', { name: 'app', exact: true })
      .first()
      .waitFor();
    assert.deepEqual(wrong, []);
  },
);

for (const lacksMinimums of tiers([], [false], [true]))
  laterTest(
    `a durable server${lacksMinimums ? ' without minimums' : ''} grows under load, and then serves no key alone`,
    { skip },
    async (t) => {
      const operator = new Operator(t);
      const hosts = lacksMinimums ? ['127.0.0.21', '127.0.0.22'] : ['127.0.0.31', '127.0.0.32'];
      const start = (printed: string) => operator.launch(`exec ${/gramme-server .*/.exec(printed)![0]}`);
      const founded = await operator.run(`gramme init ${hosts[0]} --local`);
      if (lacksMinimums) await operator.run('sed -i /-min-nodes/d gramme-cluster/*/gramme.conf');
      start(founded);
      await operator.allIsWell([`${hosts[0]}:6379`]);
      const newClient = () => new Redis({ host: hosts[0], ...operator.login });
      const reader = newClient();
      atEnd(t, () => reader.disconnect());
      const check = countOn(t, newClient(), 'count');
      const added = await operator.run(`gramme init --add ${hosts[1]}`);
      if (lacksMinimums) assert.match(await operator.run(/.*CONFIG SET.*/.exec(added)![0]), /^OK$/m);
      const second = start(added);
      let hasGrown = false;
      const grown = operator.allIsWell(hosts.map((host) => `${host}:6379`)).finally(() => (hasGrown = true));
      for (; !hasGrown; await sleep(10)) await reader.get('count');
      await grown;
      await check();
      const answer = await operator.run('. gramme-cluster/ops.env; ! gramme may-stop');
      assert.match(answer, /read-min-nodes needs 2 nodes, and 1 would be left/);
      await second.kill();
      await eventually(() => assert.rejects(reader.get('count'), /NOREPLICAS/));
      await assert.rejects(reader.set('other', 1), /NOREPLICAS/);
    },
  );

longTest('install.sh fails if the node ends after it has opened its port for clients', { skip }, async (t) => {
  const operator = new Operator(t);
  const [host] = operator.machines(['failing.example.org']);
  await operator.run(`gramme init ${host.name}`);
  await operator.run(`sed -i 's/^WAIT_SECONDS=.*/WAIT_SECONDS=8/' gramme-cluster/${host.name}/install.sh`);
  fs.appendFileSync(operator.file(`${host.name}/gramme.conf`), 'cluster-port 26379\n');
  const { code, output } = await operator.install(host);
  assert.match(output, /the node does not run at port 6379/);
  assert.deepEqual([code, fs.existsSync(`${host.root}/etc/gramme/has-run`)], [1, false]);
});

releaseTest(
  "the manual's lines for plain text serve a Sentinel client that has only a password",
  { skip },
  async (t) => {
    const operator = new Operator(t);
    const hosts = ['127.0.0.21', '127.0.0.22', '127.0.0.23'];
    await operator.run(`gramme init ${hosts.join(' ')} --local`);
    for (const host of hosts) {
      const file = operator.file(`${host}/gramme.conf`);
      const kept = fs.readFileSync(file, 'utf8').replace(/^(port|sentinel-tls|user default) .*/gm, '');
      fs.writeFileSync(file, kept + blocksOf('docs/reference/OTHER-CLIENTS.md', 'conf')[0]);
      operator.launch(`exec gramme-server ${file}`);
    }
    const sentinels = hosts.map((host) => ({ host, port: 26_379 }));
    const redis = new Redis({ name: 'mymaster', sentinels, password: 'PASSWORD' }).on('error', () => {});
    atEnd(t, () => redis.disconnect());
    await eventually(async () => assert.equal(await redis.set('a', 1), 'OK'));
  },
);
