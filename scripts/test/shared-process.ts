/**
 * A process that runs one test file after the other, as the runner names them on its input. So the code is loaded and
 * optimised once, which takes longer than most files' tests.
 */
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { END_OF_FILE } from './reports.ts';

// the file that is running has failed, and the next one gets a new process
for (const event of ['uncaughtException', 'unhandledRejection'])
  process.on(event, (error) => {
    console.error(error);
    process.exit(1);
  });

for await (const file of createInterface({ input: process.stdin })) {
  await import(pathToFileURL(file).href);
  void test(END_OF_FILE, () => {});
}
