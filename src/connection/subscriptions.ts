/** The channels and patterns to which one client is subscribed. `services/pubsub/pubsub` delivers the messages. */

/** The kinds of subscription: a channel, a pattern of channels, or a sharded channel, which patterns don't match. */
export const CHANNEL = 0;
export const PATTERN = 1;
export const SHARD = 2;
export type Kind = typeof CHANNEL | typeof PATTERN | typeof SHARD;
export const KINDS: readonly Kind[] = [CHANNEL, PATTERN, SHARD];

/** The sharded channel of `services/pubsub/program-writes.ts`. Only the `gramme` tool gets its messages. */
export const PROGRAM_WRITES = '__gramme__:writes';

/** A client listens to this channel while it is subscribed at two nodes, in order to move from one to the other. */
export const MOVING = '__gramme__:moving';

/** What one client is subscribed to, by kind. */
export class Subscriptions {
  /** Each name has the monotonic time from which its subscriber is owed the messages. */
  readonly names = KINDS.map(() => new Map<string, number>());

  /** Returns the count for a reply to (un)subscribing. Sharded channels count separately from the other two kinds. */
  count(kind: Kind): number {
    return kind === SHARD ? this.names[SHARD].size : this.names[CHANNEL].size + this.names[PATTERN].size;
  }

  get isEmpty(): boolean {
    return this.names.every((names) => names.size === 0);
  }
}
