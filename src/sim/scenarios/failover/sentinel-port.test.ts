// @isolation simulated
/** All Sentinel ports name one master, keep it for as long as it is well, and tell of each change once. */
import assert from 'node:assert/strict';
import { OVERDUE_MS, UNFIT_MS } from '../../../server/failover/master-election.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { DURABLE } from '../../scenes/failover-scene.ts';
import { SentinelScene, sentinelOf, switchMessage } from '../../scenes/sentinel-scene.ts';
import { ErrorReply } from '../../world/resp-reader.ts';

type Fault = 'stop' | 'kill' | 'pause' | 'isolate' | 'powerCut';
const NOTICE_MS = { stop: 500, kill: 500, pause: 1400, isolate: 1400, powerCut: 1400 };

for (const [nodes, fault] of cases<[number, Fault]>(
  [
    [3, 'stop'],
    [3, 'pause'],
  ],
  [
    [3, 'kill'],
    [3, 'isolate'],
    [5, 'powerCut'],
    [5, 'isolate'],
  ],
))
  scaledTest(`${nodes} nodes switch once after a ${fault} of the master, and not back`, () => {
    const s = new SentinelScene(nodes);
    return s.play(async () => {
      const { master, others, listeners } = await s.begin();
      const ofDowns = await s.session(sentinelOf(others[0]), 'SUBSCRIBE', '+sdown');
      const byPattern = await s.session(sentinelOf(others[0]), 'PSUBSCRIBE', '+sw*');
      const atDataPort = await s.session(others[0], 'PSUBSCRIBE', '*');
      const ended = s[fault](master);
      await s.time.sleep(NOTICE_MS[fault]);
      const successor = await s.agreed(others);
      assert.notEqual(successor, master);
      if (fault === 'isolate') assert.equal(await s.namedAt(master), undefined);
      await ended;
      if (fault === 'pause') s.resume(master);
      const healed = s.heal();
      for (let i = 0; i < 100; i++, await s.time.sleep(30))
        if (master.server !== null)
          assert.ok([successor, undefined].includes(await s.namedAt(master).catch(() => undefined)));
      await healed;
      assert.equal(await s.agreed(), successor);
      for (const { heard } of [...listeners, byPattern]) assert.deepEqual(heard, [switchMessage(master, successor)]);
      assert.deepEqual(atDataPort.heard, []);
      assert.equal(ofDowns.heard.length, 1);
      assert.match(String(ofDowns.heard[0]), new RegExp(`master \\w+ ${master.host} \\d+$`));
    });
  });

test('the loss of another node, a short pause, a dead link and a busy master change nothing', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const { master, others, listeners } = await s.begin();
    s.pause(master);
    await s.time.sleep(700);
    s.resume(master);
    await s.heal();
    s.block(master);
    await s.time.sleep(3000);
    s.resume(master);
    await s.heal();
    s.network.partition([master.host], [others[0].host]);
    await s.time.sleep(4000);
    assert.equal(await s.agreed(), master);
    await s.heal();
    await s.stop(others[0]);
    await s.heal();
    assert.equal(await s.agreed(), master);
    for (const { heard } of listeners) assert.deepEqual(heard, []);
  });
});

longTest('the last living node names itself, and publishes that only when the others have returned', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const { master, others, listeners } = await s.begin();
    s.kill(master);
    s.kill(others[1]);
    await s.time.sleep(1000);
    assert.equal(await s.namedAt(others[0]), others[0]);
    assert.deepEqual(listeners[0].heard, []);
    await s.heal();
    await s.time.sleep(1000);
    assert.equal(await s.agreed(), others[0]);
    assert.deepEqual(listeners[0].heard, [switchMessage(master, others[0])]);
  });
});

longTest('the first node that returns after an outage of all stays the master', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    await s.begin();
    const [first] = s.machines.toSorted((a, b) => (a.server!.nodeId < b.server!.nodeId ? 1 : -1));
    for (const machine of s.machines) s.kill(machine);
    await s.start(first);
    await s.time.sleep(5000);
    assert.equal(await s.namedAt(first), first);
    await s.heal();
    await s.time.sleep(1000);
    assert.equal(await s.agreed(), first);
  });
});

longTest('a master that stops has answered every command that it has run before any node names another', () => {
  const s = new SentinelScene(3, DURABLE);
  return s.play(async () => {
    const { master, others, listeners } = await s.begin();
    const writer = await s.session(master, 'PING');
    listeners[0].client.onMessage = () => writer.client.drop();
    const stopped = s.time.sleep(100).then(() => s.stop(master));
    let count = 0;
    while (typeof (await writer.send('INCR', 'n')) === 'number') count++;
    await stopped;
    assert.equal(await s.call(others[0], 'GET', 'n'), String(count));
  });
});

test('a master that stops names its successor at its own port before it runs the held commands', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const { master, others } = await s.begin();
    const [listener] = await s.listenAt([master]);
    const known = await s.session(sentinelOf(master), 'PING');
    const writer = await s.session(master, 'PING');
    const stopped = s.stop(master);
    await s.time.waitFor('the message', () => listener.heard.length > 0, 1000, 1);
    void writer.send('INCR', 'n');
    // As node-redis does, the client asks again, and then drops its connection with the command in flight.
    const named = (await s.namedAt(master))!;
    assert.ok(others.includes(named));
    assert.deepEqual(await known.send('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'm'), named.address.split(':'));
    writer.client.drop();
    await stopped;
    assert.equal(await s.call(named, 'GET', 'n'), null);
  });
});

for (const nodes of cases([4], [2, 3]))
  for (const askedAt of ['itself', 'a peer'])
    scaledTest(`a master of ${nodes} that is told to leave by ${askedAt} has answered all that it has run`, () => {
      const s = new SentinelScene(nodes, DURABLE);
      return s.play(async () => {
        const { master, others, listeners } = await s.begin();
        const writers = await Promise.all(Array.from({ length: 8 }, () => s.session(master, 'PING')));
        const counts = writers.map(async (writer, i) => {
          let count = 0;
          while (listeners[0].heard.length === 0 && typeof (await writer.send('INCR', `n${i}`)) === 'number') count++;
          return count;
        });
        const { onMessage } = listeners[0].client;
        let inFlight = Number.NaN;
        listeners[0].client.onMessage = (message) => {
          inFlight = [...master.server!.clients.values()].filter((c) => c.isBehind || c.suspension.isWaiting).length;
          onMessage(message);
        };
        await s.time.sleep(50);
        const at = askedAt === 'itself' ? master : others[0];
        await s.call(at, 'DYNAMO', 'LEAVE', master.server!.nodeId);
        for (const step of ['PLAN', 'COMMIT']) await s.call(at, 'DYNAMO', step);
        await s.time.sleep(1000);
        assert.equal(inFlight, 0);
        assert.ok((await Promise.all(counts)).every((count) => count > 0));
        await s.time.sleep(OVERDUE_MS);
        const successor = await s.agreed();
        for (const { heard } of listeners) assert.deepEqual(heard, [switchMessage(master, successor)]);
      });
    });

longTest('a master that is expelled while it runs is replaced at once', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const { master, others } = await s.begin();
    const { planner } = others[0].server!.routing!.cluster.membership;
    planner.plan([master.server!.nodeId]);
    planner.commit([master.server!.nodeId]);
    await s.time.sleep(500);
    assert.notEqual(await s.agreed(others), master);
  });
});

longTest('a master that can not write resigns', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const { master } = await s.begin();
    master.server!.routing!.cluster.status.whyNotReady = () => 'it fetches its partitions';
    await s.time.sleep(UNFIT_MS + 1000);
    assert.notEqual(await s.agreed(), master);
  });
});

longTest('a master that can neither write nor resign is replaced by its peers', () => {
  const s = new SentinelScene(5, [['write-min-nodes', '3']]);
  return s.play(async () => {
    const { master, others, listeners } = await s.begin();
    s.network.partition(
      [master.host],
      others.slice(1).map(({ host }) => host),
    );
    await s.time.sleep(OVERDUE_MS + 5000);
    const successor = await s.agreed(others);
    assert.notEqual(successor, master);
    for (const { heard } of listeners) assert.deepEqual(heard, [switchMessage(master, successor)]);
  });
});

test('the port for data does not know SENTINEL, in a transaction or a script either', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const { send } = await s.session(s.machines[0], 'PING');
    assert.equal(await send('SENTINEL'), "-ERR unknown command 'SENTINEL'");
    assert.deepEqual(await send('COMMAND', 'INFO', 'sentinel'), [null]);
    assert.deepEqual(await send('COMMAND', 'LIST', 'FILTERBY', 'PATTERN', 'sentinel*'), []);
    const unknown = "-ERR unknown command 'sentinel', with args beginning with: 'masters' ";
    assert.equal(await send('sentinel', 'masters'), unknown);
    assert.deepEqual([await send('MULTI'), await send('sentinel', 'masters')], ['OK', unknown]);
    assert.match(String(await send('EXEC')), /^-EXECABORT /);
    for (const word of ['masters', 'help'])
      assert.match(
        String(await send('EVAL', `return redis.call('sentinel', '${word}')`, '0')),
        /Unknown Redis command/,
      );
  });
});

test('invalidations can not be redirected to the port', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const [at] = s.machines;
    const id = await (await s.session(sentinelOf(at), 'PING')).send('CLIENT', 'ID');
    assert.match(String(await s.call(at, 'CLIENT', 'TRACKING', 'ON', 'REDIRECT', String(id))), /does not exist/);
  });
});

test('the port serves no data, and hears no message of a client', () => {
  const s = new SentinelScene(3, [['sentinel-login', 'no']]);
  return s.play(async () => {
    const [at] = s.machines;
    const listener = await s.session(sentinelOf(at), 'PSUBSCRIBE', '*');
    assert.equal(await s.call(at, 'PUBLISH', '+switch-master', 'm a 1 b 2'), 0);
    assert.equal(await s.call(at, 'CONFIG', 'SET', 'requirepass', 'secret'), 'OK');
    assert.deepEqual(at.server!.users.define('default', 'on >secret +@all'), null);
    assert.equal(at.server!.channels.subscribers.sentinelAudience('+switch-master').length, 1);
    const guest = await s.session(sentinelOf(at), 'PING');
    assert.deepEqual(await guest.send('ROLE'), ['sentinel', ['m']]);
    for (const line of [
      'GET k',
      'PUBLISH a b',
      'CONFIG GET *',
      'SHUTDOWN',
      'CLIENT KILL ID 1',
      'CLIENT LIST',
      'MONITOR',
      'RESET',
    ])
      assert.match(String(await guest.send(...line.split(' '))), /^-ERR unknown (sub)?command/);
    assert.doesNotMatch(String(await guest.send('INFO', 'everything', 'keysizes', 'events')), /# (Key|Events|Dynamo)/);
    at.server!.config.reflect('sentinel-login', 'yes');
    assert.match(String(await (await s.session(sentinelOf(at), 'PING')).send('ROLE')), /^-NOAUTH/);
    assert.deepEqual(listener.heard, []);
  });
});

test('a node that knows no master replies with an error only where a client then asks the next Sentinel', () => {
  const s = new SentinelScene(3);
  return s.play(async () => {
    const { master } = await s.begin();
    s.isolate(master);
    await s.time.sleep(NOTICE_MS.isolate);
    const { send } = await s.session(sentinelOf(master), 'PING');
    assert.match(String(await send('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'm')), /^-MASTERDOWN /);
    assert.equal(await send('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'another'), null);
    assert.deepEqual(await send('SENTINEL', 'MASTERS'), []);
    assert.equal(await send('SENTINEL', 'MASTER', 'm'), '-ERR No such master with that name');
    assert.equal(await send('sentinel', 'get-master-addr-by-name', 'm'), null, 'as redis-rb 4 asks');
    // Predis 1 gives no name. Ruby's redis-client asks in the same words, but in RESP3.
    const codes = [
      ['2', '', 'IDONTKNOW'],
      ['3', '', 'MASTERDOWN'],
      ['2', 'predis', 'IDONTKNOW'],
      ['3', 'predis', 'IDONTKNOW'],
      ['2', 'predis(laravel_v11)', 'IDONTKNOW'],
      ['2', 'ioredis', 'MASTERDOWN'],
    ];
    for (const [resp, name, code] of codes) {
      const client = s.strictClient();
      await client.connect(sentinelOf(master).address);
      const replies = await client.send([
        ['HELLO', resp],
        ...(name === '' ? [] : [['CLIENT', 'SETINFO', 'lib-name', name]]),
        ['SENTINEL', 'get-master-addr-by-name', 'm'],
      ]);
      const { reply } = replies.at(-1)!;
      assert.ok(reply instanceof ErrorReply);
      assert.equal(reply.message.split(' ')[0], code, `'${name}' in RESP${resp}`);
      client.close();
    }
    await send('CLIENT', 'SETINFO', 'lib-name', 'ioredis');
    assert.match(String(await send('sentinel', 'get-master-addr-by-name', 'm')), /^-MASTERDOWN /);
  });
});
