/**
 * The bytes of the message GOSSIP, and of the entries that a node saves. `membership/gossip.ts` explains the fields.
 */
import {
  bool,
  type Codec,
  checked,
  list,
  oneOf,
  optional,
  str,
  struct,
  u8,
  u32,
  union,
  varint,
} from '../../base/codec.ts';
import { MAX_WEIGHT, NODE_ID_DIGITS, readField } from '../../ring/layout.ts';

/** The maximum number of nodes for which gossip keeps an entry. */
export const MAX_KNOWN_NODES = 16_384;
/** The departure statuses of a node, from weakest to strongest. The stronger one wins a merge. */
export const DEPARTURES = ['none', 'left', 'expelled'] as const;
/** The first byte of a message and of the saved entries. */
export const GOSSIP_FORMAT = 1;

const format = checked(u8, (n) => n === GOSSIP_FORMAT);
const field: Codec<string> = { write: str.write, read: readField };
const wideBool: Codec<boolean> = { write: (w, is) => w.u53(Number(is)), read: (r) => r.u53() === 1 };
const id: Codec<string> = {
  write: (w, hex) => w.bytes(Buffer.from(hex, 'hex')),
  read: (r) => Buffer.from(r.rawStr(NODE_ID_DIGITS / 2), 'latin1').toString('hex'),
};
const perNode = <O, I>(item: Codec<O, I>) => list(item, { most: MAX_KNOWN_NODES });

const version = { generation: varint, nonce: u32, heartbeat: varint };
const departure = { departedIncarnation: varint, departure: oneOf(DEPARTURES) };

export const gossipFacts = struct({
  ...version,
  incarnation: varint,
  bus: field,
  client: field,
  host: field,
  zone: field,
  weight: checked(varint, (weight) => weight <= MAX_WEIGHT),
  layoutVersion: varint,
  holdsKeys: wideBool,
  leaving: bool,
});
const entries = perNode(struct({ id, facts: gossipFacts, ...departure }));

/**
 * The three messages of an exchange. `digest` lists the versions that the initiator has. `answer` carries the entries
 * that the initiator lacks, and requests those that the responder lacks. `entries` carries the requested entries, or
 * announces one, and `by` then names who has requested an expulsion.
 */
export const gossipMessage = struct({
  format,
  body: union({
    digest: struct({ versions: perNode(struct({ id, facts: struct(version), ...departure })) }),
    answer: struct({ entries, wanted: perNode(id) }),
    entries: struct({ entries, by: optional(field) }),
  }),
});

export const gossipHistory = struct({ format, seeds: perNode(str), entries });
