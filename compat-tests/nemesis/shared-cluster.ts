/** A cluster for the tests of a file. The first that needs it starts it, so a run without such a test pays nothing. */
import { after } from 'node:test';
import { killLeftovers } from '../durability/server.ts';
import { TestCluster } from './cluster.ts';

export function sharedCluster(...args: Parameters<typeof TestCluster.start>): () => Promise<TestCluster> {
  let started: Promise<TestCluster> | undefined;
  after(async () => {
    // one that has failed to start has failed its tests, and has ended
    await (await started?.catch(() => undefined))?.end();
    await killLeftovers();
  });
  return () => (started ??= TestCluster.start(...args));
}
