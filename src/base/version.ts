/** Gramme's version, and the version of Redis whose commands and replies it follows (client libraries check that). */
export const VERSION = '0.11.0';
export const REDIS_VERSION = '8.8.0';
