/** One client's options of `CLIENT TRACKING`. `services/pubsub/tracking` sends the invalidation messages. */

export interface TrackingState {
  /** The id of the client that receives the invalidation messages (`REDIRECT`); 0 for this client itself. */
  readonly redirect: number;
  readonly optIn: boolean;
  readonly optOut: boolean;
  readonly noLoop: boolean;
  /**
   * The prefixes of broadcast mode (`BCAST`); null in the default mode, which tracks the keys that the client reads.
   */
  readonly prefixes: Set<string> | null;
  /** True if the client that `redirect` names has disconnected. */
  isBroken: boolean;
  /** The number (`Client.commands`) of the command to which the latest `CLIENT CACHING` applies. */
  cachingOf: number;
  /** True if `CLIENT CACHING` preceded `MULTI`, and so applies to the whole transaction. */
  cachesAll: boolean;
  /** Invalidations that are held back until the client's pending command has replied. Null invalidates all keys. */
  deferredKeys: (readonly string[] | null)[];
}
