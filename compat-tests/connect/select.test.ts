// @isolation shared
/** `connect` sends every `SELECT` of a program, and runs each command in the database that the program has chosen. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type GrammeClient } from '../../src/client.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { kept } from './clients.ts';
import { Relay } from './relay.ts';

const databaseOf = async (redis: GrammeClient) =>
  Number(/ db=(\d+) /.exec(String(await redis.call('CLIENT', 'INFO')))![1]);

async function setUp(scope: Scope) {
  const relay = await Relay.start(scope, (await startNode(scope)).port);
  const open = (options: object) => kept(scope, connect([relay.host], { retryStrategy: () => 5, ...options }));
  /** Lets no connection through until ioredis itself has to connect again, and `meanwhile` has been called. */
  const outage = async <T>(redis: GrammeClient, meanwhile: () => T) => {
    await redis.ping();
    relay.goAway();
    await eventually(() => assert.notEqual(redis.status, 'ready'));
    const result = meanwhile();
    relay.comeBack();
    return result;
  };
  return { open, outage };
}

/** Selects a database in the first promise callback that finds the client ready, which may precede the event `ready`. */
async function selectWhenReady(redis: GrammeClient, db: number): Promise<void> {
  await once(redis, 'connect');
  while (redis.status !== 'ready') {
    await redis.client('SETNAME', 'app');
    for (let i = 0; i < 20 && (redis.status as string) !== 'ready'; i++) await null;
  }
  await redis.select(db);
}

for (const enableReadyCheck of [true, false])
  test(`a SELECT directly behind the handshake is sent, with enableReadyCheck ${enableReadyCheck}`, async (t) => {
    const { open, outage } = await setUp(t);
    const redis = open({ enableReadyCheck, maxRetriesPerRequest: null });
    redis.setMaxListeners(0);
    await selectWhenReady(redis, 2);
    assert.equal(await databaseOf(redis), 2);
    await outage(redis, () => {
      const { promise, resolve } = Promise.withResolvers<void>();
      const poll = async () => {
        for (let i = 0; i < 50 && redis.status !== 'ready'; i++) await null;
        if (redis.status === 'ready') resolve(redis.select(3).then(() => {}));
      };
      redis.on('connect', () => redis.stream.on('data', poll));
      redis.once('ready', poll);
      return promise.then(() => redis.removeAllListeners('connect').stream.off('data', poll));
    });
    assert.equal(await databaseOf(redis), 3);
  });

for (const db of [0, 1])
  for (const isFirst of [true, false])
    (db === 0 ? test : longTest)(
      `commands that wait for ${isFirst ? 'the first' : 'a later'} connection keep their databases, from ${db} on`,
      async (t) => {
        const { open, outage } = await setUp(t);
        const redis = open({ db, maxRetriesPerRequest: null });
        const ask = () =>
          redis
            .pipeline()
            .client('INFO')
            .exec()
            .then((replies) => / db=(\d+) /.exec(String(replies![0][1]))![1]);
        const send = () => Promise.all([ask(), redis.select(2), ask(), redis.select(3), ask()]);
        assert.deepEqual(await (isFirst ? send() : outage(redis, send)), [String(db), 'OK', '2', 'OK', '3']);
        assert.equal(await databaseOf(redis), 3);
      },
    );
