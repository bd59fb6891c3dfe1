/** What nodes of different sites say to each other, beside the messages that the cluster's bus has too (docs/BUS.md). */

/** What a node coordinates, and up to when the other site has its writes. */
export const HEARTBEAT = 56;
/** Records of the journal; how many frames of them are taken. */
export const FEED = 57;
export const FEED_TAKEN = 58;

/** Questions between sites: who are you; admit me; here are my floors; deliver what your site has acknowledged. */
export const ASK_SITE_FACTS = 64;
export const ASK_ADMISSION = 65;
export const TELL_FLOORS = 66;
export const ASK_DELIVERY = 67;
/** The list of sites, on either bus. */
export const TELL_SITES = 68;
/** Questions within a site: would these floors void a key; may I admit this site; mark these; catch up with it. */
export const ASK_VOIDED = 69;
export const ASK_CONSENT = 70;
export const TELL_OUT_OF_STEP = 71;
export const ASK_CAUGHT_UP = 72;

/**
 * How long an answer of another site is waited for, in ms. It queues behind records and no client waits for it. A dead
 * link ends the wait much sooner.
 */
export const PATIENCE_MS = 120_000;
/** How long a member's answer is waited for, in ms. */
export const MEMBER_MS = 2000;
