/** Steps of a story that build on each other. When one fails, the containers' logs are shown and the rest is skipped. */
import type { TestContext } from 'node:test';
import type { Container } from './container.ts';

const LOG_LINES = 40;

export function stepsOf(t: TestContext, containers: () => Container[]) {
  let hasFailed = false;
  return (name: string, step: () => Promise<void>) =>
    t.test(name, { skip: hasFailed && 'an earlier step has failed' }, async () => {
      try {
        await step();
      } catch (error) {
        hasFailed = true;
        for (const { spec, address, log } of containers())
          console.error(`--- ${spec.ownNames[0]} at ${address}\n${log.split('\n').slice(-LOG_LINES).join('\n')}`);
        throw error;
      }
    });
}
