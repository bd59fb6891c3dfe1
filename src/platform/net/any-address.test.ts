// @isolation shared @quick
import assert from 'node:assert/strict';
import { Socket } from 'node:net';
import { test } from 'node:test';
import { firstToConnect, STAGGER_MS } from './any-address.ts';

type Address = readonly [name: string, outcome: 'connect' | 'error' | 'silence', afterMs?: number];
const NEVER = new Promise<never>(() => {});

/** Resolves with the name of the address that is taken, and of those whose sockets are left open. */
async function race(addresses: Address[], aborted = NEVER) {
  const names = new Map<Socket, string>();
  const open = ([name, outcome, afterMs = 0]: Address) => {
    const socket = new Socket();
    names.set(socket, name);
    setTimeout(() => socket.destroyed || socket.emit(outcome, new Error(`${name} refuses`)), afterMs);
    return socket;
  };
  const taken = await firstToConnect(addresses, open, aborted).then(
    (socket) => names.get(socket),
    (error) => error.message,
  );
  return [taken, [...names].filter(([socket]) => !socket.destroyed).map(([, name]) => name)];
}

test('a distant address is waited for, and a silent one holds up no other', async () => {
  const far: Address = ['far', 'connect', 2 * STAGGER_MS];
  const [near, silent, closed]: Address[] = [
    ['near', 'connect'],
    ['silent', 'silence'],
    ['closed', 'error'],
  ];
  const outcomes = await Promise.all([
    race([far, closed]),
    race([far, silent]),
    race([silent, closed, near]),
    race([closed, ['other', 'error']]),
    race([silent], Promise.reject(new Error('too late'))),
  ]);
  assert.deepEqual(outcomes, [
    ['far', ['far']],
    ['far', ['far']],
    ['near', ['near']],
    ['closed refuses; other refuses', []],
    ['too late', []],
  ]);
});
