/** The reporter that `node:test` uses in each process: it turns events into `reports`. */
import type { TestEvent } from 'node:test/reporters';
import { inspect } from 'node:util';
import { END_OF_FILE, lineOf, processorSeconds } from './reports.ts';

/** The runner adds these up itself. */
const SUMMARY = /^(tests|suites|pass|fail|cancelled|skipped|todo|duration_ms) [\d.]+$/;

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const { type, data } of events) {
    if (type === 'test:diagnostic' && !SUMMARY.test(data.message)) yield `${data.message}\n`;
    if (type !== 'test:pass' && type !== 'test:fail') continue;
    const test = { kind: 'test', name: data.name, ms: data.details.duration_ms } as const;
    if (type === 'test:fail') {
      const { error } = data.details;
      // these tests have been reported
      if (data.details.type === 'suite' && 'failureType' in error && error.failureType === 'subtestsFailed') continue;
      yield lineOf({ ...test, outcome: 'failed', why: inspect(error.cause ?? error, { depth: 4 }) });
    } else if (data.name === END_OF_FILE) yield lineOf({ kind: 'end', seconds: processorSeconds() });
    else if (data.skip) yield lineOf({ ...test, outcome: 'skipped', why: String(data.skip) });
    else if (data.details.type !== 'suite') yield lineOf({ ...test, outcome: 'passed', why: '' });
  }
  yield lineOf({ kind: 'end', seconds: processorSeconds() });
}
