/** Writes conf/kubernetes.yaml from the Helm chart (`npm run manifest`). A test checks that the file is up to date. */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { ROOT } from '../compat-tests/harness/project.ts';
import { plainManifest } from './release/chart.ts';

fs.writeFileSync(path.join(ROOT, 'conf/kubernetes.yaml'), plainManifest());
