// @isolation process @quick
import assert from 'node:assert/strict';
import dns from 'node:dns';
import { test } from 'node:test';
import { lookup } from './lookup.ts';

test('a name keeps its address while the DNS is silent or fails, but not when the DNS says that it is gone', async (t) => {
  const asked: ((error: object | null, address?: string) => void)[] = [];
  t.mock.method(dns, 'lookup', (_: string, __: object, done: (typeof asked)[0]) => asked.push(done));
  const alive = setInterval(() => {}, 1000);
  t.after(() => clearInterval(alive));
  const find = () => new Promise((resolve) => lookup('db1', {}, (error, address) => resolve(error?.code ?? address)));
  const answered = (...answer: Parameters<(typeof asked)[0]>) => {
    const found = Promise.all([find(), find()]);
    assert.equal(asked.length, 1);
    asked.pop()!(...answer);
    return found.then(([first]) => first);
  };
  assert.equal(await answered(null, '10.0.0.1'), '10.0.0.1');
  assert.equal(await answered({ code: 'EAI_AGAIN' }), '10.0.0.1');
  assert.deepEqual([await find(), await find(), asked.length], ['10.0.0.1', '10.0.0.1', 1]);
  asked.pop()!(null, '10.0.0.2');
  assert.equal(await answered({ code: 'EAI_AGAIN' }), '10.0.0.2');
  assert.equal(await answered({ code: 'ENOTFOUND' }), 'ENOTFOUND');
  assert.equal(await answered({ code: 'EAI_AGAIN' }), 'EAI_AGAIN');
});
