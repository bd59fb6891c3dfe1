/**
 * Steps of a story that build on each other. When one fails, the containers' logs are shown and the rest is skipped.
 */

import type { TestContext } from 'node:test';
import { recentLogs } from '../harness/logs.ts';

export const ALL_STEPS = Number.POSITIVE_INFINITY;

export interface Story {
  name: string;
  /** What the nodes get beside the directives of the file under test. */
  directives: readonly string[];
  /** It ends after so many steps. */
  steps: number;
}

type Step = (name: string, action: () => Promise<void>) => Promise<void>;

export function stepsOf(t: TestContext, steps: number): Step {
  let hasFailed = false;
  let taken = 0;
  return async (name, action) => {
    if (taken++ >= steps) return;
    await t.test(name, { skip: hasFailed && 'an earlier step has failed' }, async () => {
      try {
        await action();
      } catch (error) {
        hasFailed = true;
        console.error(recentLogs());
        throw error;
      }
    });
  };
}
