/**
 * An image that the Dockerfile describes, as a directory. The machine's own system and Node.js stand in
 * for the base image, and the checkout's `dist` and `node_modules` for what the first stage builds.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { THRIFTY_FLAGS } from '../harness/child.ts';
import { ROOT } from '../harness/project.ts';
import { scratchDirectory } from './isolation.ts';
import { read } from './project.ts';

export interface Image {
  root: string;
  workdir: string;
  /** `uid:gid` */
  user: string;
  env: Record<string, string>;
  entrypoint: string[];
  healthcheck: string[];
  /** A new volume is like its directory in the image. */
  volume: [uid: number, gid: number, mode: number];
}

const SYSTEM_PATH = '/thrifty:/node/bin:/usr/sbin:/usr/bin:/sbin:/bin';

function share(from: string, to: string): void {
  fs.mkdirSync(to, { recursive: true });
  execFileSync('mount', ['--bind', '-o', 'ro', from, to]);
}

/** Adds a `node` that comes first on the PATH, and passes the options that other servers of the tests get too. */
function addThriftyNode(root: string): void {
  const script = `#!/bin/sh\nexec /node/bin/node ${THRIFTY_FLAGS.join(' ')} "$@"\n`;
  fs.mkdirSync(`${root}/thrifty`);
  fs.writeFileSync(`${root}/thrifty/node`, script, { mode: 0o755 });
}

function baseImage(): string {
  const root = scratchDirectory('image');
  for (const name of ['/usr', '/bin', '/sbin', '/lib', '/lib64']) if (fs.existsSync(name)) share(name, root + name);
  share(path.join(process.execPath, '..', '..'), `${root}/node`);
  addThriftyNode(root);
  for (const name of ['dev', 'etc', 'proc', 'tmp']) fs.mkdirSync(path.join(root, name));
  execFileSync('mount', ['--bind', '/dev', `${root}/dev`]);
  return root;
}

/** The sources of a `COPY`, each with its target. */
export function copiesOf(instruction: string): [string, string][] {
  const sources = instruction.split(' ').filter((word) => !word.startsWith('--'));
  const target = sources.pop()!;
  return sources.map((source) => [source, target.endsWith('/') ? target + path.basename(source) : target]);
}

function copy(image: Image, instruction: string): void {
  for (const [source, target] of copiesOf(instruction)) {
    const from = path.join(ROOT, instruction.startsWith('--from') ? path.relative(image.workdir, source) : source);
    const to = path.join(image.root, image.workdir, target);
    if (path.basename(from) === 'node_modules') share(from, to);
    else fs.cpSync(from, to, { recursive: true });
  }
}

/** The instructions of each stage: a name, and the rest of the line. */
export function stages(): [string, string][][] {
  return read('Dockerfile')
    .split(/^FROM .*$/m)
    .slice(1)
    .map((stage) => [...stage.matchAll(/^([A-Z]+) (.*)$/gm)].map(([, name, rest]) => [name, rest]));
}

function ownerIn(install: string): Image['volume'] {
  const [, uid, gid, mode] = /-o (\d+) -g (\d+) -m (\d+)/.exec(install)!;
  return [Number(uid), Number(gid), Number.parseInt(mode, 8)];
}

/** The instructions of a stage, after those of the stages that it is made from. The last one has the name ''. */
function instructionsOf(target: string): [string, string][] {
  const heads = [...read('Dockerfile').matchAll(/^FROM (\S+)(?: AS (\S+))?$/gm)];
  const i = heads.findIndex(([, , name = '']) => name === target);
  return i < 0 ? [] : [...instructionsOf(heads[i][1]), ...stages()[i]];
}

export function buildImage(target = ''): Image {
  const image: Image = {
    root: baseImage(),
    workdir: '/',
    user: '0:0',
    env: {},
    entrypoint: [],
    healthcheck: [],
    volume: [0, 0, 0o755],
  };
  for (const [name, rest] of instructionsOf(target)) {
    if (name === 'ENV')
      image.env = Object.fromEntries(rest.split(' ').map((pair) => pair.replace('$PATH', SYSTEM_PATH).split('=')));
    else if (name === 'WORKDIR') image.workdir = rest;
    else if (name === 'COPY') copy(image, rest);
    else if (name === 'USER') image.user = rest;
    else if (name === 'VOLUME') fs.mkdirSync(image.root + rest);
    else if (name === 'RUN' && rest.startsWith('install -d ')) image.volume = ownerIn(rest);
    else if (name === 'ENTRYPOINT') image.entrypoint = JSON.parse(rest);
    else if (name === 'HEALTHCHECK') image.healthcheck = JSON.parse(rest.split(' CMD ')[1]);
    else assert.match(name, /^(RUN|EXPOSE)$/, 'an instruction that the tests do not know');
  }
  return image;
}
