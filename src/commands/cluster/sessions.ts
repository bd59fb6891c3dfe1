/** Implements the subcommands of `DYNAMO` by which a client goes on after a lost connection, or takes one over. */
import { NOT_AN_INTEGER, RESERVED_CHANNEL, ReplyError } from '../../base/errors.ts';
import { sequenceOf } from '../../connection/stamp.ts';
import { CHANNEL, PROGRAM_WRITES } from '../../connection/subscriptions.ts';
import { Argv } from '../../resp/argv.ts';
import { integer } from '../core/args.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import { refusalOf, rightsOf } from '../core/permission.ts';
import { dynamoCommand } from './ring.ts';

const FLAGS = ['noscript', 'no_multi', 'loading', 'stale', 'allow_busy', 'skip_monitor', 'skip_slowlog'] as const;
/** No connection sends more requests. */
const MAX_NUMBER = 2 ** 50;
/** No transaction publishes more messages. */
const MAX_INDEX = 2 ** 30;

function resolve(c: CommandContext): void {
  const { argv, client, server } = c;
  const [first, ageMs] = [integer(argv, 3), integer(argv, 4)];
  if (first < 1 || first > MAX_NUMBER || ageMs < 0) throw NOT_AN_INTEGER;
  const requests = argv.strings(5).map((request) => Buffer.from(request, 'latin1'));
  // The verdicts acknowledge writes, which the journal may not have yet.
  client.output.mayHaveWritten = true;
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

function republish(c: CommandContext): void {
  const { argv, client, server } = c;
  const [number, index, channel] = [integer(argv, 3), integer(argv, 4), argv.str(5)];
  if (number < 1 || number > MAX_NUMBER || index < 0 || index > MAX_INDEX) throw NOT_AN_INTEGER;
  const session = server.sessions.nameOf(client, argv.str(2));
  const refusal = refusalOf(
    c,
    rightsOf(client),
    c.table.command('publish')!,
    Argv.from(['PUBLISH', channel, '']),
    'sent',
  );
  if (refusal !== null) throw new ReplyError(refusal.message);
  if (channel === PROGRAM_WRITES) throw RESERVED_CHANNEL;
  c.out.int(server.channels.audience.of(CHANNEL, channel));
  c.publish(CHANNEL, channel, argv.str(6), { session, sequence: sequenceOf(number), index, isCopy: true });
}

function resume(c: CommandContext): void {
  c.defer(c.server.channels.replay.resume(c.client, c.argv.str(2)).then((coverage) => (out) => out.simple(coverage)));
}

function newClient({ client, server }: CommandContext): void {
  for (const field of ['libName', 'libVersion'] as const)
    client[field] = server.connectionMemory.rename(client, client[field], '');
  if (server.renewClient(client)) server.push(client, (out) => out.ok());
}

export const sessionSubcommands: CommandSpec[] = [
  dynamoCommand({
    name: 'newclient',
    since: '0.12.0',
    arity: 2,
    flags: [...FLAGS, 'no_auth', 'fast'],
    needsNoRight: true,
    summary:
      'Follows RESET, and gives the connection a new id and the login of a new connection, so that a proxy can use it again.',
    handler: newClient,
  }),
  dynamoCommand({
    name: 'republish',
    since: '0.11.0',
    arity: 7,
    flags: ['pubsub', 'may_replicate', 'noscript', 'loading', 'stale'],
    needsNoRight: true,
    complexity: 'As PUBLISH.',
    summary: 'Publishes a message of a lost connection again. A node that has delivered it does not do so twice.',
    syntax: 'token number index channel message',
    handler: republish,
  }),
  dynamoCommand({
    name: 'resume',
    since: '0.11.0',
    arity: 3,
    flags: FLAGS,
    needsNoRight: true,
    complexity: 'O(N) where N is the number of messages that the subscriber has missed.',
    summary:
      'Gives a subscriber the messages that it has missed since a position, and replies OK if the node has them all.',
    syntax: 'position',
    handler: resume,
  }),
  dynamoCommand({
    name: 'resolve',
    since: '0.10.0',
    arity: -6,
    flags: FLAGS,
    needsNoRight: true,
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
    needsNoRight: true,
    summary: 'Begins to number the requests of this connection, and returns the token for DYNAMO RESOLVE.',
    handler: ({ out, server, client }) => out.bulk(server.sessions.open(client)),
  }),
];
