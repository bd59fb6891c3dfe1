/**
 * The kinds of messages and RPCs that replication between sites adds to those of the cluster bus
 * (docs/internals/BUS.md).
 */

/** Reports which partitions the sender coordinates, and up to which time the receiver's site has its writes. */
export const HEARTBEAT = 56;
/** `FEED` carries a frame of journal records. `FEED_TAKEN` acknowledges a number of such frames. */
export const FEED = 57;
export const FEED_TAKEN = 58;

/**
 * RPCs between sites:
 * - `ASK_SITE_FACTS` requests a description of the receiver's site.
 * - `ASK_ADMISSION` requests that the receiver admit the sender's site.
 * - `TELL_FLOORS` sends the flush floors, which are the timestamps of each database's latest flush.
 * - `ASK_DELIVERY` waits until the sender's site has all writes that the receiver's site has acknowledged.
 */
export const ASK_SITE_FACTS = 64;
export const ASK_ADMISSION = 65;
export const TELL_FLOORS = 66;
export const ASK_DELIVERY = 67;
/** Sends the list of sites. This RPC is used both within a site and between sites. */
export const TELL_SITES = 68;
/**
 * RPCs between the members of one site:
 * - `ASK_VOIDED` checks whether another site's flushes would delete a key of the receiver.
 * - `ASK_CONSENT` requests the receiver's consent to link with a site for the first time.
 * - `TELL_OUT_OF_STEP` hands the dirty flags of partitions to their coordinator (`resync.ts`).
 * - `ASK_CAUGHT_UP` waits until another site has all of the receiver's writes so far.
 * - `TELL_BARRED` tells the receiver to stay out, because it has taken a flush of a forgotten site.
 */
export const ASK_VOIDED = 69;
export const ASK_CONSENT = 70;
export const TELL_OUT_OF_STEP = 71;
export const ASK_CAUGHT_UP = 72;
export const TELL_BARRED = 73;

/**
 * The timeout of an RPC to another site, in ms. It is long because the response queues behind replicated writes, and
 * ordinary commands do not wait for it. If the link dies, the RPC fails much sooner.
 */
export const SITE_TIMEOUT_MS = 120_000;
/** The timeout of an RPC to a member of this site, in ms. */
export const MEMBER_MS = 2000;
