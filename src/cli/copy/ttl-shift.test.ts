// @isolation shared
/** The real deadlines are restored although the target can't serve for a moment. */
import assert from 'node:assert/strict';
import { describe, type TestContext } from 'node:test';
import { startNode } from '../../../compat-tests/harness/start.ts';
import { forClients } from '../../base/error-codes.ts';
import { MAY_HAVE_RUN, NO_COORDINATOR, STARVED } from '../../base/errors.ts';
import { test } from '../../sim/effort.ts';
import { ToolConnection, type Words } from '../client/connection.ts';
import { TtlShift } from './ttl-shift.ts';

/** Each command that `moveBack` sends, and the error that it gets once. */
const FAULTS = {
  SCRIPT: 'LOADING Gramme is waiting to join its cluster',
  INFO: 'BUSY Redis is busy running a script',
  DBSIZE: NO_COORDINATOR.message,
  SELECT: STARVED.message,
  SCAN: STARVED.message,
  PEXPIRETIME: STARVED.message,
  EVALSHA: forClients(MAY_HAVE_RUN.message),
};

/** Shifts the deadline of a key in two databases, and fails the first `command` of `moveBack` with `message`. */
async function prepare(t: TestContext, command: string, message: string) {
  const node = await startNode(t);
  const server = await ToolConnection.to({ host: node.host, port: node.port, isSecure: false }, undefined, 0);
  t.after(() => server.drop());
  const [shift, deadline] = [new TtlShift(), Date.now() + 900_000];
  const inDatabases = (...args: string[]) =>
    Promise.all(['0', '3'].map((db) => Promise.all([server.call('SELECT', db), server.call(args)]).then((r) => r[1])));
  shift.begin();
  await inDatabases('SET', 'k', 'v', 'PXAT', String(shift.of(deadline)));
  shift.end();
  let failures = 0;
  const call = async (...args: Words[]) => {
    const reply = await server.call(...args);
    if (args.flat()[0] === command && failures++ === 0) throw new Error(message);
    return reply;
  };
  const moveBack = () => shift.moveBack({ call }, () => true, { answered: Promise.resolve() });
  return { moveBack, deadline, deadlines: () => inDatabases('PEXPIRETIME', 'k'), hasFailed: () => failures > 0 };
}

describe('moving deadlines back', { concurrency: true }, () => {
  for (const [command, message] of Object.entries(FAULTS))
    test(`a temporary error of ${command} is waited out`, async (t) => {
      const { moveBack, deadline, deadlines, hasFailed } = await prepare(t, command, message);
      await moveBack();
      assert.ok(hasFailed());
      assert.deepEqual(await deadlines(), [deadline, deadline]);
    });

  test('any other error is thrown', async (t) => {
    const { moveBack } = await prepare(t, 'SCAN', 'NOPERM this user may not scan');
    await assert.rejects(moveBack(), /NOPERM/);
  });
});
