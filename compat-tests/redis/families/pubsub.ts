// Channels, patterns and sharded channels: messages to subscribers, and commands that these may send.

import {
  type Family,
  on,
  pushed,
  quiet,
  receive,
  type StepLike,
  sequence,
  silent,
} from '../../harness/sequences/sequence.ts';

const listener = (like: StepLike) => on('listener', like);
/** The next message: an ordinary reply in RESP2, a push in RESP3. */
const heard = (name: string, steps: StepLike[], messages: number): ReturnType<typeof sequence>[] => [
  sequence(`${name} (RESP2)`, [...steps, ...Array.from({ length: messages }, () => listener(receive(1)))], { only: 2 }),
  sequence(`${name} (RESP3)`, [...steps, ...Array.from({ length: messages }, () => listener(pushed()))], { only: 3 }),
];

export const pubsub: Family = {
  name: 'pubsub',
  sequences: [
    ...heard('a message', [listener('SUBSCRIBE c'), 'PUBLISH c hello', 'PUBLISH other x'], 1),
    ...heard('by pattern', [listener('PSUBSCRIBE c*'), 'PUBLISH car hello'], 1),
    ...heard('by channel and pattern', [listener('SUBSCRIBE c'), listener('PSUBSCRIBE *'), 'PUBLISH c hello'], 2),
    ...heard('sharded', [listener('SSUBSCRIBE c'), 'PUBLISH c no', 'SPUBLISH c yes'], 1),
    ...heard(
      'binary',
      [listener(['SUBSCRIBE', Buffer.from([0, 255])]), ['PUBLISH', Buffer.from([0, 255]), Buffer.from([13, 10, 0])]],
      1,
    ),
    ...heard('in a transaction', [listener('SUBSCRIBE c'), 'MULTI', 'SET k 1', 'PUBLISH c k', 'EXEC'], 1),
    ...heard(
      'keyspace notifications',
      [
        'CONFIG SET notify-keyspace-events KEA',
        listener('PSUBSCRIBE __key*'),
        'SET k 1',
        'LPUSH l a b',
        'DEL k',
        'EXPIRE l 100',
        'CONFIG SET notify-keyspace-events ""',
      ],
      8,
    ),
    ...heard(
      'new keys',
      [
        'CONFIG SET notify-keyspace-events En',
        listener('PSUBSCRIBE __key*'),
        'SET k 1',
        'SET k 2',
        'LPUSH l a b',
        'DEL k',
        'INCR k',
        'CONFIG SET notify-keyspace-events ""',
      ],
      3,
    ),
    ...heard(
      'new keys beside all others',
      [
        'CONFIG SET notify-keyspace-events EAn',
        listener('PSUBSCRIBE __keyevent@*__:new'),
        'SET k 1',
        'SET k 2',
        'HSET h f v',
        'CONFIG SET notify-keyspace-events ""',
      ],
      2,
    ),
    ...heard(
      'LTRIM of nothing',
      [
        'RPUSH l a b',
        'CONFIG SET notify-keyspace-events El',
        listener('PSUBSCRIBE __key*'),
        'LTRIM l 0 -1',
        'LTRIM none 0 -1',
        'LTRIM l 1 -1',
        'CONFIG SET notify-keyspace-events ""',
      ],
      2,
    ),
    sequence(
      'also by who wants no replies',
      [
        silent('CLIENT REPLY OFF'),
        silent('SUBSCRIBE a'),
        silent('GET k'),
        silent('UNSUBSCRIBE a'),
        receive(2),
        quiet(),
      ],
      { only: 2 },
    ),
    sequence('several channels at once', ['SUBSCRIBE a b a', receive(2)], { only: 2 }),
    sequence(
      'several at once, and none any more',
      ['SUBSCRIBE a b', receive(1), 'PSUBSCRIBE p*', 'UNSUBSCRIBE a b', receive(1), 'PUNSUBSCRIBE', 'GET k'],
      { only: 2 },
    ),
    sequence('nothing to leave', ['UNSUBSCRIBE', 'PUNSUBSCRIBE', 'SUNSUBSCRIBE', 'UNSUBSCRIBE a'], { only: 2 }),
    sequence(
      'what may be said while listening',
      ['SUBSCRIBE a', 'GET k', 'PING', 'PING x', 'CLIENT ID', 'NOSUCH', 'MULTI', 'PUBLISH a b', 'RESET', 'GET k'],
      { only: 2 },
    ),
    sequence('PUBSUB', [
      listener('SUBSCRIBE a'),
      on('second', 'SUBSCRIBE a'),
      on('third', 'PSUBSCRIBE p*'),
      on('fourth', 'SSUBSCRIBE s'),
      'PUBLISH a x',
      'PUBLISH nobody x',
      'SPUBLISH s x',
      'PUBSUB CHANNELS',
      'PUBSUB CHANNELS b*',
      'PUBSUB NUMSUB a b',
      'PUBSUB NUMSUB',
      'PUBSUB NUMPAT',
      'PUBSUB SHARDCHANNELS',
      'PUBSUB SHARDNUMSUB s a',
      'PUBSUB NOSUCH',
    ]),
    sequence('a listener that has left', [
      listener('SUBSCRIBE a'),
      listener('UNSUBSCRIBE a'),
      'PUBLISH a x',
      listener(quiet()),
    ]),
    sequence('wrong numbers of arguments', ['SUBSCRIBE', 'PUBLISH a', 'PUBSUB', 'PSUBSCRIBE', 'SPUBLISH a b c']),
  ],
};
