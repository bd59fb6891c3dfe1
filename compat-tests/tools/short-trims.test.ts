// @isolation shared
/**
 * Redis passes some approximate trims on with too low an id. A following import still ends with the source's entries,
 * and an import of append-only files names the streams.
 */

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { startNode } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { follow, interrupt, PROMPT, say } from './support.ts';

const TRIMS = {
  delref: 'XTRIM delref MINID ~ 8 DELREF',
  acked: 'XTRIM acked ACKED MINID ~ 8',
  add: 'XADD add DELREF MINID ~ 8 10 f v',
  renamed: 'XADD renamed MINID ~ 8 ACKED 10 f v; RENAME renamed new',
  used: 'XTRIM used MINID ~ 8 DELREF',
};

const idsOf = async (node: TestNode, key: string) =>
  ((await node.call('XRANGE', key, '-', '+')) as string[][]).map(([id]) => id).join();

longTest('trimmed entries are removed, and the work of moved programs stays', { skip: noReference }, async (t) => {
  const directives = { ...PROMPT, 'stream-node-max-entries': 5 };
  const [source, target] = await Promise.all([startReference(t, { directives }), startNode(t)]);
  for (const key of Object.keys(TRIMS)) {
    for (let id = 1; id < 10; id++) await source.call('XADD', key, id, 'f', 'v');
    await say(source, `XGROUP CREATE ${key} g 0; XREADGROUP GROUP g c STREAMS ${key} >; XACK ${key} g 1 3 4 5 6 8`);
  }
  const tool = follow(t, source, target);
  await tool.printed('up to date');
  await say(target, 'XADD used 11 moved v; XACK used g 9');
  await say(source, `${Object.values(TRIMS).join(';')}; XADD used 12 f v; XACK acked g 2; SET mark 1`);
  await eventually(async () => assert.equal(await target.call('GET', 'mark'), '1'));
  await interrupt(tool);
  const { code, said } = await runHere('compare', source.url, target.url, '--match', '[^u]*');
  assert.equal(code, 0, said);
  assert.equal(await idsOf(target, 'used'), '8-0,9-0,11-0,12-0');
  assert.deepEqual(await target.call('XPENDING', 'used', 'g', '-', '+', 9), []);
});

test('an import of append-only files names the streams that may keep entries', { skip: noReference }, async (t) => {
  const directives = { appendonly: true, appendfsync: 'always', 'stream-node-max-entries': 5 };
  const [source, target] = await Promise.all([startReference(t, { directives }), startNode(t)]);
  for (const key of ['delref', 'add', 'exact', 'length', 'plain'])
    for (let id = 1; id < 10; id++) await source.call('XADD', key, id, 'f', 'v');
  await say(
    source,
    `${TRIMS.delref}; ${TRIMS.add}; XTRIM exact MINID 8 DELREF; XTRIM length MAXLEN ~ 2 DELREF
    XADD plain MINID ~ 8 10 DELREF ACKED; RENAME add new`,
  );
  const { code, said } = await runHere('import', join(source.directory, 'appendonlydir'), ...target.at);
  assert.deepEqual([code, said.match(/"\w+"(?=: .*trimmed)/g)], [1, ['"delref"', '"add"', '"new"']]);
  assert.match(said, /^failed +3\nseconds .*\n$/m);
  const compared = await runHere('compare', source.url, target.url, '--match', '[elp]*');
  assert.equal(compared.code, 0, compared.said);
});

longTest(
  "a following import is incomplete if it can't ask the source about a trim",
  { skip: noReference },
  async (t) => {
    const directives = { ...PROMPT, 'stream-node-max-entries': 5 };
    const [source, target] = await Promise.all([startReference(t, { directives }), startNode(t)]);
    await say(source, 'ACL SETUSER copier on >secret +psync +replconf +ping');
    for (let id = 1; id < 10; id++) await source.call('XADD', 'delref', id, 'f', 'v');
    const tool = follow(t, { url: source.url.replace('//', '//copier:secret@') }, target);
    await tool.printed('up to date');
    await say(source, TRIMS.delref);
    tool.signal('SIGINT');
    const { code, output } = await tool.exited();
    assert.notEqual(await idsOf(target, 'delref'), await idsOf(source, 'delref'));
    assert.match(output, /^the groups and trims of streams: NOPERM.*\nincomplete: .*\n$/ms);
    assert.equal(code, 1);
  },
);
