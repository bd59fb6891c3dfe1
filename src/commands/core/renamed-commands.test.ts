// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { COMMANDS } from '../index.ts';
import { CommandNames } from './renamed-commands.ts';
import { CommandTable } from './table.ts';

test('renaming a mistyped command of a built-in module gets a warning', () => {
  const settings = ['json.dell', 'json.del', 'psync', 'ts.add'].map((name) => ({
    name: 'rename-command',
    values: [name, ''],
    where: name,
  }));
  const warnings: string[] = [];
  CommandNames.of(settings, new CommandTable(COMMANDS), (warning) => warnings.push(warning));
  assert.deepEqual(warnings, ['rename-command names json.dell, which is no command. Correct the name']);
});
