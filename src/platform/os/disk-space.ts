/** Reads the size and the free space of the file system that holds a directory. */
import * as fs from 'node:fs';

/** All fields are in bytes. `free` leaves out the blocks that only root may use. */
export interface DiskSpace {
  size: number;
  used: number;
  free: number;
}

/**
 * Converts counts of blocks to bytes. Their unit is `frsize`, which Node.js reports from 26.1 on. `bsize` is
 * the best size of a transfer, and is much larger on some shared folders.
 */
function inBytes({ bsize, frsize, blocks, bfree, bavail }: fs.StatsFs & { frsize?: number }): DiskSpace {
  const unit = frsize || bsize;
  return { size: blocks * unit, used: (blocks - bfree) * unit, free: bavail * unit };
}

export async function diskSpace(directory: string): Promise<DiskSpace> {
  return inBytes(await fs.promises.statfs(directory));
}

export function diskSpaceSync(directory: string): DiskSpace {
  return inBytes(fs.statfsSync(directory));
}
