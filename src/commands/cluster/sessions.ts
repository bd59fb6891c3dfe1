/** Implements `DYNAMO SESSION` and `DYNAMO RESOLVE`, by which a client learns what has become of its unanswered requests. */
import { NOT_AN_INTEGER } from '../../base/errors.ts';
import { integer } from '../core/args.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { dynamoCommand } from './ring.ts';

const FLAGS = ['noscript', 'no_multi', 'loading', 'stale', 'allow_busy', 'skip_monitor', 'skip_slowlog'] as const;
/** No connection sends more requests. */
const MAX_NUMBER = 2 ** 50;

function resolve(c: CommandContext): void {
  const { argv, client, server } = c;
  const [first, ageMs] = [integer(argv, 3), integer(argv, 4)];
  if (first < 1 || first > MAX_NUMBER || ageMs < 0) throw NOT_AN_INTEGER;
  const requests = argv.strings(5).map((request) => Buffer.from(request, 'latin1'));
  c.defer(
    server.sessions.resolve(client, argv.str(2), first, ageMs, requests).then((verdicts) => (out) => {
      out.array(verdicts.length);
      for (const verdict of verdicts) {
        if (typeof verdict === 'string') out.simple(verdict);
        else out.bulkBytes(verdict);
      }
    }),
  );
}

export const sessionSubcommands: CommandSpec[] = [
  dynamoCommand({
    name: 'resolve',
    since: '0.10.0',
    arity: -6,
    flags: FLAGS,
    categories: ['connection'],
    complexity: 'O(N) where N is the number of recent writes in the cluster.',
    summary: "Ends a lost connection's session, and tells what has become of its unanswered requests.",
    syntax: 'token first age-milliseconds request [request ...]',
    handler: resolve,
  }),
  dynamoCommand({
    name: 'session',
    since: '0.10.0',
    arity: 2,
    flags: FLAGS,
    categories: ['connection'],
    summary: 'Begins to number the requests of this connection, and returns the token for DYNAMO RESOLVE.',
    handler: ({ out, server, client }) => out.bulk(server.sessions.open(client)),
  }),
];
