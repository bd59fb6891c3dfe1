/** Steps of a story that build on each other. When one fails, the containers' logs are shown and the rest is skipped. */
import type { TestContext } from 'node:test';
import type { Container } from './container.ts';

const LOG_LINES = 40;

export const ALL_STEPS = Number.POSITIVE_INFINITY;

export interface Story {
  name: string;
  /** What the nodes get beside the directives of the file under test. */
  directives: readonly string[];
  /** It ends after so many steps. */
  steps: number;
}

type Step = (name: string, action: () => Promise<void>) => Promise<void>;

export function stepsOf(t: TestContext, steps: number, containers: () => Container[]): Step {
  let hasFailed = false;
  let taken = 0;
  return async (name, action) => {
    if (taken++ >= steps) return;
    await t.test(name, { skip: hasFailed && 'an earlier step has failed' }, async () => {
      try {
        await action();
      } catch (error) {
        hasFailed = true;
        for (const { spec, address, log } of containers())
          console.error(`--- ${spec.ownNames[0]} at ${address}\n${log.split('\n').slice(-LOG_LINES).join('\n')}`);
        throw error;
      }
    });
  };
}
