// @isolation simulated
/** Settings and users belong to the cluster: through restarts, joins and cuts all nodes come to the same. */
import assert from 'node:assert/strict';
import { Operator } from '../../../../compat-tests/harness/simulated-operator.ts';
import { listOf } from '../../../cli/client/node-options.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, seeds, test } from '../../effort.ts';
import { SeededRandom } from '../../world/random.ts';

const BOB = ['user', 'bob', 'on', '>secret', '+@all', '~*'];

class Admin extends Operator {
  /** The replies on a new connection; an error is its text after a minus. */
  async say(at: Machine, ...commands: string[]): Promise<unknown[]> {
    const words = commands.map((command) => command.split(' '));
    const outcomes = await this.cluster.client().pipeline(at.address, words, 8000);
    return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : `-${outcome.message}`));
  }

  async restartWith(m: Machine, directives = m.directives): Promise<void> {
    if (m.state !== 'down') this.cluster.kill(m);
    m.directives = directives;
    await this.cluster.start(m);
    await this.settle();
  }

  async settle(): Promise<void> {
    assert.ok(await this.cluster.ready(60_000), String(this.cluster.unready()));
    await this.cluster.time.sleep(1000);
  }

  isolate(m: Machine, others = this.cluster.machines): void {
    for (const other of others) {
      this.cluster.network.cut(m.host, other.host);
      this.cluster.network.cut(other.host, m.host);
    }
  }

  expect(name: string, value: string): void {
    for (const m of this.cluster.machines) assert.equal(m.server!.config.get(name), value, `${name} at ${m.name}`);
  }

  expectUsers(...names: string[]): void {
    for (const { server, name } of this.cluster.machines)
      assert.deepEqual(
        server!.users.all().map((user) => user.name),
        names,
        name,
      );
  }
}

test('a setting outlasts restarts, reaches a node that was away or joins, and a changed line wins', async () => {
  const o = new Admin(3, ['majority-keys', 'old:*']);
  await o.cluster.play(async () => {
    const [a, b, c] = o.cluster.machines;
    await o.cluster.stop(c);
    await o.cluster.time.sleep(3000);
    assert.deepEqual(await o.say(a, 'CONFIG SET majority-keys lock:* ZSET-max-ziplist-entries 7 timeout 9'), ['OK']);
    assert.equal(b.server!.config.get('timeout'), '0', 'it belongs to a node');
    for (const m of [a, b]) o.cluster.powerCut(m);
    await Promise.all([a, b, c].map((m) => o.cluster.start(m)));
    await o.settle();
    const joiner = o.cluster.addMachine();
    await o.restartWith(joiner, [['maxmemory-policy', 'allkeys-lru'], BOB]);
    await o.restartWith(joiner);
    o.expect('majority-keys', 'lock:*');
    o.expect('zset-max-listpack-entries', '7');
    o.expect('maxmemory-policy', 'noeviction');
    o.expectUsers('default');
    const [latest] = listOf(await o.call(joiner, 'DYNAMO', 'SETTINGS'));
    assert.match(`${latest['name']} ${latest['by']}`, /^majority-keys user default from .*, at node [0-9a-f]{8}$/);
    await o.restartWith(b, [['majority-keys', 'new:*']]);
    o.expect('majority-keys', 'old:* new:*');
    assert.deepEqual(await o.say(c, 'CONFIG SET majority-keys last:*'), ['OK']);
    await o.restartWith(b);
    o.expect('majority-keys', 'last:*');
    assert.deepEqual((await o.status(a)).problems, []);
  });
});

test('a deleted user can log in nowhere, not even at a node that has just started', async () => {
  const o = new Admin(3, BOB);
  await o.cluster.play(async () => {
    const [a, b, c] = o.cluster.machines;
    const session = o.cluster.client();
    let isLost = false;
    session.onLost = () => {
      isLost = true;
    };
    assert.equal((await session.call(b.address, ['AUTH', 'bob', 'secret'], 2000)).kind, 'ok');
    await o.cluster.stop(c);
    await o.cluster.time.sleep(3000);
    assert.deepEqual(await o.say(a, 'ACL DELUSER bob', 'ACL SETUSER eve on >x +get ~e:* (+set ~f:*)'), [1, 'OK']);
    await o.cluster.time.waitFor('its connection ends', () => isLost, 1000, 1);
    // its links take longer than the client does
    for (const other of [a, b]) o.cluster.network.clog(other.host, c.host);
    await o.cluster.start(c);
    o.cluster.time.after(300, () => o.cluster.network.healAll());
    const [asBob, asEve] = await o.say(c, 'AUTH bob secret', 'AUTH eve x');
    assert.match(String(asBob), /^-WRONGPASS/);
    assert.equal(asEve, 'OK');
    assert.deepEqual(c.server!.users.lines(), a.server!.users.lines());
    assert.doesNotMatch(JSON.stringify(await o.call(c, 'DYNAMO', 'SETTINGS')), /[0-9a-f]{64}/);
  });
});

test('a client that connects to a starting node needs the password that was set meanwhile', async () => {
  const o = new Admin(3, BOB);
  await o.cluster.play(async () => {
    const [a, b, c] = o.cluster.machines;
    await o.cluster.stop(c);
    await o.cluster.time.sleep(3000);
    assert.deepEqual(await o.say(a, 'CONFIG SET requirepass secret'), ['OK']);
    for (const other of [a, b]) o.cluster.network.clog(other.host, c.host);
    await o.cluster.start(c);
    o.cluster.time.after(300, () => o.cluster.network.healAll());
    assert.match(String(await o.say(c, 'ACL WHOAMI')), /^-NOAUTH/);
  });
});

test('a joining node closes the connections that only its own configuration has let in', async () => {
  const o = new Admin(2, BOB);
  await o.cluster.play(async () => {
    const [a, b] = o.cluster.machines;
    await o.say(a, 'SET k v', 'ACL SETUSER bob resetpass >new', 'CONFIG SET requirepass secret');
    const joining = o.cluster.addMachine();
    joining.directives = a.directives;
    o.isolate(joining, [a, b]);
    await o.cluster.start(joining);
    const [nobody, bob] = [o.cluster.client(), o.cluster.client()];
    await nobody.call(joining.address, ['PING'], 3000);
    assert.equal((await bob.call(joining.address, ['AUTH', 'bob', 'secret'], 3000)).kind, 'ok');
    joining.member = true;
    o.cluster.network.healAll();
    await o.settle();
    for (const client of [nobody, bob])
      assert.notEqual((await client.call(joining.address, ['GET', 'k'], 3000)).kind, 'ok');
  });
});

test('a new password, or a file without the default user, undoes no concurrent restriction', async () => {
  for (const command of ['CONFIG SET requirepass new', 'ACL LOAD']) {
    const o = new Admin(2);
    await o.cluster.play(async () => {
      const [a, b] = o.cluster.machines;
      const { config } = b.server!;
      const get = config.get.bind(config);
      config.get = (name) => (name === 'aclfile' ? 'users.acl' : get(name));
      config.aclFile = { read: () => 'user ops on nopass', write: async () => {} };
      o.isolate(b);
      await o.say(a, 'ACL SETUSER default resetkeys ~public:*');
      await o.say(b, command);
      o.cluster.network.healAll();
      await o.settle();
      for (const m of [a, b]) assert.match(m.server!.users.get('default')!.describe(), / ~public:\* /, command);
    });
  }
});

test('the reply names a node that may still allow what was forbidden, and the status finds it', async () => {
  const o = new Admin(3, BOB);
  await o.cluster.play(async () => {
    const [a, , c] = o.cluster.machines;
    o.isolate(c);
    const replies = await o.say(a, 'CONFIG SET notify-keyspace-events KEA', 'ACL SETUSER eve', 'ACL DELUSER bob');
    assert.deepEqual(replies.slice(0, 2), ['OK', 'OK']);
    assert.match(String(replies[2]), new RegExp(`^-ERR set, but not at ${c.address}: `));
    assert.match(String(await o.say(a, 'CONFIG SET majority-keys lock:*')), /^-ERR set, but not at /);
    const { warnings } = await o.finds(a, /^majority-keys differs between .*CONFIG SET majority-keys/);
    assert.match(warnings[0].what, /^notify-keyspace-events differs between /);
    assert.match(warnings[1].what, new RegExp(`^the users differ between .*${c.address}`));
    o.cluster.network.healAll();
    await o.awaits(a, ({ ok }) => ok);
    o.expect('notify-keyspace-events', 'AKE');
    o.expectUsers('default', 'eve');
  });
});

test('a change at an isolated node undoes no deletion, no removal of a password and no off', async () => {
  const o = new Admin(3);
  await o.cluster.play(async () => {
    const [a, , c] = o.cluster.machines;
    const users = ['deleted', 'disabled', 'rotated'];
    const logins = [...users.map((user) => `AUTH ${user} leaked`), 'AUTH rotated new'];
    const expectLogins = async (...expected: boolean[]) => {
      for (const m of o.cluster.machines) {
        const replies = await o.say(m, ...logins);
        assert.deepEqual(
          replies.map((reply) => reply === 'OK'),
          expected,
          m.name,
        );
      }
    };
    await o.say(a, ...users.map((user) => `ACL SETUSER ${user} on >leaked +ping`));
    o.isolate(c);
    await o.say(a, 'ACL DELUSER deleted', 'ACL SETUSER disabled off', 'ACL SETUSER rotated <leaked >new');
    await o.say(c, ...users.map((user) => `ACL SETUSER ${user} ~reports:*`));
    for (const m of o.cluster.machines) o.cluster.powerCut(m);
    o.cluster.network.healAll();
    await Promise.all(o.cluster.machines.map((m) => o.cluster.start(m)));
    await o.settle();
    await expectLogins(false, false, false, true);
    o.expectUsers('default', 'disabled', 'rotated');
    assert.match(a.server!.users.get('rotated')!.describe(), / ~reports:\* /);

    await o.say(c, ...users.map((user) => `ACL SETUSER ${user} on >leaked`));
    await expectLogins(true, true, true, true);
  });
});

longTest('a line that is taken out counts, but a forgotten password opens no node', async () => {
  const o = new Admin(3);
  for (const m of o.cluster.machines) m.directives = [['write-min-nodes', '2'], ['requirepass', 'pw'], BOB];
  await o.cluster.play(async () => {
    const [a, b] = o.cluster.machines;
    const open = () => o.cluster.machines.map(({ server }) => server!.users.default.isOpen);
    await o.restartWith(a, []);
    o.expect('write-min-nodes', '1');
    o.expectUsers('default');
    assert.deepEqual(open(), [false, false, false]);
    await o.restartWith(a, [['requirepass', '']]);
    assert.deepEqual(open(), [true, true, true]);
    assert.deepEqual(await o.say(b, 'CONFIG SET requirepass pw'), ['OK'], 'the text that this node has already');
    assert.deepEqual(open(), [false, false, false]);
  });
});

longTest('directives of nodes and releases that differ are warnings, which pass the check', async () => {
  const o = new Admin(3);
  await o.cluster.play(async () => {
    const [a, b, c] = o.cluster.machines;
    await o.restartWith(b, [
      ['appendfsync', 'always'],
      ['rename-command', 'flushall', ''],
    ]);
    await o.call(a, 'CONFIG', 'SET', 'write-min-nodes', '4');
    // Releases may have different defaults, so the directives of b are compared only with those of its own release.
    const isOfC = (reply: unknown) => String(reply).includes(`node_id:${c.server!.nodeId}`);
    o.hear = (_, reply) => (isOfC(reply) ? String(reply).replace(/gramme_version:.*/, 'gramme_version:9.9.9') : reply);
    const { warnings } = await o.awaits(a, ({ ok }) => ok);
    const subjects = warnings.map(({ what }) => what.replace(/(:| between| for).*/, ''));
    assert.deepEqual(subjects, [
      'the releases differ',
      'appendfsync differs',
      'rename-command differs',
      'write-min-nodes asks',
    ]);
  });
});

longTest('a node that is no member has the users of the cluster, and its changes count when it is one', async () => {
  const o = new Admin(3);
  for (const m of o.cluster.machines) m.directives = [BOB];
  await o.cluster.play(async () => {
    const [a] = o.cluster.machines;
    const waiting = o.cluster.addMachine();
    waiting.directives = [['cluster-auto-join', 'no']];
    await o.cluster.start(waiting);
    await o.cluster.time.sleep(3000);
    o.expectUsers('bob', 'default');
    assert.match(String(await o.say(waiting, 'ACL DELUSER bob')), /^-ERR set, but .* when this node is a member$/);
    await o.cluster.stop(a);
    await o.cluster.start(a);
    await o.cluster.time.sleep(3000);
    assert.ok(a.server!.users.get('bob'));
    await o.say(a, 'DYNAMO PLAN', 'DYNAMO COMMIT');
    await o.settle();
    o.expectUsers('default');
  });
});

longTest('a change goes round a link that is down, and a user can delete itself', async () => {
  const o = new Admin(3, BOB);
  await o.cluster.play(async () => {
    const [a, , c] = o.cluster.machines;
    o.isolate(a, [c]);
    assert.deepEqual(await o.say(a, 'AUTH bob secret', 'ACL DELUSER bob'), ['OK', 1]);
    await o.cluster.time.sleep(100);
    o.expectUsers('default');
  });
});

longTest('after random changes, cuts and restarts all nodes have the last change that counts', async () => {
  for (const seed of seeds(0, 4, 20)) {
    const o = new Admin(4);
    const random = new SeededRandom(seed);
    const pick = <T>(list: readonly T[]) => list[Math.floor(random.next() * list.length)];
    await o.cluster.play(async () => {
      const { machines, network, time } = o.cluster;
      const users = new Set(['default']);
      const deletedAt = new Map<string, number>();
      let siblings = '100';
      for (let step = 1; step <= 20; step++) {
        const [m, user] = [pick(machines), pick(['u', 'v'])];
        if (m.state === 'down') await o.cluster.start(m);
        const what = pick(['kill', 'cut', 'heal', 'set', 'set', 'add', 'delete']);
        if (what === 'kill') o.cluster.powerCut(m);
        else if (what === 'cut') o.isolate(m);
        else if (what === 'heal') network.healAll();
        else if (what === 'set') await o.say(m, `CONFIG SET max-siblings ${(siblings = String(step))}`);
        else await o.say(m, `ACL ${what === 'add' ? 'SETUSER' : 'DELUSER'} ${user}`);
        const entry = m.server?.sharedSettings?.settings.all.get(`user ${user}`);
        const hasSeenDeletion = (entry?.history?.epoch ?? entry?.timestamp ?? 0) >= (deletedAt.get(user) ?? 0);
        if (what === 'add' && hasSeenDeletion) users.add(user);
        if (what === 'delete') {
          users.delete(user);
          deletedAt.set(user, entry!.timestamp);
        }
        await time.sleep(2 + random.next() * 500);
      }
      network.healAll();
      for (const m of machines) if (m.state === 'down') await o.cluster.start(m);
      await o.settle();
      await o.awaits(machines[0], ({ ok }) => ok);
      o.expect('max-siblings', siblings);
      o.expectUsers(...[...users].sort());
    });
  }
});
