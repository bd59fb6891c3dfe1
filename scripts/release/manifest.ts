/** Reads Gramme's `package.json`, which is the only place that names the supported versions of ioredis. */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { ROOT } from '../../compat-tests/harness/project.ts';

/** Returns the manifest as it is now. A release changes its version after this module has been loaded. */
export const readManifest = () => JSON.parse(fs.readFileSync(path.join(ROOT, 'package.json'), 'utf8'));

export const IOREDIS_RANGE: string = readManifest().dependencies.ioredis;

/** The lowest version that the range names. Each part of the range must begin with a complete version. */
export const OLDEST_IOREDIS = IOREDIS_RANGE.match(/\d+\.\d+\.\d+/g)!.sort((a, b) =>
  a.localeCompare(b, 'en', { numeric: true }),
)[0];
