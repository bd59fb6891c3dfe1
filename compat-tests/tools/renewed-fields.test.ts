// @isolation shared
/** A following import tells the expiry of a hash field from its deletion, and spares a field that was renewed. */
import assert from 'node:assert/strict';
import { test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { OTHER_RELEASES } from '../harness/releases.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { follow, interrupt, PROMPT, say } from './support.ts';

const fieldsOf = async (node: TestNode, key: string) => ((await node.call('HKEYS', key)) as string[]).sort().join();

for (const { name, program, skip } of OTHER_RELEASES)
  test(`${name}: the expiry of a field spares a renewed one, and a deletion does not`, { skip }, async (t) => {
    const directives = { ...PROMPT, 'enable-debug-command': true };
    const [source, target] = await Promise.all([startRedis(t, { program, directives }), startNode(t)]);
    await say(source, 'DEBUG SET-ACTIVE-EXPIRE 0; HSET h renewed 1 written 1 goes 1 deleted 1 stays 1; HSET last a 1');
    const tool = follow(t, source, target);
    await tool.printed('up to date');

    // The source's fields expire only when the test says so, and the target's are written after they have expired.
    await say(
      source,
      `MULTI; HPEXPIRE h 200 FIELDS 3 renewed written goes; HPEXPIRE last 200 FIELDS 1 a
      HSET old a 1 b 1; HPEXPIRE old 200 FIELDS 1 a; RENAME old renamed
      HSET counts a 1; HPEXPIRE counts 200 FIELDS 1 a; DEL counts; HINCRBY counts a 1
      HSET replaced a 1; HPEXPIRE replaced 200 FIELDS 1 a; HSET other a 1; RENAME other replaced
      HSET unmet a 1 b 1; HEXPIRE unmet 900 FIELDS 1 a; HPEXPIRE unmet 200 NX FIELDS 2 a b
      SET mark 1 PX 200; SET done 1; EXEC`,
    );
    await eventually(async () => assert.deepEqual(await target.call('MGET', 'mark', 'done'), [null, '1']));
    // A late target makes the tool copy keys again, which must be over before the moved program writes.
    for (const turn of ['2', '3']) {
      await source.call('SET', 'done', turn);
      await eventually(async () => assert.equal(await target.call('GET', 'done'), turn));
    }
    await say(
      target,
      'HSETEX h EX 900 FIELDS 2 renewed 2 deleted 2; HSET h written 2; HSET renamed a 2; HSET last b 2',
    );
    await say(source, 'HDEL h deleted; HDEL counts a; HDEL replaced a; HDEL unmet a; DEBUG SET-ACTIVE-EXPIRE 1');
    const lengths = () => Promise.all(['h', 'last', 'renamed'].map((key) => source.call('HLEN', key)));
    await eventually(async () => assert.deepEqual(await lengths(), [1, 0, 1]));
    await interrupt(tool);
    const left = ['h', 'last', 'renamed', 'counts', 'replaced', 'unmet'].map((key) => fieldsOf(target, key));
    assert.deepEqual(await Promise.all(left), ['renewed,stays,written', 'b', 'a,b', '', '', '']);
  });
