/** Lets tests of the store start again from what a `MemoryEngine` holds, while the first store still uses it. */
import type { MemoryEngine } from '../../store/engine/memory-engine.ts';
import { RowsFile } from './disk.ts';

/** Copies the data that would survive a crash into another engine, and returns that engine. */
export function copyAfterCrash<T extends MemoryEngine>(engine: MemoryEngine, other: T): T {
  const to: MemoryEngine = other;
  to['journal'] = [...engine['journal']];
  to['rows'] = RowsFile.copyOf(engine['rows']);
  to['hints'] = new Map(engine['hints']);
  to['logs'] = engine['logs'];
  return other;
}
