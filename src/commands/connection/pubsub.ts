/** Implements the pub/sub commands (https://redis.io/docs/latest/develop/interact/pubsub/). */

import { RESERVED_CHANNEL } from '../../base/errors.ts';
import { globMatch } from '../../base/glob.ts';
import { CHANNEL, type Kind, MOVING, PATTERN, PROGRAM_WRITES, SHARD } from '../../connection/subscriptions.ts';
import { awaitPeerBarrier } from '../../services/keyspace/peer-barrier.ts';
import { clientRanges, hasOneMaster } from '../../services/keyspace/slot-map.ts';
import { informed, replyInformed } from '../core/barrier-replies.ts';
import { type CommandContext, family } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { replyValue } from '../core/reply-values.ts';

/** `PUBSUB NUMSUB` waits for at most this many ms for subscribers that are moving, and looks at this interval. */
const MOVE_MS = 2000;
const POLL_MS = 20;

/** Confirms a subscription or its end. The confirmation is sent even if the client has turned replies off. */
function tell(c: CommandContext, word: string, name: string | null, count: number): void {
  c.server.push(c.client, (out) => {
    out.push(3);
    out.bulk(word);
    replyValue(out, name);
    out.int(count);
  });
}

const subscribe = (kind: Kind) => (c: CommandContext) => {
  const { argv, client, server } = c;
  const word = argv.lower(0);
  const names = argv.strings(1);
  server.channels.subscribers.mustFit(client, kind, names);
  if (c.whole !== argv) client.keepProgress().hasSubscribed = true;
  // A push can't lie within the reply of a transaction.
  else if (client.wantsResume && !client.isSentinel) server.channels.resumption.follow(client);
  for (const name of names) {
    const known = server.channels.subscribers.subscribe(client, kind, name);
    // After its confirmation, a subscriber must hear what is published at any node.
    if (known !== null && known !== client.underWay.subscription) {
      client.underWay.subscription = known;
      c.holdReply(known);
    }
    tell(c, word, name, client.subscriptions!.count(kind));
  }
};

const unsubscribe = (kind: Kind) => (c: CommandContext) => {
  const { argv, client, server } = c;
  const word = argv.lower(0);
  const names = argv.argc > 1 ? argv.strings(1) : [...(client.subscriptions?.names[kind].keys() ?? [])];
  if (names.length === 0) tell(c, word, null, client.subscriptions?.count(kind) ?? 0);
  for (const name of names) {
    server.channels.subscribers.unsubscribe(client, kind, name);
    tell(c, word, name, client.subscriptions?.count(kind) ?? 0);
  }
};

const publish = (kind: Kind) => (c: CommandContext) => {
  const channel = c.argv.str(1);
  if (channel === PROGRAM_WRITES) throw RESERVED_CHANNEL;
  c.out.int(c.server.channels.audience.of(kind, channel));
  c.publish(kind, channel, c.argv.str(2));
};

const listChannels = (kind: Kind) => (c: CommandContext) => {
  const { client } = c;
  const { channels } = c.server;
  const pattern = c.argv.argc > 2 ? c.argv.str(2) : null;
  replyInformed(c, (out) => {
    const names = channels.audience
      .names(kind, client)
      .filter((name) => name !== MOVING && (pattern === null || globMatch(pattern, name)));
    replyValue(out, names);
  });
};

/**
 * Returns true if a cluster client takes this node for a replica of the only master in its map. Such a client adds up
 * the subscribers of all nodes, and the master has already counted them all.
 */
function isCountedByMaster({ client, server }: CommandContext): boolean {
  if (!client.readsReplicas || !hasOneMaster(server.config)) return false;
  return clientRanges(server.routing!.cluster, server.config)[0]?.nodes[0] !== server.nodeId;
}

const countSubscribers = (kind: Kind) => (c: CommandContext) => {
  const { client } = c;
  const { channels } = c.server;
  const names = c.argv.strings(2);
  if (isCountedByMaster(c))
    return replyValue(
      c.out,
      names.flatMap((name) => [name, 0]),
    );
  const countNow = () => {
    const all = channels.audience.counts(kind, names, client);
    return names.flatMap((name, i) => [name, all[i]]);
  };
  const heard = c.whole === c.argv ? informed(c) : null;
  if (heard === null) return replyValue(c.out, countNow());
  const { cluster } = c.server.routing!;
  const { clock } = c.server;
  // A subscriber that is moving would count at both of its nodes.
  const countAtRest = async () => {
    const end = clock.monotonic() + MOVE_MS;
    await heard;
    while (channels.audience.isAnyMoving(kind, names, client) && clock.monotonic() < end) {
      await cluster.sleep(POLL_MS);
      await awaitPeerBarrier(cluster);
    }
    return countNow();
  };
  c.defer(countAtRest().then((counts) => (out) => replyValue(out, counts)));
};

function countPatterns(c: CommandContext): void {
  const { client } = c;
  const { channels } = c.server;
  if (isCountedByMaster(c)) c.out.int(0);
  else replyInformed(c, (out) => out.int(channels.audience.nameCount(PATTERN, client)));
}

const LISTENING = ['pubsub', 'noscript', 'loading', 'stale'] as const;
const TELLING = ['pubsub', 'loading', 'stale', 'fast', 'may_replicate'] as const;
const ASKING = ['pubsub', 'loading', 'stale'] as const;
/**
 * Returns the key specification of sharded channels. A channel belongs to the same node as a key of its name, but no
 * key is read or written.
 */
const SHARDS = (last: number) => [{ flags: ['not_key'], begin: 1, range: { last, step: 1 } }] as const;

const subcommands = family({ group: 'pubsub', since: '2.8.0', flags: ASKING }, [
  helpCommand('pubsub', '6.2.0'),
  {
    name: 'channels',
    arity: -2,
    summary: 'Lists channels with subscribers.',
    complexity:
      'O(N) where N is the number of active channels, and assuming constant time pattern matching (relatively short channels and patterns)',
    syntax: '[pattern]',
    handler: listChannels(CHANNEL),
  },
  {
    name: 'numsub',
    arity: -2,
    summary: 'Counts the subscribers of channels.',
    complexity: 'O(N) for the NUMSUB subcommand, where N is the number of requested channels',
    syntax: '[channel [channel ...]]',
    handler: countSubscribers(CHANNEL),
  },
  {
    name: 'numpat',
    arity: 2,
    summary: 'Counts the patterns that somebody listens to.',
    handler: countPatterns,
  },
  {
    name: 'shardchannels',
    arity: -2,
    since: '7.0.0',
    summary: 'Lists sharded channels with subscribers.',
    complexity:
      'O(N) where N is the number of active shard channels, and assuming constant time pattern matching (relatively short shard channels).',
    syntax: '[pattern]',
    handler: listChannels(SHARD),
  },
  {
    name: 'shardnumsub',
    arity: -2,
    since: '7.0.0',
    summary: 'Counts the subscribers of sharded channels.',
    complexity: 'O(N) for the SHARDNUMSUB subcommand, where N is the number of requested shard channels',
    syntax: '[shardchannel [shardchannel ...]]',
    handler: countSubscribers(SHARD),
  },
]);

export const pubsubCommands = family({ group: 'pubsub', since: '2.0.0', flags: LISTENING }, [
  {
    name: 'subscribe',
    arity: -2,
    summary: 'Listens for messages on channels.',
    complexity: 'O(N) where N is the number of channels to subscribe to.',
    syntax: 'channel [channel ...]',
    channels: 'all',
    handler: subscribe(CHANNEL),
  },
  {
    name: 'unsubscribe',
    arity: -1,
    summary: 'Listens to channels no longer; to none, where none is named.',
    complexity: 'O(N) where N is the number of clients already subscribed to a channel.',
    syntax: '[channel [channel ...]]',
    handler: unsubscribe(CHANNEL),
  },
  {
    name: 'psubscribe',
    arity: -2,
    summary: 'Listens for messages on all channels whose names match patterns.',
    complexity: 'O(N) where N is the number of patterns the client is already subscribed to.',
    syntax: 'pattern [pattern ...]',
    channels: 'patterns',
    handler: subscribe(PATTERN),
  },
  {
    name: 'punsubscribe',
    arity: -1,
    summary: 'Listens to patterns no longer; to none, where none is named.',
    complexity:
      'O(N+M) where N is the number of patterns the client is already subscribed and M is the number of total patterns subscribed in the system (by any client).',
    syntax: '[pattern [pattern ...]]',
    handler: unsubscribe(PATTERN),
  },
  {
    name: 'ssubscribe',
    arity: -2,
    keys: SHARDS(-1),
    own: true,
    since: '7.0.0',
    summary: 'Listens for messages on sharded channels.',
    complexity: 'O(N) where N is the number of shard channels to subscribe to.',
    syntax: 'shardchannel [shardchannel ...]',
    channels: 'all',
    handler: subscribe(SHARD),
  },
  {
    name: 'sunsubscribe',
    arity: -1,
    keys: SHARDS(-1),
    own: true,
    since: '7.0.0',
    summary: 'Listens to sharded channels no longer; to none, where none is named.',
    complexity: 'O(N) where N is the number of clients already subscribed to a shard channel.',
    syntax: '[shardchannel [shardchannel ...]]',
    handler: unsubscribe(SHARD),
  },
  {
    name: 'publish',
    arity: 3,
    flags: TELLING,
    summary: 'Sends a message to all who listen to a channel; replies how many those are.',
    complexity:
      'O(N+M) where N is the number of clients subscribed to the receiving channel and M is the total number of subscribed patterns (by any client).',
    syntax: 'channel message',
    channels: 'one',
    handler: publish(CHANNEL),
  },
  {
    name: 'spublish',
    arity: 3,
    flags: TELLING,
    keys: SHARDS(0),
    own: true,
    since: '7.0.0',
    summary: 'Sends a message to all who listen to a sharded channel.',
    complexity: 'O(N) where N is the number of clients subscribed to the receiving shard channel.',
    syntax: 'shardchannel message',
    channels: 'one',
    handler: publish(SHARD),
  },
  container('pubsub', 'pubsub', '2.8.0', 'Tells who listens to what, on all nodes.', subcommands),
]);
