/**
 * Sends the parts of a large key (`key-parts`), so that an interruption never costs the target the value that it has.
 *
 * The parts go to a *staging key* with a short TTL, which is renewed while they arrive. One transaction then gives the
 * staging key its final TTL and renames it. Until then the real key is untouched, and an abandoned staging key expires.
 *
 * Gramme's `RENAME` copies the value in memory, so the largest keys cannot be renamed. Such a key can be written *in
 * place*, under its real name and with the same short TTL. `target-writer` decides whether that is safe.
 */

import { randomBytes } from 'node:crypto';
import { slotOf } from '../../ring/slots.ts';
import type { Reply } from '../client/connection.ts';
import type { KeyParts } from './part-rules.ts';
import type { Pipeline } from './pipeline.ts';
import { bytesOfCommand, type Limit } from './target-limits.ts';

/** The TTL of a key whose parts are being written, in ms. */
export const UNFINISHED_MS = 60_000;
/** The TTL is renewed after a part's worth of bytes, or after this many commands. */
const RENEWAL_COMMANDS = 1000;
/** The approximate bytes of memory that the target needs for each argument of a part, in addition to its content. */
const STORED_WORD_BYTES = 20;
const STAGING_INFIX = '.gramme-staging-';
const STAGING_ID_BYTES = 6;

const VANISHED = 'it was evicted, or changed by somebody else, while its parts were written';

/** Signals that the key would take more memory than the target has for renaming it. */
export class RenameLimitError extends Error {
  constructor({ bytes, name }: Limit) {
    super(`it is too large to be renamed there: the limit is ${bytes} bytes, ${name}`);
  }
}

/**
 * Returns a new name for the staging key of `key`. The name begins with `key`, so it is in the same key group and
 * matches the same ACL prefixes. It also has the same slot, so the value does not move between nodes when it is
 * renamed.
 */
export function stagingKeyOf(key: string): string {
  const start = `${key}${STAGING_INFIX}${randomBytes(STAGING_ID_BYTES).toString('hex')}-`;
  const slot = slotOf(key);
  for (let n = 0; ; n++) if (slotOf(start + n) === slot) return start + n;
}

/** Returns the error in a reply, if there is one. `EXEC` and `BF.MADD` report errors as elements of their reply. */
export function errorIn(reply: Reply): Error | undefined {
  return (Array.isArray(reply) ? reply : [reply]).find((x) => x instanceof Error);
}

/** Completes one key that `RESTORE` has created from its seed. Each method resolves with an error, or with null. */
export class PartsWriter {
  /** The pipeline to the target, on which the key's database is selected. */
  private readonly pipeline: Pipeline;
  /** The key that receives the parts: the staging key, or the real one. */
  private readonly name: string;

  constructor(pipeline: Pipeline, name: string) {
    this.pipeline = pipeline;
    this.name = name;
  }

  /**
   * Sends all parts of the key.
   * @param limit the size of the key at which the writer gives up; null for none
   */
  async addParts({ create, commands }: KeyParts, partBytes: number, limit: Limit | null): Promise<Error | null> {
    const { pipeline, name } = this;
    const expire = ['PEXPIRE', name, String(UNFINISHED_MS)];
    let failure =
      create === undefined ? null : (errorIn(await pipeline.askAtomically([['UNLINK', name], create, expire])) ?? null);
    if (failure !== null) return failure;
    // If the key has expired, the next part has created it again without a TTL. XX detects that.
    const renew = async () => {
      const refusal = await this.confirm([...expire, 'XX']);
      return failure ?? refusal;
    };
    let [bytes, count, storedBytes] = [0, 0, 0];
    for (const args of commands) {
      bytes += bytesOfCommand(args);
      storedBytes += bytesOfCommand(args.slice(2)) + (args.length - 2) * STORED_WORD_BYTES;
      if (limit !== null && storedBytes > limit.bytes) return new RenameLimitError(limit);
      await pipeline.send(args, (why) => (failure ??= new Error(why)));
      if (bytes < partBytes && ++count < RENEWAL_COMMANDS) continue;
      [bytes, count] = [0, 0];
      const error = await renew();
      if (error !== null) return error;
    }
    return renew();
  }

  /**
   * Gives a key that was written in place its final TTL.
   * @param deadline the expiry time in ms since 1970; 0 for none
   */
  finishInPlace(deadline: number): Promise<Error | null> {
    return this.confirm(this.finalTtl(deadline));
  }

  /**
   * Gives the staging key its final TTL and renames it to `key`, atomically.
   * @param replaces if false, an existing key stays and the error is `BUSYKEY`
   */
  async finishStaged(key: string, deadline: number, replaces: boolean): Promise<Error | null> {
    const { pipeline, name } = this;
    // The UNLINK removes a staging key that was not renamed, because that key has lost its short TTL.
    const replies = await pipeline.askAtomically([
      this.finalTtl(deadline),
      [replaces ? 'RENAME' : 'RENAMENX', name, key],
      ['UNLINK', name],
    ]);
    if (!Array.isArray(replies)) return errorIn(replies) ?? new Error(VANISHED);
    const [hasTtl, renamed] = replies;
    if (hasTtl !== 1) return errorIn(hasTtl) ?? new Error(VANISHED);
    if (!(renamed instanceof Error)) return renamed === 0 ? new Error('BUSYKEY Target key name already exists.') : null;
    if (!renamed.message.startsWith('ERR no such key')) return renamed;
    // The deadline has passed meanwhile. RESTORE with REPLACE also deletes the old value in that case.
    return replaces ? (errorIn(await pipeline.ask('UNLINK', key)) ?? null) : null;
  }

  private finalTtl(deadline: number): string[] {
    return deadline === 0 ? ['PERSIST', this.name] : ['PEXPIREAT', this.name, String(deadline), 'XX'];
  }

  /** Changes the TTL. The reply is 1 only if the key still has the TTL that it was created with. */
  private async confirm(args: string[]): Promise<Error | null> {
    const reply = await this.pipeline.ask(args);
    return reply === 1 ? null : (errorIn(reply) ?? new Error(VANISHED));
  }
}
