// @isolation simulated
/**
 * Tests that each expiry of a key or of a hash field gets exactly one keyspace event, whichever write meets the key
 * before background work has removed it. The write must also have the result that it has after the removal.
 */
import assert from 'node:assert/strict';
import { EXPIRE_LOOK_MS, EXPIRE_WRITE_FIELDS } from '../../base/limits.ts';
import { KEY_WRITES, readsOf, WRITES } from '../../sim/commands/typed-lines.ts';
import { cases, scaledTest, test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { ALONE } from '../keyspace/removal-rules.ts';

/** More fields than one write removes. */
const MANY = Array.from({ length: EXPIRE_WRITE_FIELDS.usual + 2 }, (_, i) => `f${i}`);

/** For each form of `k`, the commands that make it, and the events that are due 20 ms later. */
const FORMS: Record<string, [commands: string[], events: string[]]> = {
  'a string': [['SET k v PX 10'], ['expired k']],
  'a string with a later TTL': [['SET k v', 'PEXPIRE k 10'], ['expired k']],
  'a counter': [['INCR k', 'PEXPIRE k 10'], ['expired k']],
  'an edited string': [['SETBIT k 9 1', 'PEXPIRE k 10'], ['expired k']],
  'a list': [['RPUSH k a', 'PEXPIRE k 10'], ['expired k']],
  'a hash': [['HSET k a 1', 'PEXPIRE k 10'], ['expired k']],
  'a field': [['HSET k a 1 b 2', 'HPEXPIRE k 10 FIELDS 1 a'], ['hexpired k a']],
  'the last field': [['HSETEX k PX 10 FIELDS 1 a 1'], ['hexpired k a']],
  'a field and then its hash': [
    ['HSET k a 1 b 2', 'HPEXPIRE k 5 FIELDS 1 a', 'PEXPIRE k 10'],
    ['expired k', 'hexpired k a'],
  ],
  'each of many fields': [
    [`HSETEX k PX 5 FIELDS ${MANY.length} ${MANY.join(' 1 ')} 1`, 'HSET k a 1 c 2', 'HPEXPIRE k 10 FIELDS 1 a'],
    ['a', ...MANY].map((field) => `hexpired k ${field}`).sort(),
  ],
};

const LINES = [...new Set([...Object.values(WRITES).flat(), ...KEY_WRITES, 'UNLINK k'])];

/** Opens a store that leaves expired keys to the next write, until `removeExpired` is called. */
async function setUp(isSole: boolean) {
  const time = new VirtualTime();
  const side = await Side.open(1, time, isSole);
  const { keys, expiry } = side.store;
  const events: string[] = [];
  keys.listener.wantsFields = true;
  keys.listener.notify = (_, event, key, __, fields) => {
    for (const field of fields ?? [null]) events.push(field === null ? `${event} ${key}` : `${event} ${key} ${field}`);
  };
  const holdExpired = () => {
    expiry.active = false;
    keys.removalRules = isSole ? ALONE : { ...ALONE, settleMs: () => 5000 };
  };
  const removeExpired = async () => {
    expiry.active = true;
    keys.removalRules = ALONE;
    await time.advance(3 * EXPIRE_LOOK_MS);
    holdExpired();
  };
  holdExpired();
  return { side, time, events, removeExpired };
}

/** Expiry times depend on when a command runs. */
const READS = readsOf('k').filter((line) => !line.includes('EXPIRETIME'));

const USUAL_FORMS = ['a string', 'a field'];

for (const form of Object.keys(FORMS))
  for (const isSole of USUAL_FORMS.includes(form) ? cases([false], [true]) : cases([], [false, true]))
    scaledTest(
      `${form} that has expired gets one event from any write ${isSole ? 'on a single node' : 'in a cluster'}`,
      async () => {
        const [commands, expected] = FORMS[form];
        const { side, time, events, removeExpired } = await setUp(isSole);
        const play = async (line: string, isRemovedFirst: boolean) => {
          for (const command of ['DEL k j', 'RPUSH j a', ...commands]) side.reply(command);
          events.length = 0;
          await time.advance(20);
          if (isRemovedFirst) await removeExpired();
          side.reply(line);
          await removeExpired();
          assert.deepEqual(events.filter((event) => /^h?expired /.test(event)).sort(), expected, line);
          return READS.map((read) => side.reply(read));
        };
        for (const line of LINES) assert.deepEqual(await play(line, false), await play(line, true), line);
      },
    );

for (const isSole of [false, true])
  test(`a key that replaces an expired one is new ${isSole ? 'on a single node' : 'in a cluster'}`, async () => {
    const { side, time, events } = await setUp(isSole);
    for (const line of ['SET k v', 'MSET k v', 'INCR k', 'SADD k a', 'COPY j k', 'SORT j ALPHA STORE k']) {
      for (const command of ['RPUSH j a', 'SET k v PX 10']) side.reply(command);
      await time.advance(20);
      events.length = 0;
      side.reply(line);
      assert.deepEqual(events.slice(0, 2), ['expired k', 'new k'], line);
    }
  });
