/**
 * Builds `dist`: a few large files instead of over a thousand small ones, which halves the time that a start takes.
 *
 * Modules that are shared go to `dist/parts`. So a module that looks for a file beside it names its folder too
 * (`../console/page/`), which is right from there as well. Constants must stay constants: with variables in their place
 * the engine makes writes a tenth slower. Likewise `tsconfig.json` turns `useDefineForClassFields` off: V8 knows no
 * type of a field that began as undefined.
 */
import { execSync } from 'node:child_process';
import { appendFileSync, cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { build } from 'esbuild';
import { rollup } from 'rollup';
import { constantNames } from './constant-names.ts';

const MODULES = 'dist/modules';
const isPackage = (id: string) => /^[^./]/.test(id);

/**
 * Builds a program that health checks start every few seconds, as one CommonJS file that includes its packages. Loading
 * ES modules and finding packages would cost more than the check itself. Rollup removes the code that the program does
 * not use, and esbuild adds the packages, whose licences end the file.
 */
async function buildProbe(entry: string, name: string): Promise<void> {
  const [folder, outfile] = [`${MODULES}/probes/${name}`, `dist/probes/${name}.cjs`];
  const input = { main: `${MODULES}/${entry}.js` };
  const own = await rollup({ input, external: isPackage, treeshake: { moduleSideEffects: false } });
  await own.write({ dir: folder, hoistTransitiveImports: false });
  await own.close();
  const entryPoints = [`${folder}/main.js`];
  const options = { bundle: true, minify: true, platform: 'node', metafile: true } as const;
  const { metafile } = await build({ entryPoints, outfile, ...options });
  const packages = Object.keys(metafile.inputs).flatMap((file) => /.*node_modules\/[^/]+/.exec(file) ?? []);
  for (const used of new Set(packages))
    appendFileSync(outfile, `/*! ${used.split('/').at(-1)}\n${readFileSync(`${used}/LICENSE`, 'utf8')}*/\n`);
}

rmSync('dist', { recursive: true, force: true });
// The build checks no types, because `npm run types` does. The types of the package's interface keep their comments and
// refer to no other file, and the code has no comments.
const tsc = (options: string) => execSync(`tsc ${options} --outDir ${MODULES} --noCheck`, { stdio: 'inherit' });
const publicFiles = 'src/index.ts src/embed/api.ts src/client.ts';
tsc(`${publicFiles} --ignoreConfig --module nodenext --noResolve --declaration --emitDeclarationOnly`);
tsc('-p tsconfig.build.json --removeComments --declaration false');
const threads = [
  'platform/sqlite/thread',
  'platform/net/beacon-thread',
  'platform/net/io-thread',
  'platform/vectors/graph-thread',
];
const entries = ['startup/main', 'startup/private-files', 'index', 'cli/main', 'cli/parent-guard', ...threads];
const bundle = await rollup({
  input: Object.fromEntries(
    entries.map((name) => [name.replace(/^(platform|startup)\//, ''), `${MODULES}/${name}.js`]),
  ),
  external: (id) => isPackage(id) || id === './client.js',
  plugins: [constantNames],
});
await bundle.write({ dir: 'dist', format: 'es', chunkFileNames: 'parts/[name]-[hash].js' });
await bundle.close();
await buildProbe('cli/ping-main', 'ping');
await buildProbe('cli/redis-cli/main', 'redis-cli');
// The client shares no file with the server. Jest's `require` can't load an ES module, so it is built for CommonJS too.
const client = await rollup({ input: `${MODULES}/client.js`, external: isPackage });
await client.write({ file: 'dist/client.js', format: 'es' });
await client.write({ file: 'dist/client.cjs', format: 'cjs' });
await client.close();
// the package's interface, and the console's page
cpSync(`${MODULES}/index.cjs`, 'dist/index.cjs');
const typesOf = (name: string) => readFileSync(`${MODULES}/${name}.d.ts`, 'utf8');
for (const name of ['index', 'client']) {
  const types = typesOf(name)
    .replace(/^import .* from '.\/embed\/api.ts';\n/m, '')
    .replace(/^export .* from '.\/embed\/api.ts';\n/m, () => typesOf('embed/api'));
  writeFileSync(`dist/${name}.d.ts`, types.replace('./client.ts', './client.js'));
  writeFileSync(`dist/${name}.d.cts`, types.replace('./client.ts', './client.cjs'));
}
cpSync('src/cli/console/page', 'dist/console/page', { recursive: true });
rmSync(MODULES, { recursive: true });
