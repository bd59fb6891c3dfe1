/**
 * Runs a command such as MGET or DEL by scatter-gather: it is split by key, and the replies of the parts are combined.
 * `Router` does that only where no node can run the whole command, because its keys lie on both sides of a key group's
 * border, or are too many or too large to lease.
 *
 * The parts are not atomic: each is an ordinary command that may fail alone. The client then gets the error of the
 * failed part. If that error would wrongly imply that nothing was changed, the client gets `PARTLY_RUN` instead.
 */
import { isRepeated } from '../../base/error-codes.ts';
import { errorBytes, PARTLY_RUN } from '../../base/errors.ts';
import { tunable } from '../../base/tunable.ts';
import type { Route } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import { Argv } from '../../resp/argv.ts';
import { isInternal } from '../execution/internal-client.ts';
import type { Runner } from '../execution/runner.ts';
import type { ForwardSender } from '../forwarding/sender.ts';

type RunnerView = Pick<Runner, 'output' | 'placeholderForForwarded' | 'server'>;

/** A command such as DEL runs in parts if it would need leases and has more keys than this. */
export const MAX_LEASED_KEYS = tunable('leased-keys', 10_000, 2);

/** Puts the keys of each key group into one part, and all other keys into another. */
export const byGroup = (route: Route) => (route.keyGroup === null ? null : route);
/** Puts the keys of each coordinator into one part. Those without a reachable one must not delay the others. */
export const byCoordinator = (route: Route) => (route.isUnreachable ? 'nobody' : route.coordinator);

/** Returns the number of arguments for each key, including the key: 1 for MGET, and 2 for MSET. */
const stepOf = (command: Command) => command.spec.keys![0].range!.step;

/** Returns true if the number of arguments fits the number of keys, for example if each key of an MSET has a value. */
export function hasAllArguments(command: Command, argv: Argv, positions: readonly number[]): boolean {
  return argv.argc === 1 + positions.length * stepOf(command);
}

/**
 * Splits a command and sends each part to its coordinator. A placeholder keeps the position of the reply in the
 * client's output until all parts have answered.
 * @param positions The indexes of the arguments that are keys.
 * @param routes The route of each key, in the order of `positions`.
 * @param partOf Returns the same value for the routes of all keys of one part.
 */
export function scatter(
  forwardSender: ForwardSender,
  runner: RunnerView,
  client: Client,
  command: Command,
  argv: Argv,
  positions: readonly number[],
  routes: Route[],
  partOf: (route: Route) => unknown,
): void {
  const { output } = runner;
  const how = command.parts;
  const placeholder = runner.placeholderForForwarded(client, command, argv);
  const step = stepOf(command);
  const name = argv.str(0);
  const byPart = Map.groupBy(routes.keys(), (k) => partOf(routes[k]));
  const answers = new Array<Buffer>(positions.length);
  let open = byPart.size;
  let error: Buffer | null = null;
  let refusals = 0;
  let sum = 0;
  let listBytes = 0;
  // The parts stay out of the slow log, so the whole command enters it here, with the time that its client has waited.
  const { clock, stats } = runner.server;
  const [args, started] = [stats.shorten(argv), clock.monotonic()];
  const finish = () => {
    if (--open > 0) return;
    if (!isInternal(client) && !command.skipSlowlog)
      stats.recordSlow({ stat: command.stat, ms: clock.monotonic() - started, args }, client);
    output.queues.countQueued(client, -listBytes);
    if (command.write && refusals > 0 && refusals < byPart.size) output.fill(placeholder, errorBytes(PARTLY_RUN));
    else if (error !== null) output.fill(placeholder, error);
    else if (how === 'ok') output.fill(placeholder, Buffer.from('+OK\r\n'));
    else if (how === 'sum') output.fill(placeholder, Buffer.from(`:${sum}\r\n`));
    else output.fill(placeholder, Buffer.concat([Buffer.from(`*${answers.length}\r\n`), ...answers]));
  };
  const parts = [...byPart.values()].map((list) => ({
    list,
    argv: Argv.from([name, ...list.flatMap((k) => Array.from({ length: step }, (_, j) => argv.str(positions[k] + j)))]),
  }));
  for (const part of parts) {
    const { list } = part;
    forwardSender.dispatch(
      part.argv,
      client,
      null,
      (buf, start, end) => {
        if (buf[start] === 45) {
          error ??= Buffer.from(buf.subarray(start, end));
          const text = buf.latin1Slice(start, end);
          if (isRepeated(text) || text.startsWith('-MISCONF ')) refusals++;
        } else if (how === 'sum') sum += Number(buf.latin1Slice(start + 1, end - 2));
        else if (how === 'list') {
          splitList(buf, start, list, answers);
          listBytes += end - start;
          output.queues.countQueued(client, end - start);
        }
        finish();
      },
      routes[list[0]],
    );
  }
}

/** Copies the elements of one part's array reply into `answers`, at the indexes that `places` lists. */
function splitList(buf: Buffer, start: number, places: number[], answers: Buffer[]): void {
  const line = (at: number) => buf.indexOf(13, at);
  let at = line(start) + 2;
  for (const k of places) {
    const end = line(at) + 2;
    let stop = end;
    if (buf[at] === 36) {
      const n = Number(buf.latin1Slice(at + 1, end - 2));
      if (n >= 0) stop = end + n + 2;
    }
    answers[k] = Buffer.from(buf.subarray(at, stop));
    at = stop;
  }
}
