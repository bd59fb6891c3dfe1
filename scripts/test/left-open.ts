/**
 * Loaded before each test file that has a process of its own. A client, server or timer that a test leaves open keeps
 * its process alive. This makes the file fail soon after its last test, and names what is open.
 */
import { after, beforeEach } from 'node:test';
import { isMainThread } from 'node:worker_threads';

/** Time for the file's own hooks, which run after the one below and may stop a cluster. */
const CLOSING_MS = Number(process.env['TEST_CLOSING_MS'] ?? 30_000);

function fail(): void {
  console.error(`the tests are over, and these are still open: ${process.getActiveResourcesInfo().join(', ')}`);
  process.exit(1);
}

/** For the moment when the last test is over. */
export const failIfLeftOpen = () => setTimeout(fail, CLOSING_MS).unref();

// threads and child processes of a test inherit the option that loads this file
if (isMainThread && !process.execArgv.includes('--test') && /\.test\.m?js$/.test(process.argv[1] ?? '')) {
  let timer: NodeJS.Timeout | undefined;
  after(() => {
    timer = failIfLeftOpen();
  });
  // a file may define more tests after an `await`
  beforeEach(() => clearTimeout(timer));
}
