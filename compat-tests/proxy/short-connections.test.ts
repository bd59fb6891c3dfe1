// @isolation shared
/** Short connections reuse the proxy's sockets, and a reused socket shows nothing of its former client. */
import assert from 'node:assert/strict';
import { longTest, test } from '../../src/sim/effort.ts';
import { encodeCommand, NO_REPLY } from '../harness/raw-connection.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { startProxy } from './proxy.ts';

const OK = '+OK\r\n';
const LOGIN = ['AUTH', 'app', 'secret'];

const addressIn = (info: string) => / addr=(\S+)/.exec(info)![1];

async function setUp(scope: Scope, flags: string[] = []) {
  const node = await startNode(scope);
  for (const user of ['app', 'other']) await node.call('ACL', 'SETUSER', user, 'on', '>secret', '~*', '&*', '+@all');
  const admin = await node.connect({ username: 'other', password: 'secret' });
  await admin.call('ACL', 'SETUSER', 'default', 'off');
  const proxy = await startProxy(scope, [node], flags);
  /** Returns the addresses of the sockets that wait in the pool. */
  const idle = async () =>
    String(await admin.client('LIST'))
      .split('\n')
      .filter((line) => line.includes(' cmd=dynamo|newclient '))
      .map(addressIn);
  return { node, admin, proxy, idle };
}

test('a socket serves the next client without the login, the id and the tracked keys of the last', async (t) => {
  const { admin, proxy, idle } = await setUp(t);
  const first = await proxy.connect();
  await first.send(LOGIN);
  const id = await first.send(['CLIENT', 'ID']);
  const address = addressIn(await first.send(['CLIENT', 'INFO']));
  for (const line of ['HELLO 3', 'CLIENT TRACKING ON', 'GET former']) await first.send(line.split(' '));
  // The node forgets all tracked keys when its last tracking client has gone.
  await admin.client('TRACKING', 'ON');
  await first.close();
  await eventually(async () => assert.equal((await idle()).length, 1));
  const second = await proxy.connect();
  assert.match(await second.send(['GET', 'k']), /^-NOAUTH/);
  await second.send(LOGIN);
  assert.equal(addressIn(await second.send(['CLIENT', 'INFO'])), address);
  assert.notEqual(await second.send(['CLIENT', 'ID']), id);
  assert.equal(await admin.client('KILL', 'ID', id.slice(1, -2)), 0);
  for (const line of ['HELLO 3', 'CLIENT TRACKING ON', 'GET own']) await second.send(line.split(' '));
  await admin.mset('former', 1, 'own', 1);
  await second.until(() => second.pushes.length > 0);
  assert.deepEqual(second.pushes, ['>2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nown\r\n']);
});

test('a client gets the login that the node gives when the client arrives, and not when its socket fell idle', async (t) => {
  const { admin, proxy, idle } = await setUp(t);
  const pingOnce = async () => {
    const client = await proxy.connect();
    return client.send(['PING']).finally(() => client.close());
  };
  for (const change of ['CONFIG SET requirepass new', 'ACL SETUSER default off', 'ACL SETUSER default >new']) {
    await admin.call('ACL', 'SETUSER', 'default', 'on', 'nopass');
    assert.equal(await pingOnce(), '+PONG\r\n');
    await eventually(async () => assert.notDeepEqual(await idle(), []));
    await admin.call(...(change.split(' ') as [string]));
    assert.match(await pingOnce(), /^-NOAUTH/, change);
  }
});

/** What a client does before it closes, and whether its socket is reused. Its last command need not have its reply. */
const LEFT_BEHIND: [lines: string[], isReused: boolean][] = [
  [['SELECT 3'], true],
  [['CLIENT SETNAME former'], true],
  [['CLIENT SETINFO LIB-NAME former', 'CLIENT SETINFO LIB-VER 1'], true],
  [['HELLO 3'], true],
  [['CLIENT NO-EVICT ON', 'CLIENT NO-TOUCH ON'], true],
  [['CLIENT REPLY OFF'], true],
  [['WATCH k'], true],
  [['MULTI', 'SET queued 1'], true],
  [['SUBSCRIBE news', 'PSUBSCRIBE n*'], true],
  [['HELLO 3', 'CLIENT TRACKING ON', 'GET k'], true],
  [['INCR n', 'WAIT 0 0'], true],
  [['QUIT'], true],
  [['EVAL for/i=1,3000000/do/end/return/"late" 0'], true],
  [['BLPOP jobs 0'], false],
  [['DYNAMO ALLKEYS'], false],
];

longTest('a reused socket shows nothing of its former client', async (t) => {
  const { node, admin, proxy, idle } = await setUp(t);
  const stateOf = (info: string) => info.match(/\b(name|flags|db|[ps]?sub|multi|watch|user|redir|resp|lib-\w+)=\S*/g);
  const direct = await node.connect({ username: 'app', password: 'secret', protocol: 2, disableClientInfo: true });
  const fresh = stateOf(String(await direct.client('INFO')));
  for (const [lines, isReused] of LEFT_BEHIND) {
    const former = await proxy.connect();
    await former.send(['AUTH', 'other', 'secret']);
    const address = addressIn(await former.send(['CLIENT', 'INFO']));
    await former.flush(
      Buffer.concat(lines.map((line) => encodeCommand(line.split(' ').map((w) => w.replaceAll('/', ' '))))),
    );
    await former.close();
    await eventually(async () => {
      assert.equal(await proxy.metric('clients'), 0);
      assert.deepEqual(await idle(), isReused ? [address] : [], String(lines));
    });

    const next = await proxy.connect();
    assert.match(await next.send(['PING']), /^-NOAUTH/);
    assert.equal(await next.send(LOGIN), OK);
    const info = await next.send(['CLIENT', 'INFO']);
    assert.equal(addressIn(info) === address, isReused);
    assert.deepEqual(stateOf(info), fresh, String(lines));
    await admin.multi().set('k', 'changed').publish('news', 'x').exec();
    assert.equal(await next.nextWithin(20), NO_REPLY);
    for (const words of [['MULTI'], ['EXISTS', 'k', 'queued']]) await next.send(words);
    assert.equal(await next.send(['EXEC']), '*1\r\n:1\r\n');
    await next.close();
    await eventually(async () => assert.equal((await idle()).length, 1));
  }
});

longTest('the writes of a reused socket are resolved in a session of their own', async (t) => {
  const { admin, proxy, idle } = await setUp(t);
  const former = await proxy.connect();
  for (const words of [
    ['AUTH', 'other', 'secret'],
    ['INCRBY', 'former', '7'],
  ])
    await former.send(words);
  await former.close();
  await eventually(async () => assert.equal((await idle()).length, 1));
  const [address] = await idle();
  const next = await proxy.connect();
  for (const words of [LOGIN, ['SET', 'n', '0']]) await next.send(words);
  assert.equal(addressIn(await next.send(['CLIENT', 'INFO'])), address);
  const id = (await next.send(['CLIENT', 'ID'])).slice(1, -2);
  await admin.client('PAUSE', 60_000, 'WRITE');
  const counted = next.send(['INCR', 'n']);
  await eventually(async () => assert.match(String(await admin.client('LIST', 'ID', id)), / flags=b /));
  await admin.client('KILL', 'ID', id);
  await admin.client('UNPAUSE');
  assert.deepEqual([await counted, await admin.get('n')], [':1\r\n', '1']);
});

longTest('--default-user logs in a program that sends only a password, and lends none', async (t) => {
  const { proxy } = await setUp(t, ['--default-user', 'app']);
  for (const [login, user] of [
    ['AUTH secret', 'app'],
    ['PING', null],
    ['auth default secret', 'app'],
    ['AUTH wrong', null],
    ['HELLO 2 SETNAME auth AUTH default secret', 'app'],
    ['HELLO 3', null],
    ['AUTH other secret', 'other'],
  ] as const) {
    const client = await proxy.connect();
    await client.send(login.split(' '));
    assert.match(await client.send(['ACL', 'WHOAMI']), new RegExp(user === null ? '^-NOAUTH' : `\n${user}\r`), login);
    await client.close();
  }
});
