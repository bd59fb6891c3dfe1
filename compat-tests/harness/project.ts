/** Paths within the project. Tests run from a compiled copy in `.tests`, so they can't derive these from their own. */
import { realpathSync } from 'node:fs';
import { dirname, join } from 'node:path';

export const ROOT = dirname(realpathSync(join(import.meta.dirname, '..', '..', 'package.json')));
export const SERVER = join(ROOT, 'bin', 'gramme-server');
export const TOOL = join(ROOT, 'bin', 'gramme');
