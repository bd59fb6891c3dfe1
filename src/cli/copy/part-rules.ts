/** What is given to the functions that divide a large key into commands, and what they return. */

export interface KeyParts {
  /** The value from which `RESTORE` creates the key, without the version and checksum of a `DUMP` payload. */
  seed: Buffer;
  /** The command that creates the real key, if the seed has only reserved the key's name. */
  create?: string[];
  commands: Iterable<string[]>;
  /** True if the key is a stream whose idempotent producers can't be copied. */
  hasLostProducers?: boolean;
  /** The length in bytes, if the key is a string. */
  length?: number;
}

export interface PartRules {
  key: string;
  /** The approximate size of one command, in bytes. */
  partBytes: number;
  /** True if the target knows the latest features of streams. Otherwise it is sent only what Redis 7.0 knows. */
  hasLatestStreams: boolean;
  /** Converts a field's deadline into the one to write, which is 0 for none. */
  fieldDeadline(deadline: number): number;
}
