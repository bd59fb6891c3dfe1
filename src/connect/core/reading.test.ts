// @isolation simulated @quick
/** How the client core reads requests and replies, however their bytes are split. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { splitInline } from '../../base/inline.ts';
import { Framer, INCOMPLETE } from '../wire/framer.ts';
import { bytesOf } from '../wire/values.ts';
import type { CircuitOptions } from './front.ts';
import { Overlap } from './overlap.ts';
import { RequestQueue } from './request-queue.ts';
import { RequestReader } from './request-reader.ts';
import { MAX_SCRIPT_BYTES, Scripts } from './scripts.ts';
import type { UpstreamConnection } from './upstream-connection.ts';

const piecesOf = (text: string, size: number) => text.match(RegExp(`[^]{1,${size}}`, 'g'))!.map(bytesOf);

/** Returns each request's words, or its answer if the core gives that itself. */
function read(text: string, size: number): string[] {
  const queue = new RequestQueue();
  const reader = new RequestReader(queue, new Scripts(), { maxRequestBytes: 100_000 } as CircuitOptions);
  for (const piece of piecesOf(text, size)) reader.read(piece);
  return queue.all().map((x) => (x.isLocal ? String(x.answer).trim() : `${x.isHidden ? '~' : ''}${x.words.join('|')}`));
}

test('the end of every kind of reply is found', () => {
  const replies = [
    ...['+OK\r\n', '-ERR $5\r\n', ':-1\r\n', '$-1\r\n', '*-1\r\n', '_\r\n', '*0\r\n', '$0\r\n\r\n', '$4\r\n\r\n*1\r\n'],
    ...['%1\r\n+a\r\n~2\r\n,1.5\r\n#t\r\n', '|1\r\n+a\r\n:1\r\n*1\r\n(9\r\n', '>1\r\n=5\r\ntxt:a\r\n', '!3\r\nERR\r\n'],
  ];
  for (const size of [1, 2, 3, 1000]) {
    const [framer, found] = [new Framer('replies'), ['']];
    for (const piece of piecesOf(replies.join(''), size))
      for (let at = 0, end = 0; at < piece.length && end !== INCOMPLETE; at = end) {
        end = framer.scan(piece, at);
        found[found.length - 1] += piece.toString('latin1', at, end === INCOMPLETE ? piece.length : end);
        if (end !== INCOMPLETE) found.push('');
      }
    assert.deepEqual(found, [...replies, '']);
  }
});

test('requests are read as Redis reads them, and nothing behind a bad one is', () => {
  const error = (why: string) => `-ERR Protocol error: ${why}`;
  const cases: [string, string[]][] = [
    ['*0\r\n*-1\r\n\r\n*2\r\n$3\r\nGET\r\n$2\r\n\r\n\r\nget k\n', ['GET|\r\n', 'get|k', 'PING']],
    ['CLIENT REPLY OFF\r\nINCR a\r\nCLIENT REPLY ON\r\nCLIENT REPLY SKIP\r\n', ['~INCR|a', '+OK', '~PING']],
    ['QUIT\r\n', ['+OK']],
    ['POST / HTTP/1.1\r\n', ['']],
    ['*1\n$4\r\nPING\r\n', [error('invalid multibulk length')]],
    ['*99999999999\r\n', [error('invalid multibulk length')]],
    ['*1\r\n:1\r\n', [error("expected '$', got ':'")]],
    ['*1\r\n$-1\r\n', [error('invalid bulk length')]],
    ['*1\r\n$100001\r\n', [error('the request is too large')]],
    ['GET "k\r\n', [error('unbalanced quotes in request')]],
  ];
  for (const [text, requests] of cases)
    for (const size of [1, 1000]) assert.deepEqual(read(`${text}PING\r\n`, size), requests, text);
  assert.deepEqual(read('x'.repeat(70_000), 5000), [error('too big inline request')]);
});

test('an inline command may have quotes and escapes', () => {
  assert.deepEqual(splitInline(` a "b \\x41\\n\\"" 'c\\'\\n' d"e" ""\r\n`), ['a', 'b A\n"', "c'\\n", 'de', '']);
  for (const line of ['"a"b', "'a", "'a'b'"]) assert.equal(splitInline(line), null, line);
});

test('a message of both upstream connections passes once, by its id or else by its bytes', () => {
  const [old, fresh, same] = [{} as UpstreamConnection, {} as UpstreamConnection, bytesOf('same')];
  const overlap = new Overlap(old);
  for (const id of ['a-1', '', 'a-3']) assert.ok(overlap.passes(old, { id, name: undefined }, same), id);
  for (const id of ['a-1', 'a-2']) assert.ok(!overlap.passes(fresh, { id, name: undefined }, same), id);
  assert.deepEqual(overlap.end(0), []);
  const later = ['a-4', '', ''].map((id) => overlap.passes(fresh, { id, name: undefined }, same));
  assert.deepEqual(later, [true, false, true]);
});

test('the oldest scripts are forgotten at the limit', () => {
  const scripts = new Scripts();
  const SHA = 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db';
  scripts.keep('return 1');
  assert.equal(scripts.textOf(SHA.toUpperCase()), 'return 1');
  for (const letter of 'abc') scripts.keep(letter.repeat(MAX_SCRIPT_BYTES / 3));
  assert.equal(scripts.textOf(SHA), undefined);
});
