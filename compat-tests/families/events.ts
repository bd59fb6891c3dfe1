// Keyspace notifications: which commands publish what, on which channels, and in which order.

import { anyText } from '../lib/normalise.ts';
import { type Family, keep, on, pause, pushed, type StepLike, sequence, silent, using } from '../lib/sequence.ts';

/** All that a subscriber hears of these steps. */
const heard = (name: string, letters: string, steps: StepLike[]) =>
  sequence(
    name,
    [
      `CONFIG SET notify-keyspace-events ${letters}`,
      on('listener', silent('PSUBSCRIBE __*')),
      on('listener', 'PING'),
      ...steps,
      on('listener', 'PING'),
      on('listener', pushed()),
      'CONFIG SET notify-keyspace-events ""',
    ],
    { only: 3 },
  );

export const events: Family = {
  name: 'events',
  sequences: [
    sequence(
      'the letters',
      ['KEA', 'Eoc', 'hVITS', 'Q', '""'].flatMap((letters) => [
        `CONFIG SET notify-keyspace-events ${letters}`,
        'CONFIG GET notify-keyspace-events',
      ]),
    ),
    heard('strings that overwrite', 'EAnoc', [
      'SET a 1',
      'SET a 2',
      'SET a 3 EX 100',
      'SET a 4 KEEPTTL',
      'SET a 5 XX GET',
      'GETSET a 1',
      'SETEX a 100 1',
      'MSET a 1 a 2 b 1',
      'MSETNX q 1 q 2',
      'MSETEX 1 a 1 EX 100',
      'SET a 1',
      'SET a 1',
      'INCR a',
      'INCRBYFLOAT a 1',
      'APPEND a 1',
      'SETRANGE a 0 1',
      'SETBIT a 1 1',
      'RPUSH l a',
      'SET l 1',
    ]),
    heard('other commands that overwrite', 'EAoc', [
      'MSET a 1 b 1 l 1 q 1',
      'RENAME a b',
      'SADD s 1',
      'RENAME s b',
      'SADD s 1',
      'COPY s b REPLACE',
      'COPY s l REPLACE',
      'SET a 1',
      'SUNIONSTORE a s',
      'SINTERSTORE a s',
      'SDIFFSTORE a s',
      'ZUNIONSTORE a 1 s',
      'ZRANGESTORE b a 0 -1',
      'SORT s STORE a',
      'SORT s STORE a',
      'BITOP NOT a q',
      'BITOP NOT a q',
      'SUNIONSTORE a none',
      'GEOADD g 1 1 a',
      'GEOSEARCHSTORE b g FROMMEMBER a BYRADIUS 1 m',
      'GEORADIUS g 1 1 1 km STORE q',
      'PFADD p 1',
      'PFMERGE p p',
    ]),
    heard('RESTORE', 'KAc', [
      'SET a 1',
      'SADD s 1',
      keep('dump', 'DUMP s', anyText),
      using('RESTORE a 0 {dump} REPLACE'),
    ]),
    heard('an expired key is not overwritten', 'Eoc', ['SET a 1 PX 1', pause(10), 'SET a 2']),
    heard('A stands for none of the later classes', 'KEA', ['HSET k f 1', 'SET k 1']),
    heard(
      'INCREX',
      'EAnoc',
      ['', 'EX 100', 'EX 100 ENX', 'UBOUND 0 EX 5', 'PERSIST', 'BYFLOAT 1 PERSIST', 'EXAT 1', 'EXAT 1'].map(
        (options) => `INCREX k ${options}`,
      ),
    ),
    heard('the four channels for fields', 'STIVA', [
      'HSET h a 1 bb 2 a 3',
      'HSET "x\\ny" a 1',
      'HSET x|y "a\\nb" 1',
      'SET s 1',
      'DEL h',
    ]),
    heard('fields need the class of hashes', 'STIVg', ['HSET h a 1']),
    heard('which fields are named', 'ESA', [
      'HMSET h a 1 b 2 c 3 d 4',
      'HSETNX h e 1',
      'HDEL h e e z',
      'HINCRBY h a 1',
      'HINCRBYFLOAT h a 1',
      'HEXPIRE h 100 FIELDS 3 a a z',
      'HPERSIST h FIELDS 3 a a b',
      'HEXPIRE h 0 FIELDS 2 a z',
      'HGETEX h EX 100 FIELDS 3 b b z',
      'HGETEX h PERSIST FIELDS 2 b c',
      'HGETEX h EXAT 1 FIELDS 2 b b',
      'HSETEX h EX 100 FIELDS 2 a 1 a 2',
      'HSETEX h EXAT 1 FIELDS 2 a 1 n 2',
      'HSETEX h FIELDS 1 a 1',
      'HGETDEL h FIELDS 3 a a z',
    ]),
    heard('fields that expire', 'ESA', [
      'HSET h a 1 b 2',
      ...['a', 'b'].flatMap((field) => [`HPEXPIRE h 1 FIELDS 1 ${field}`, pause(300), `HGET h ${field}`]),
    ]),
  ],
};
