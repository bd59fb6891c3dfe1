/**
 * Writes the tarball of `gramme-client` into the clone, and prints its name, as `npm pack` does for `gramme`.
 *   npm run pack:client
 */
import * as path from 'node:path';
import { ROOT } from '../compat-tests/harness/project.ts';
import { packClient } from './release/client-package.ts';

console.log(path.basename(packClient(ROOT)));
