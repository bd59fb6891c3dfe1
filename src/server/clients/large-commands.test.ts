// @isolation shared @quick
/** Tests how many large commands a node receives at one time, and that a slow sender does not keep the others out. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from '../../connection/client.ts';
import { LargeCommands } from './large-commands.ts';

const MB = 1024 * 1024;
/** With this limit for all clients, large commands may take 32 MB. */
const CLIENT_BYTES = 128 * MB;

function sending(mb: number, arrivedMb = 0): Client {
  const input = { parser: { bytesWanted: () => mb * MB }, buffer: Buffer.alloc(0), start: 0, end: arrivedMb * MB };
  return { input, commands: 0, isClosed: false, suspension: { argv: null, isWaiting: false } } as unknown as Client;
}

test('a large command is admitted if it fits beside the others, or if it is the only one', () => {
  const large = new LargeCommands();
  assert.deepEqual(
    [20, 20, 12, 1].map((mb) => large.admit(sending(mb), CLIENT_BYTES)),
    [true, false, true, false],
  );
  assert.ok(new LargeCommands().admit(sending(100), CLIENT_BYTES));
});

test('a command counts for a second, and for longer only if its bytes keep arriving', () => {
  const isAdmittedBeside = (arrivedMb: number, ms: number) => {
    const large = new LargeCommands();
    large.admit(sending(24, arrivedMb), CLIENT_BYTES);
    large.age(ms);
    return large.admit(sending(24), CLIENT_BYTES);
  };
  assert.deepEqual([isAdmittedBeside(0, 900), isAdmittedBeside(0, 1100)], [false, true]);
  assert.deepEqual([isAdmittedBeside(16, 2900), isAdmittedBeside(16, 3100)], [false, true]);
});
