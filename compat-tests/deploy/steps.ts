/** Steps of a story that build on each other. When one fails, the containers' logs are shown and the rest is skipped. */
import type { TestContext } from 'node:test';
import { effort } from '../../src/sim/effort.ts';
import type { Container } from './container.ts';

const LOG_LINES = 40;

type Step = (name: string, action: () => Promise<void>) => Promise<void>;

export function stepsOf(t: TestContext, containers: () => Container[]): { step: Step; longStep: Step } {
  let hasFailed = false;
  const step: Step = (name, action) =>
    t.test(name, { skip: hasFailed && 'an earlier step has failed' }, async () => {
      try {
        await action();
      } catch (error) {
        hasFailed = true;
        for (const { spec, address, log } of containers())
          console.error(`--- ${spec.ownNames[0]} at ${address}\n${log.split('\n').slice(-LOG_LINES).join('\n')}`);
        throw error;
      }
    });
  return { step, longStep: effort<Step>((name) => t.test(name, { skip: 'only in the long tests' }), step) };
}
