/**
 * Gramme's tarball, unpacked as `npm install --global` would unpack it. A test in its own namespaces reaches no
 * registry, so the dependencies that the package declares are links to those of the checkout.
 */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { THRIFTY_FLAGS } from '../harness/child.ts';
import { ROOT } from '../harness/project.ts';
import { scratchDirectory } from './isolation.ts';

/** Makes a folder of the checkout or of Node.js readable for all users, wherever it is. */
function shared(folder: string): string {
  const place = scratchDirectory('shared');
  const inside = path.join(place, path.basename(folder));
  fs.mkdirSync(inside);
  execFileSync('mount', ['--bind', '-o', 'ro', folder, inside]);
  return inside;
}

/** Packs a copy without scripts, because `prepare` would rebuild `dist` while other tests use it. */
function pack(): string {
  const copy = scratchDirectory('pack');
  const manifest = JSON.parse(fs.readFileSync(path.join(ROOT, 'package.json'), 'utf8'));
  const tops = new Set<string>(manifest.files.flatMap((file: string) => /^[\w.]+/.exec(file) ?? []));
  for (const top of tops) fs.cpSync(path.join(ROOT, top), path.join(copy, top), { recursive: true });
  fs.writeFileSync(path.join(copy, 'package.json'), JSON.stringify({ ...manifest, scripts: {} }));
  return path.join(copy, execFileSync('npm', ['pack', '--silent'], { cwd: copy, encoding: 'utf8' }).trim());
}

/** Returns the prefix. Its `bin` has `gramme`, `gramme-server`, `node` and a stand-in for `systemctl`. */
export function installPackage(): string {
  const prefix = scratchDirectory('prefix');
  const [bin, folder] = [`${prefix}/bin`, `${prefix}/node_modules/gramme`];
  for (const made of [bin, folder]) fs.mkdirSync(made, { recursive: true });
  execFileSync('tar', ['xzf', pack(), '--strip-components=1', '-C', folder]);
  const manifest = JSON.parse(fs.readFileSync(`${folder}/package.json`, 'utf8'));
  const modules = shared(path.join(ROOT, 'node_modules'));
  for (const name of Object.keys({ ...manifest.dependencies, ...manifest.optionalDependencies })) {
    const link = `${folder}/node_modules/${name}`;
    fs.mkdirSync(path.dirname(link), { recursive: true });
    fs.symlinkSync(`${modules}/${name}`, link);
  }
  for (const [name, file] of Object.entries(manifest.bin)) fs.symlinkSync(`${folder}/${file}`, `${bin}/${name}`);
  const node = `${shared(path.join(process.execPath, '..', '..'))}/bin/node`;
  fs.writeFileSync(`${bin}/node`, `#!/bin/sh\nexec ${node} ${THRIFTY_FLAGS.join(' ')} "$@"\n`, { mode: 0o755 });
  fs.copyFileSync(path.join(import.meta.dirname, 'systemctl.sh'), `${bin}/systemctl`);
  return prefix;
}
