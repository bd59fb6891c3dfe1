/**
 * Runs a command such as MGET or DEL by scatter-gather: it is split by key, and the replies of the parts are combined.
 * `Router` does that only where no node can run the whole command, because its keys lie on both sides of a key group's
 * border, or are too many or too large to lease.
 *
 * The parts are not atomic: each is an ordinary command that may fail alone. The client then gets the error of the
 * failed part. If that error would wrongly imply that nothing was changed, the client gets `PARTLY_RUN` instead.
 */
import { copyOf } from '../../base/bytes.ts';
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
import { joinReplies } from './joined-reply.ts';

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
  const placeholder = runner.placeholderForForwarded(client, command, argv);
  const step = stepOf(command);
  const name = argv.str(0);
  const byPart = Map.groupBy(routes.keys(), (k) => partOf(routes[k]));
  const partOfKey = new Array<number>(positions.length).fill(0);
  const replies = new Array<Buffer>(byPart.size);
  let open = byPart.size;
  let error: Buffer | null = null;
  let refusals = 0;
  let keptBytes = 0;
  // The parts stay out of the slow log, so the whole command enters it here, with the time that its client has waited.
  const { clock, stats } = runner.server;
  const [args, started] = [stats.shorten(argv), clock.monotonic()];
  const finish = () => {
    if (--open > 0) return;
    if (!isInternal(client) && !command.skipSlowlog)
      stats.recordSlow({ stat: command.stat, ms: clock.monotonic() - started, args }, client);
    output.queues.countQueued(client, -keptBytes);
    if (command.write && refusals > 0 && refusals < byPart.size) output.fill(placeholder, errorBytes(PARTLY_RUN));
    else if (error !== null) output.fill(placeholder, error);
    else output.fill(placeholder, joinReplies(command.parts!, replies, partOfKey));
  };
  const parts = [...byPart.values()].map((list) => ({
    list,
    argv: Argv.from([name, ...list.flatMap((k) => Array.from({ length: step }, (_, j) => argv.str(positions[k] + j)))]),
  }));
  for (const [index, part] of parts.entries()) {
    const { list } = part;
    for (const k of list) partOfKey[k] = index;
    forwardSender.dispatch(
      part.argv,
      client,
      null,
      (buf, start, end) => {
        if (buf[start] === 45) {
          error ??= Buffer.from(buf.subarray(start, end));
          const text = buf.latin1Slice(start, end);
          if (isRepeated(text) || text.startsWith('-MISCONF ')) refusals++;
        } else {
          replies[index] = copyOf(buf, start, end);
          keptBytes += end - start;
          output.queues.countQueued(client, end - start);
        }
        finish();
      },
      routes[list[0]],
    );
  }
}
