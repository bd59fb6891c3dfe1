/** Our version, and the version of Redis whose commands and replies we follow (libraries check it). */
export const VERSION = '0.6.0';
export const REDIS_VERSION = '8.8.0';
