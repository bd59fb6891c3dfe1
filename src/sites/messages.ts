/**
 * The kinds of messages and RPCs that replication between sites adds to those of the cluster bus
 * (docs/internals/BUS.md).
 */
import {
  bool,
  byHand,
  type Codec,
  list,
  nothing,
  optional,
  rest,
  str,
  struct,
  u8,
  u53,
  varint,
} from '../base/codec.ts';
import { BYTE_DATABASES } from '../base/limits.ts';
import { message, WATERMARKS } from '../cluster/bus/messages.ts';
import { ASK_TOMBSTONES, DROP_TOMBSTONES, rpc, tombstones } from '../cluster/bus/rpc-types.ts';
import { readField } from '../ring/layout.ts';
import { MAX_ORIGINS } from '../store/identity.ts';
import { readEntries, readEntry, writeEntries, writeEntry } from './site-list.ts';

const MAX_DEFINITIONS = 1 << 20;

const nodeId: Codec<string> = { write: str.write, read: readField };
const floors = list(u53, { most: BYTE_DATABASES });
/** The two parts of a site's description (`SiteFacts` in `admission.ts`). */
const firstFacts = {
  entry: { write: writeEntry, read: readEntry },
  nodeId,
  origins: list(nodeId, { most: MAX_ORIGINS }),
  linked: varint,
  hasAsSeed: bool,
  partitions: varint,
  databases: list(u8, { most: BYTE_DATABASES }),
  definitions: list(struct({ name: str, timestamp: u53, hash: u53 }), { most: MAX_DEFINITIONS }),
};
const lastFacts = {
  groups: u53,
  known: { write: writeEntries, read: readEntries },
  watermark: u53,
  demands: WATERMARKS.payload,
};

/** Reports which partitions the sender coordinates, and up to which time the receiver's site has its writes. */
export const HEARTBEAT = message(
  56,
  struct({ upTo: u53, layout: varint, change: optional(struct({ reach: varint, claims: str })) }),
);
/** `FEED` carries a frame of journal records. `FEED_TAKEN` acknowledges a number of such frames. */
export const FEED = 57;
export const FEED_TAKEN = message(58, varint);

/**
 * RPCs between sites:
 * - `ASK_SITE_FACTS` requests a description of the receiver's site.
 * - `ASK_ADMISSION` requests that the receiver admit the sender's site.
 * - `TELL_FLOORS` sends the flush floors, which are the timestamps of each database's latest flush.
 * - `ASK_DELIVERY` waits until the sender's site has all writes that the receiver's site has acknowledged.
 */
export const ASK_SITE_FACTS = rpc(64, nothing, struct({ ...firstFacts, ...lastFacts }));
export const ASK_ADMISSION = rpc(65, struct({ ...firstFacts, floors: str, ...lastFacts }), nothing);
export const TELL_FLOORS = rpc(66, floors, nothing);
export const ASK_DELIVERY = rpc(67, varint, bool);
/** The RPCs about tombstones name the list of sites between sites, where they name the layout within a site. */
export const ASK_SITE_TOMBSTONES = rpc(
  ASK_TOMBSTONES.kind,
  struct({ p: varint, listHash: u53, tombstones }),
  rest(bool),
);
export const DROP_SITE_TOMBSTONES = rpc(DROP_TOMBSTONES.kind, ASK_SITE_TOMBSTONES.question, nothing);
/** Sends the list of sites. This RPC is used both within a site and between sites. */
export const TELL_SITES = rpc(68, byHand, nothing);
/**
 * RPCs between the members of one site:
 * - `ASK_VOIDED` checks whether another site's flushes would delete a key of the receiver.
 * - `ASK_CONSENT` requests the receiver's consent to link with a site for the first time.
 * - `TELL_OUT_OF_STEP` hands the dirty flags of partitions to their coordinator (`resync.ts`).
 * - `ASK_CAUGHT_UP` waits until another site has all of the receiver's writes so far.
 * - `TELL_BARRED` tells the receiver to stay out, because it has taken a flush of a forgotten site.
 */
export const ASK_VOIDED = rpc(69, floors, varint);
export const ASK_CONSENT = rpc(70, str, varint);
export const TELL_OUT_OF_STEP = rpc(71, struct({ siteId: str, partitions: rest(varint) }), nothing);
export const ASK_CAUGHT_UP = rpc(
  72,
  struct({ siteId: str, dirtyFlagsOnly: bool, ms: varint, asked: rest(nodeId) }),
  str,
);
export const TELL_BARRED = rpc(73, str, nothing);

/**
 * The timeout of an RPC to another site, in ms. It is long because the response queues behind replicated writes, and
 * ordinary commands do not wait for it. If the link dies, the RPC fails much sooner.
 */
export const SITE_TIMEOUT_MS = 120_000;
/** The timeout of an RPC to a member of this site, in ms. */
export const MEMBER_MS = 2000;
