// @isolation simulated @quick
/** Tests what a cluster must know of a command: whether it depends on the old value, and whether it can be split. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Argv } from '../../resp/argv.ts';
import { COMMANDS } from '../index.ts';
import { CommandTable } from './table.ts';

const table = new CommandTable(COMMANDS);

function rests(...args: string[]): boolean {
  const argv = Argv.from(args);
  return table.find(argv)!.restsOnState(argv);
}

test('a plain write rests on nothing, whatever its name is written like', () => {
  for (const plain of [
    ['SET', 'k', 'v'],
    ['set', 'k', 'v', 'EX', '10'],
    ['set', 'k', 'v', 'px', '10'],
    ['MSET', 'k', 'v'],
    ['setex', 'k', '10', 'v'],
    ['psetex', 'k', '10', 'v'],
    ['dset', 'k', 'v'],
    ['ddel', 'k'],
    ['touch', 'k'],
  ])
    assert.equal(rests(...plain), false, plain.join(' '));
});

test('all others rest on the state, and so does a SET that asks for it', () => {
  for (const option of ['nx', 'XX', 'GET', 'KeepTTL']) assert.ok(rests('set', 'k', 'v', option), option);
  for (const conditional of [
    'incr',
    'append',
    'getset',
    'getdel',
    'del',
    'unlink',
    'setnx',
    'msetnx',
    'rename',
    'expire',
    'setrange',
  ])
    assert.ok(rests(conditional, 'k', '1', '2'), conditional);
});

test('deletes and plain writes are taken even where nothing of the key can be reached', () => {
  const taken = (...args: string[]) => table.find(Argv.from(args))!.isTakenAnywhere(Argv.from(args));
  for (const name of ['set', 'del', 'unlink', 'dset']) assert.ok(taken(name, 'k', 'v'), name);
  for (const name of ['incr', 'getdel', 'get', 'append']) assert.ok(!taken(name, 'k', 'v'), name);
});

test('commands that run in parts take many keys, and there is nothing that their parts would have to agree on', () => {
  const found: Record<string, string> = {};
  for (const { name } of COMMANDS) {
    const how = table.find(Argv.from([name]))?.parts ?? null;
    if (how !== null) found[name] = how;
  }
  assert.deepEqual(found, {
    del: 'sum',
    exists: 'sum',
    mget: 'list',
    mset: 'ok',
    touch: 'sum',
    unlink: 'sum',
    'watch|marks': 'list',
  });
  for (const name of Object.keys(found)) {
    const argv = Argv.from([name, 'a', '1', 'b', '2']);
    const positions = table.keyPositions(table.find(argv)!.spec, argv)!;
    assert.deepEqual([...positions], name === 'mset' ? [1, 3] : [1, 2, 3, 4], name);
  }
});
