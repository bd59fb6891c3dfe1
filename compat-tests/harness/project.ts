/** Paths within the project. */
import { join } from 'node:path';

export const ROOT = join(import.meta.dirname, '..', '..');
export const SERVER = join(ROOT, 'bin', 'gramme-server');
export const TOOL = join(ROOT, 'bin', 'gramme');
