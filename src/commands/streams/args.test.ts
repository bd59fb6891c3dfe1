// @isolation simulated
/** Tests how a blocking XREAD finds the id for `$` when the commands that it uses for that fail. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Argv } from '../../resp/argv.ts';
import { blockingSpec } from './args.ts';

const ERROR = '-OOM the reply is too long\r\n';

/** Returns the id that replaces `$`, or the error reply, given the replies of these commands. */
async function startAfter(replies: Record<string, string>): Promise<string> {
  const argv = Argv.from(['XREAD', 'BLOCK', '0', 'STREAMS', 's', '$']);
  const start = await blockingSpec(false).begun!(argv, async (name) => Buffer.from(replies[name]));
  return start instanceof Argv ? start.str(5) : start.toString();
}

test('$ stands for 0 only if there is no stream', async () => {
  assert.equal(await startAfter({ XINFO: '-ERR no such key\r\n' }), '0');
  assert.equal(await startAfter({ XINFO: ERROR, XREVRANGE: '*1\r\n*2\r\n$3\r\n2-0\r\n*0\r\n' }), '2-0');
  assert.equal(await startAfter({ XINFO: ERROR, XREVRANGE: ERROR }), ERROR);
});
