/** The rows about the disk, restarts, indexes and the tool. */
import type { Row } from './box.ts';

export const STORAGE: Row[] = [];
