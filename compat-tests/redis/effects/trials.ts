// Turns the command lines of `subjects.ts` into trials, by playing each on the states that its keys can be in.

import type { Family } from '../../harness/sequences/sequence.ts';
import { words } from '../../harness/words.ts';
import { KEYS, type Line, observed, type Trial } from './observe.ts';
import { SCENES } from './scenes.ts';
import { SUBJECTS, type Subject } from './subjects.ts';

const ITEMS = ['a', 'b', 'c'];
/** More items than a compact encoding holds. */
const MANY_ITEMS = [...ITEMS, ...Array.from({ length: 600 }, (_, i) => `item-${i}`)];

/** The states of a key, each with the commands that create it. */
const STATES = {
  missing: () => [],
  filled: ({ fill }, key) => fill(key, ITEMS),
  'of one item': ({ fill }, key) => fill(key, ITEMS.slice(0, 1)),
  'of another type': ({ alien }, key) => [alien.replace(' k ', ` ${key} `)],
  large: ({ fill }, key) => fill(key, MANY_ITEMS),
  'with a TTL': ({ fill }, key) => [...fill(key, ITEMS), `EXPIRE ${key} 1000`],
  expired: ({ fill }, key) => [...fill(key, ITEMS), `PEXPIRE ${key} 1`],
  'with a TTL on a field': ({ fill }, key) => [...fill(key, ITEMS), `HEXPIRE ${key} 1000 FIELDS 1 a`],
  'with an expired field': ({ fill }, key) => [...fill(key, ITEMS), `HPEXPIRE ${key} 1 FIELDS 1 a`],
  'of one expired field': ({ fill }, key) => [...fill(key, ['a']), `HPEXPIRE ${key} 1 FIELDS 1 a`],
} satisfies Record<string, (subject: Subject, key: string) => Line[]>;

type State = keyof typeof STATES;
/** The states of `k` and of `d`. The second source `o` always has one item. */
type Start = readonly [key: State, destination: State];

const COMMON: Start[] = [
  ['filled', 'missing'],
  ['filled', 'of one item'],
  ['filled', 'of another type'],
  ['of one item', 'missing'],
  ['of one item', 'of one item'],
  ['missing', 'missing'],
  ['missing', 'of one item'],
  ['of another type', 'missing'],
];
const RARE: Start[] = [
  ['large', 'missing'],
  ['filled', 'large'],
  ['with a TTL', 'missing'],
  ['filled', 'with a TTL'],
  ['expired', 'missing'],
  ['filled', 'expired'],
  ['missing', 'expired'],
];
const OF_FIELDS: Start[] = [
  ['with a TTL on a field', 'missing'],
  ['with an expired field', 'missing'],
  ['of one expired field', 'missing'],
];

/** Returns the trials of a line. A line without a destination is played only where the destination is missing. */
function trialsOf(subject: Subject, line: string, starts: readonly Start[]): Trial[] {
  const names = (key: string) => line.split(' ').includes(key);
  return starts
    .filter(([, destination]) => names('d') || destination === 'missing')
    .map(([key, destination]) => ({
      label: `${line}, with k ${key}${names('d') ? ` and d ${destination}` : ''}`,
      before: [
        ...(names('o') ? STATES['of one item'](subject, 'o') : []),
        ...STATES[destination](subject, 'd'),
        ...STATES[key](subject, 'k'),
      ],
      lapses: `${key} ${destination}`.includes('expired'),
      lines: [line],
    }));
}

function familyOf(name: string, trials: (subject: Subject, line: string) => Trial[]): Family {
  const sequences = SUBJECTS.map((subject) =>
    observed(
      subject.name,
      subject.lines.flatMap((line) => trials(subject, line)),
    ),
  );
  return { name, sequences };
}

/** Returns a family that plays each line within other commands. */
function nested(name: string, wrap: (line: string) => Line[]): Family {
  return familyOf(name, (subject, line) =>
    trialsOf(subject, line, COMMON).map((trial) => ({ ...trial, lines: wrap(line) })),
  );
}

const alone = familyOf('effects', (subject, line) => trialsOf(subject, line, COMMON));

/** The family that `npm test` plays. */
export const effects: Family = { ...alone, sequences: [...alone.sequences, ...SCENES] };

/** This family needs servers `WITH_DEBUG`. All others are played without, because the family `server` expects that. */
export const effectsOnRareKeys = familyOf('effects-on-rare-keys', (subject, line) =>
  trialsOf(subject, line, subject.name === 'hashes' ? [...RARE, ...OF_FIELDS] : RARE),
);

/** The families that only the long suite plays. */
export const FURTHER_EFFECTS: readonly Family[] = [
  effectsOnRareKeys,
  nested('effects-in-transactions', (line) => ['MULTI', line, 'EXEC']),
  nested('effects-in-scripts', (line) => [
    ['EVAL', 'return redis.pcall(unpack(ARGV))', `${KEYS.length}`, ...KEYS, ...words(line)],
  ]),
];
