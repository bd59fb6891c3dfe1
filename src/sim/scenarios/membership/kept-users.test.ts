// @isolation simulated
/** Joining never removes a node's password, and locks out no client of the cluster that it joins. */
import assert from 'node:assert/strict';
import { Operator } from '../../../../compat-tests/harness/simulated-operator.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';

const PASSWORD = [['requirepass', 'own']];
const USERS = [
  ['user', 'default', 'off'],
  ['user', 'app', 'on', '>own', '+@all', '~*'],
];

class Admin extends Operator {
  /** Returns true if all commands succeed on a new connection. */
  async succeeds(at: Machine, ...commands: string[]): Promise<boolean> {
    const words = commands.map((command) => command.split(' '));
    const outcomes = await this.cluster.client().pipeline(at.address, words, 8000);
    return outcomes.every(({ kind }) => kind === 'ok');
  }

  async restartWith(m: Machine, directives = m.directives): Promise<Machine> {
    if (m.state !== 'down') this.cluster.powerCut(m);
    m.directives = directives;
    await this.cluster.start(m);
    await this.settle();
    return m;
  }

  async settle(): Promise<void> {
    assert.ok(await this.cluster.ready(60_000), String(this.cluster.unready()));
    await this.cluster.time.sleep(1000);
  }

  join(directives: string[][]): Promise<Machine> {
    return this.restartWith(this.cluster.addMachine(), directives);
  }

  /** Asserts that the node serves only after this login, and that the first node serves without one. */
  async expectLogin(m: Machine, login: string): Promise<void> {
    const first = this.cluster.machines[0];
    const served = [this.succeeds(m, 'GET k'), this.succeeds(m, login, 'GET k'), this.succeeds(first, 'GET k')];
    assert.deepEqual(await Promise.all(served), [false, true, true]);
  }
}

test('a node keeps its password in an open cluster, until the cluster has one', async () => {
  const o = new Admin(2);
  await o.cluster.play(async () => {
    const [a] = o.cluster.machines;
    const joiner = await o.join(PASSWORD);
    await o.expectLogin(joiner, 'AUTH own');
    await o.restartWith(joiner, []);
    assert.ok(await o.succeeds(a, 'ACL SETUSER default -flushall'));
    await o.expectLogin(joiner, 'AUTH own');
    assert.ok(await o.succeeds(a, 'CONFIG SET requirepass shared'));
    assert.deepEqual(joiner.server!.users.lines(), a.server!.users.lines());
    assert.ok(await o.succeeds(a, 'AUTH shared', 'ACL SETUSER default nopass'));
    assert.ok(await o.succeeds(joiner, 'GET k'));
  });
});

longTest('a node keeps the users of its clients, also if the cluster was opened by a command', async () => {
  const o = new Admin(2);
  await o.cluster.play(async () => {
    const [a] = o.cluster.machines;
    assert.ok(await o.succeeds(a, 'ACL SETUSER default >old', 'ACL SETUSER default nopass'));
    const joiner = await o.join(USERS);
    await o.expectLogin(joiner, 'AUTH app own');
    await o.restartWith(joiner);
    await o.expectLogin(joiner, 'AUTH app own');
    assert.equal(a.server!.users.get('app'), undefined);
    assert.ok(await o.succeeds(a, 'CONFIG SET requirepass shared'));
    assert.deepEqual(joiner.server!.users.lines(), a.server!.users.lines());
  });
});

longTest('a user with a password keeps it beside an open user of the same name', async () => {
  const o = new Admin(2);
  await o.cluster.play(async () => {
    assert.ok(await o.succeeds(o.cluster.machines[0], 'ACL SETUSER app on nopass +@all ~*'));
    const joiner = await o.join([USERS[1]]);
    assert.deepEqual(
      [await o.succeeds(joiner, 'AUTH app any'), await o.succeeds(joiner, 'AUTH app own')],
      [false, true],
    );
  });
});

longTest('a default user with few rights keeps them, and its administrator', async () => {
  const o = new Admin(2);
  await o.cluster.play(async () => {
    const joiner = await o.join([['user', 'default', 'on', 'nopass', '~public:*', '+@all'], USERS[1]]);
    await o.expectLogin(joiner, 'AUTH app own');
    assert.ok(await o.succeeds(joiner, 'GET public:k'));
  });
});

longTest('a command or an edited line at the node itself removes its password', async () => {
  const o = new Admin(2);
  await o.cluster.play(async () => {
    const [commanded, edited] = [await o.join(PASSWORD), await o.join(PASSWORD)];
    assert.ok(await o.succeeds(commanded, 'AUTH own', 'ACL SETUSER default nopass'));
    await o.expectLogin(edited, 'AUTH own');
    await o.restartWith(edited, [['requirepass', '']]);
    for (const m of [commanded, edited]) assert.ok(await o.succeeds(await o.restartWith(m), 'GET k'));
  });
});

longTest('a cluster that merges into an older one keeps the password of a command', async () => {
  const o = new Admin(4, ['cluster-founders', '2']);
  await o.cluster.tell(async () => {
    const { network, machines, time } = o.cluster;
    const [older, younger] = [machines.slice(0, 2), machines.slice(2)];
    for (const a of older)
      for (const b of younger) {
        network.cut(a.host, b.host);
        network.cut(b.host, a.host);
      }
    for (const side of [older, younger]) {
      await Promise.all(side.map((m) => o.cluster.start(m)));
      await time.sleep(10_000);
    }
    assert.ok(await o.succeeds(younger[0], 'SET k v', 'CONFIG SET requirepass own'));
    network.healAll();
    await o.settle();
    assert.equal(await o.call(older[0], 'GET', 'k'), 'v');
    for (const m of younger) await o.expectLogin(m, 'AUTH own');
  });
});
