/**
 * A process that runs one test file after the other, as the runner names them on its input. So the code is loaded and
 * optimised once, which takes longer than most files' tests. With `--suites` each file is a suite, so that its hooks
 * are for its own tests.
 */
import { createInterface } from 'node:readline';
import { describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { failIfLeftOpen } from './left-open.ts';
import { END_OF_FILE } from './reports.ts';
import { track } from './untracked.ts';

// the file that is running has failed, and the next one gets a new process
for (const event of ['uncaughtException', 'unhandledRejection'])
  process.on(event, (error) => {
    console.error(error);
    process.exit(1);
  });

function defineSuite(url: string): void {
  track(true);
  void describe(url, async () => {
    await import(url);
    track(false);
  });
}

for await (const file of createInterface({ input: process.stdin })) {
  const url = pathToFileURL(file).href;
  if (process.argv.includes('--suites')) defineSuite(url);
  else await import(url);
  void test(END_OF_FILE, () => {});
}
failIfLeftOpen();
