// @isolation shared
/**
 * Python programs that subscribe without waiting for the confirmation get every result while other nodes pause and
 * restart. All clients use one node, because such a subscriber may miss what is published at another.
 */
import assert from 'node:assert/strict';
import { longTest } from '../../src/sim/effort.ts';
import { Child } from '../harness/child.ts';
import { startNodes } from '../harness/start.ts';
import { sleep } from '../harness/waiting.ts';
import { needing, optionsFor, pythonWith } from './programs/interpreters.ts';

/** A pause is too short for the node to count as failed, so confirmations wait for it. */
const PAUSE_MS = 300;
const PAUSES_OF_EACH_NODE = 5;
const WORKER = ['-m', 'celery', '-A', 'celery_tasks', 'worker', '-P', 'threads', '--without-mingle'];

for (const library of ['celery', 'redis'])
  longTest(
    `Python's ${library} gets every result while another node pauses and restarts`,
    needing(`the Python package ${library}`, pythonWith(library), async (python, t) => {
      const cluster = await startNodes(t, { count: 3, mode: 'process' });
      const [node, ...others] = cluster.nodes;
      if (library === 'celery') new Child(t, [python, ...WORKER], optionsFor(node));
      const program = new Child(t, [python, 'awaited_results.py', library], { ...optionsFor(node), hasInput: true });
      const nextResult = () => program.printed(`result ${program.log.match(/has arrived/g)?.length ?? 0} has arrived`);

      await nextResult();
      for (const other of others)
        for (let i = 0; i < PAUSES_OF_EACH_NODE; i++) {
          other.pause();
          await sleep(PAUSE_MS);
          other.resume();
          await nextResult();
        }
      await others[0].terminate();
      await nextResult();
      await others[0].restart();
      await cluster.settled();
      await nextResult();

      program.process.stdin!.end();
      const { code, output } = await program.exited();
      assert.equal(code, 0, output);
    }),
  );
