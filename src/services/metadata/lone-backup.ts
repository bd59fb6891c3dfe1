/**
 * Tells the backup of a single server from that of a member. A server that was restored from a member's backup still
 * stores the ring of that cluster. A restore must not ask for the backups of those members if the server has all keys.
 */
import type { Engine } from '../../ports/engine.ts';

/** The metadata key of a copy of the stored ring. The flag counts only while the two are equal. */
const UNUSED_RING = 'ring.unused';
const NO_RING = Buffer.alloc(0);

/** Returns true if the data was backed up by a server that had all keys and no cluster, despite its stored ring. */
export async function isLoneBackup(engine: Pick<Engine, 'getMeta'>): Promise<boolean> {
  const [ring, flag] = [await engine.getMeta('ring'), await engine.getMeta(UNUSED_RING)];
  return ring !== null && flag?.equals(ring) === true;
}

/** Sets or removes the flag. A server calls this before its metadata is copied into a backup. */
export async function markLoneBackup(engine: Pick<Engine, 'getMeta' | 'setMeta'>, isLone: boolean): Promise<void> {
  const ring = await engine.getMeta('ring');
  if (ring !== null && isLone !== (await isLoneBackup(engine)))
    await engine.setMeta(UNUSED_RING, isLone ? ring : NO_RING);
}
