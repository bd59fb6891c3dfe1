/** `redis-parser` has no types of its own; these are for the parts that we use. */
declare module 'redis-parser' {
  export default class RedisParser {
    constructor(options: {
      // biome-ignore lint/suspicious/noExplicitAny: replies are whatever the wire carries
      returnReply(reply: any): void;
      returnError(error: Error): void;
      returnFatalError?(error: Error): void;
      returnBuffers?: boolean;
    });
    execute(data: Buffer): void;
  }
}
