// @isolation simulated @quick
/** The verdicts on a session's requests, given the members' reports. The gateway `a` of three members has not reported. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hash32 } from '../../base/hash.ts';
import {
  BEGUN,
  CLOSED,
  EMPTY_HANDED,
  FINAL,
  NOTED,
  READ,
  type Recorded,
  type RecordKind,
  TAKEN,
} from '../../cluster/replication/reply-cache.ts';
import { CommandTable } from '../../commands/core/table.ts';
import { COMMANDS } from '../../commands/index.ts';
import { encode } from '../../connect/wire/values.ts';
import { EVERYTHING, GROUP_KEYS, sequenceOf } from '../../connection/stamp.ts';
import { withReads } from '../forwarding/backup-reply.ts';
import type { Report } from './reporter.ts';
import { type ScriptKnowledge, unitsOf } from './units.ts';
import { type Evidence, incompleteWrites, verdictsOf } from './verdicts.ts';

const table = new CommandTable(COMMANDS);
const SENT_AT = 1000;
const MEMBERS = ['a', 'b', 'c'];

/** Returns a record of the request with this number. */
const record = (number: number, kind: RecordKind, reply: string | Buffer = ''): Recorded => ({
  id: sequenceOf(number),
  kind,
  at: SENT_AT + 1,
  reply: Buffer.from(reply),
});
const report = (records: Recorded[] = [], more: Partial<Report> = {}): Report => ({
  ...{ completeSince: 0, signature: 1, stableSince: 0, records },
  ...more,
});

function evidenceOf(nodes: Record<string, Report>, more: Partial<Evidence> = {}): Evidence {
  return {
    ...{ first: 1, sentAt: SENT_AT, gateway: 'a', coverage: EVERYTHING, mayRepublish: true, isAlone: false },
    ...{ members: MEMBERS, owners: MEMBERS, completed: new Set(), groupNames: ['g'], groups: new Map() },
    nodes: new Map(Object.entries(nodes)),
    groupOf: (key) => (key.startsWith('g:') ? 'g' : ''),
    minimumOf: () => 2,
    ...more,
  };
}

function judge(
  lines: string[],
  nodes: Record<string, Report>,
  more: Partial<Evidence> = {},
  scripts?: ScriptKnowledge,
): string[] {
  const requests = lines.map((line) => encode(line.split(' ')));
  return verdictsOf(unitsOf(table, requests, scripts), evidenceOf(nodes, more)).map((verdict) =>
    String(verdict).trim(),
  );
}
const both = (...records: Recorded[]) => ({ b: report(records), c: report(records) });

test('a write runs again only if every member but its gateway would have a record of it', () => {
  assert.deepEqual(judge(['INCR n'], both()), ['AGAIN']);
  const doubts: [string, Record<string, Report>, Partial<Evidence>?][] = [
    ['a member is silent', { b: report() }],
    ['a member has restarted', { b: report(), c: report([], { completeSince: SENT_AT + 1 }) }],
    ['the members disagree on the ring', { b: report(), c: report([], { signature: 2 }) }],
    [
      'the ring has changed',
      { b: report([], { stableSince: SENT_AT + 1 }), c: report([], { stableSince: SENT_AT + 1 }) },
    ],
    ['the gateway has left the ring', both(), { owners: ['b', 'c'] }],
    ['the session covers only groups', both(), { coverage: GROUP_KEYS }],
    ['it has begun somewhere', { b: report([record(1, BEGUN)]), c: report() }],
  ];
  for (const [why, nodes, more] of doubts) assert.deepEqual(judge(['INCR n'], nodes, more), ['DOUBT'], why);
});

test('a read runs again without any report, and a command that nothing records never does', () => {
  assert.deepEqual(judge(['GET n', 'PING'], {}), ['AGAIN', 'AGAIN']);
  for (const line of ['FLUSHDB', 'CONFIG SET timeout 1', 'SPUBLISH c m', 'EXEC'])
    assert.deepEqual(judge([line], both()), ['DOUBT'], line);
});

test('a write to a group needs the report of that group, and no other', () => {
  assert.deepEqual(judge(['INCR g:n'], both()), ['DOUBT']);
  assert.deepEqual(judge(['INCR g:n'], { b: report() }, { groups: new Map([['g', report()]]) }), ['AGAIN']);
  assert.deepEqual(judge(['INCR g:n'], {}, { groups: new Map([['g', report([record(1, FINAL, ':7')])]]) }), [':7']);
});

test('a reply counts if it was released, if two replicas have its write, or if one has completed it', () => {
  const one = { b: report([record(1, TAKEN, ':1')]), c: report() };
  assert.deepEqual(judge(['INCR n'], { b: report([record(1, FINAL, ':1')]) }), [':1']);
  assert.deepEqual(judge(['INCR n'], both(record(1, TAKEN, ':1'))), [':1']);
  assert.deepEqual(judge(['INCR n'], both(record(1, TAKEN, ':1')), { minimumOf: () => 3 }), ['DOUBT']);
  assert.deepEqual(judge(['INCR n'], one), ['DOUBT']);
  assert.deepEqual([...incompleteWrites(evidenceOf(one))], [['b', [sequenceOf(1)]]]);
  assert.deepEqual(judge(['INCR n'], one, { completed: new Set([sequenceOf(1)]) }), [':1']);
});

test('a transaction has one verdict, unless its commands have run one by one', () => {
  const lines = ['MULTI', 'INCR n', 'EXEC'];
  assert.deepEqual(judge(lines, both()), ['AGAIN', 'AGAIN', 'AGAIN']);
  assert.deepEqual(judge(lines, both(record(3, TAKEN, '*0'))), ['+OK', '+QUEUED', '*0']);
  assert.deepEqual(judge(lines, both(record(2, TAKEN, ':1'))), ['DOUBT', 'DOUBT', 'DOUBT']);
});

test('a request does not run again behind a later one that has used its keys', () => {
  const later = record(2, TAKEN, ':1');
  assert.deepEqual(judge(['GET n', 'INCR n'], both(later)), ['SKIPPED', ':1']);
  assert.deepEqual(judge(['GET other', 'INCR n'], both(later)), ['AGAIN', ':1']);
  assert.deepEqual(judge(['GET n', 'INCR n'], both(record(1, READ, '_'), later)), ['_', ':1']);
  const carrying = withReads(Buffer.from(':1'), {
    reads: [{ sequence: sequenceOf(1), reply: Buffer.from('_') }],
    written: [],
  });
  assert.deepEqual(judge(['GET n', 'INCR n'], both(record(2, TAKEN, carrying))), ['_', ':1']);
});

test('a script may have read any key, unless its source shows otherwise', () => {
  const nodes = both(record(2, TAKEN, withReads(Buffer.from(':1'), { reads: [], written: [hash32('k')] })));
  assert.deepEqual(judge(['GET n', 'EVAL s 1 k'], nodes), ['AGAIN', ':1']);
  assert.deepEqual(judge(['INCR n', 'EVAL s 1 k'], nodes), ['SKIPPED', ':1']);
  assert.deepEqual(judge(['INCR n', 'EVAL s 1 k'], nodes, {}, { namesAllKeys: () => true, recordsKeyless: true }), [
    'AGAIN',
    ':1',
  ]);
});

test('what a closed session has never begun runs again, and so does a pop that has found nothing', () => {
  const closed = { ...record(1, CLOSED, '1'), id: 2 ** 52 };
  assert.deepEqual(judge(['FLUSHDB', 'CONFIG SET timeout 1'], { a: report([closed]) }), ['DOUBT', 'AGAIN']);
  assert.deepEqual(judge(['BLPOP jobs 0'], { a: report([record(1, EMPTY_HANDED)]) }), ['AGAIN']);
  assert.deepEqual(judge(['BLPOP jobs 0'], { b: report() }), ['DOUBT']);
});

test('a message is published again while the nodes would notice a copy', () => {
  assert.deepEqual(judge(['PUBLISH c m', 'MULTI', 'PUBLISH c n', 'EXEC'], {}), Array(4).fill('REPUBLISH'));
  assert.deepEqual(judge(['PUBLISH c m'], both(), { mayRepublish: false }), ['DOUBT']);
});

test('a script that only publishes has the reply of its note, unless another run may have had an effect', () => {
  const [line, note] = [['EVAL s 1 k'], record(1, NOTED, ':1')];
  assert.deepEqual(judge(line, { b: report([note]), c: report() }), [':1']);
  assert.deepEqual(judge(line, { b: report([note]) }), ['DOUBT']);
  assert.deepEqual(judge(line, { b: report([note]), c: report([record(1, NOTED, ':2')]) }), ['DOUBT']);
  assert.deepEqual(judge(line, { b: report([note]), c: report([record(1, BEGUN)]) }), ['DOUBT']);
  assert.deepEqual(judge(line, both(note, record(1, TAKEN, ':2'))), [':2']);
});

test('a transaction with a script and no key runs again only if no member runs a release that does not record it', () => {
  const lines = ['MULTI', 'EVAL s 0', 'EXEC'];
  const verdictOf = (recordsKeyless: boolean) =>
    judge(lines, both(), { groupNames: [] }, { namesAllKeys: () => false, recordsKeyless })[2];
  assert.deepEqual([verdictOf(true), verdictOf(false)], ['AGAIN', 'DOUBT']);
});
