/**
 * Builds `dist`: a few large files instead of four hundred small ones, which halves the time that a start takes.
 *
 * Modules that are shared go to `dist/parts`. So a module that looks for a file beside it names its folder too
 * (`../console/page/`), which is right from there as well. Constants must stay constants: with variables in their place
 * the engine makes writes a tenth slower. Likewise `tsconfig.json` turns `useDefineForClassFields` off: V8 knows no
 * type of a field that began as undefined.
 */
import { execSync } from 'node:child_process';
import { cpSync, rmSync } from 'node:fs';
import { rollup } from 'rollup';
import { constantNames } from './constant-names.ts';

const MODULES = 'dist/modules';

rmSync('dist', { recursive: true, force: true });
// The build checks no types, because `npm run types` does. The types of the package's interface keep their comments and
// refer to no other file, and the code has no comments.
const tsc = (options: string) => execSync(`tsc ${options} --outDir ${MODULES} --noCheck`, { stdio: 'inherit' });
tsc('src/index.ts --ignoreConfig --module nodenext --noResolve --declaration --emitDeclarationOnly');
tsc('-p tsconfig.build.json --removeComments --declaration false');
const threads = ['platform/sqlite/thread', 'platform/net/beacon-thread', 'platform/vectors/graph-thread'];
const entries = ['main', 'private-files', 'index', 'cli/main', 'cli/parent-guard', 'cli/redis-cli/main', ...threads];
const bundle = await rollup({
  input: Object.fromEntries(entries.map((name) => [name.replace('platform/', ''), `${MODULES}/${name}.js`])),
  external: /^[^./]/,
  plugins: [constantNames],
});
await bundle.write({ dir: 'dist', format: 'es', chunkFileNames: 'parts/[name]-[hash].js' });
await bundle.close();
// the package's interface, and the console's page
cpSync(`${MODULES}/index.cjs`, 'dist/index.cjs');
for (const file of ['index.d.ts', 'index.d.cts']) cpSync(`${MODULES}/index.d.ts`, `dist/${file}`);
cpSync('src/cli/console/page', 'dist/console/page', { recursive: true });
rmSync(MODULES, { recursive: true });
