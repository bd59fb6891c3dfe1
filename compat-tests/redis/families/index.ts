// All families. A new one is a file beside this one and a line in this list.

import type { Family } from '../../harness/sequences/sequence.ts';
import { effects, FURTHER_EFFECTS } from '../effects/trials.ts';
import { bits } from './bits.ts';
import { blocking } from './blocking.ts';
import { connection } from './connection.ts';
import { counters } from './counters.ts';
import { events } from './events.ts';
import { functions } from './functions.ts';
import { geo } from './geo.ts';
import { hashes } from './hashes.ts';
import { hyperloglogs } from './hyperloglogs.ts';
import { keys } from './keys.ts';
import { lists } from './lists.ts';
import { protocol } from './protocol.ts';
import { pubsub } from './pubsub.ts';
import { scripts } from './scripts.ts';
import { server } from './server.ts';
import { sets } from './sets.ts';
import { sorting } from './sorting.ts';
import { streams } from './streams.ts';
import { strings } from './strings.ts';
import { tracking } from './tracking.ts';
import { transactions } from './transactions.ts';
import { users } from './users.ts';
import { zsets } from './zsets.ts';

export const FAMILIES: readonly Family[] = [
  strings,
  counters,
  bits,
  keys,
  hashes,
  lists,
  sets,
  zsets,
  geo,
  streams,
  hyperloglogs,
  blocking,
  transactions,
  scripts,
  functions,
  pubsub,
  events,
  tracking,
  connection,
  server,
  protocol,
  sorting,
  users,
  effects,
  ...FURTHER_EFFECTS,
];
