// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problemsOf } from './problems.ts';
import type { ClusterStatus, NodeStatus } from './status-model.ts';

const IDS = ['a', 'b'];

/**
 * Returns the problems of two running nodes.
 * @param troubles what each node reports about the other
 */
function problems(troubles: Record<string, string>[], state: string): string[] {
  const nodes = IDS.map((id, i) => ({
    ...{ id, address: `${id}:6379`, up: true, member: true, reason: '', clockOffset: 0, disk: '' },
    sees: { [IDS[1 - i]]: state },
    troubles: troubles[i],
  }));
  return problemsOf({ nodes: nodes as unknown as NodeStatus[] } as ClusterStatus).map((p) => `${p.what}. ${p.advice}`);
}

test('nodes that do not reach each other are named, with the reason that they give', () => {
  const what = "a:6379 and b:6379 run, but don't reach each other. ";
  assert.deepEqual(problems([{ b: 'its certificate is not accepted here' }, {}], 'down'), [
    `${what}a:6379 reports about b:6379: its certificate is not accepted here`,
  ]);
  assert.match(problems([{}, {}], 'down')[0], /their logs say why/);
  const heal = (at: string, id: string) => `${at} has cut the link on purpose: run DYNAMO LINKS HEAL ${id} there`;
  assert.deepEqual(problems([{}, {}], 'cut'), [`${what}${heal('a:6379', 'b')}; ${heal('b:6379', 'a')}`]);
  assert.deepEqual(problems([{}, {}], 'alive'), []);
});

test('two servers with the same id are a problem, whatever the others see', () => {
  const found = problems([{ a: '' }, { b: '127.0.0.1:16380' }], 'alive');
  assert.equal(found.length, 1);
  assert.match(found[0], /^b:6379 runs with the data directory of another server.* at 127\.0\.0\.1:16380/);
});

test('a member that may be lost is to be started again, or else replaced', () => {
  for (const reason of ['process down', 'host down', 'no answer']) {
    const node = { id: '2936f499aa', address: 'a:6379', member: true, reason, disk: '', troubles: {} };
    const [{ advice }] = problemsOf({ nodes: [node] } as unknown as ClusterStatus);
    assert.match(advice, /\nif it is lost for good, replace it .* a new node, then gramme plan --remove 2936f499 and/);
  }
});

test('members that have left no majority are to be removed in one plan, at a member that is up', () => {
  const plansFor = (...reasons: string[]) => {
    const nodes = reasons.map((reason, i) => ({
      id: `id${i}`,
      address: `n${i}:6379`,
      member: true,
      reason,
      disk: '',
      troubles: {},
    }));
    return problemsOf({ nodes } as unknown as ClusterStatus).map(({ advice }) => /plan --remove.*/.exec(advice)![0]);
  };
  assert.deepEqual(plansFor('no answer', '', ''), ['plan --remove id0 and gramme commit']);
  const both = 'plan --remove id0 id1 and gramme commit, both at n2:6379';
  assert.deepEqual(plansFor('no answer', 'no answer', ''), [both, both]);
});
