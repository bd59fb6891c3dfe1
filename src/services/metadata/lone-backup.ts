/**
 * Tells the backup of a single server from that of a member. A server that was restored from a member's backup still
 * stores the ring of that cluster. A restore must not ask for the backups of those members if the server has all keys.
 */
import type { Engine } from '../../ports/engine.ts';

/** The metadata key of a copy of the stored ring. The mark counts only while the two are equal. */
const UNUSED_RING = 'ring.unused';
const NO_MARK = Buffer.alloc(0);

/** Returns true if the data was backed up by a server that had all keys and no cluster, despite its stored ring. */
export async function isLoneBackup(engine: Pick<Engine, 'getMeta'>): Promise<boolean> {
  const [ring, mark] = [await engine.getMeta('ring'), await engine.getMeta(UNUSED_RING)];
  return ring !== null && mark?.equals(ring) === true;
}

/** Sets or removes the mark. A server calls this before its metadata is copied into a backup. */
export async function markLoneBackup(engine: Pick<Engine, 'getMeta' | 'setMeta'>, isLone: boolean): Promise<void> {
  const ring = await engine.getMeta('ring');
  if (ring !== null && isLone !== (await isLoneBackup(engine)))
    await engine.setMeta(UNUSED_RING, isLone ? ring : NO_MARK);
}
