// @isolation shared
/** Values, commands and replies above 256 KB, which nodes send to each other in parts. */

import { test } from 'node:test';
import { sharedNodes } from '../harness/start.ts';
import { assertManyValues, assertOneValue, MB } from './large-values.ts';

const threeNodes = sharedNodes({ count: 3 });

test('a value of 3 MB can be written and read at any node', async () => assertOneValue(await threeNodes(), 3 * MB));

test('the same for a command with many values, and for a long reply', async () =>
  assertManyValues(await threeNodes(), MB / 2));
