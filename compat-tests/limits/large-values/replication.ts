/** The rows about what nodes send each other, and the feed between sites. */
import type { Row } from './box.ts';

export const REPLICATION: Row[] = [];
