/**
 * A container without an engine: the image's files as its root, its own address, name, mounts and processes, and a user
 * who is not root. The server is process 1 in it. Limits of memory and processor time are not applied.
 */

import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { connect } from 'node:net';
import * as path from 'node:path';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { showOnFailure } from '../harness/logs.ts';
import { DEADLINE_MS, eventually, GiveUp } from '../harness/waiting.ts';
import type { Image } from './image.ts';
import { scratchDirectory } from './isolation.ts';
import { GATEWAY, type Link } from './network.ts';

export const CLIENT_PORT = 6379;
/** Moving a thousand partitions takes its time even when they are empty. */
export const FEWER_PARTITIONS = ['--cluster-partitions', '32'];

/** Containers that start together may have to move a thousand partitions, so they get more time than other waits. */
const CONTAINERS_MS = 2 * DEADLINE_MS;

export interface ContainerSpec {
  hostname: string;
  /** Its names in its own `/etc/hosts`. */
  ownNames: string[];
  /** Lines of `/etc/resolv.conf` after the name server's. */
  resolver: string[];
  command: string[];
  env: Record<string, string>;
  /** `uid:gid` */
  user: string;
  isReadOnly: boolean;
  /** For a path in the container, the directory that is there. */
  mounts: Record<string, string>;
}

export interface Outcome {
  code: number | null;
  /** Standard output, then standard error. */
  said: string;
}

/** A volume as a fresh file system is: it has a `lost+found` that only root can read. */
export function newVolume(uid: number, gid: number, mode: number): string {
  const directory = scratchDirectory('volume');
  fs.mkdirSync(path.join(directory, 'lost+found'), 0o700);
  fs.chownSync(directory, uid, gid);
  fs.chmodSync(directory, mode);
  return directory;
}

function etcOf(spec: ContainerSpec, address: string): string {
  const etc = scratchDirectory('etc');
  const write = (name: string, ...lines: string[]) => fs.writeFileSync(path.join(etc, name), `${lines.join('\n')}\n`);
  write('hosts', '127.0.0.1 localhost', `${address} ${spec.ownNames.join(' ')}`);
  write('resolv.conf', `nameserver ${GATEWAY}`, ...spec.resolver);
  write('nsswitch.conf', 'hosts: files dns');
  return etc;
}

/** The shell script that turns fresh namespaces into the container, and then becomes its command. */
function entry(image: Image, spec: ContainerSpec, address: string): string {
  const [uid, gid] = spec.user.split(':');
  const mounts = Object.entries({ '/etc': etcOf(spec, address), ...spec.mounts });
  return [
    // /proc is still the test's, so this is the number by which the test knows the process
    'read -r pid rest < /proc/self/stat; echo $pid >&3; exec 3>&-',
    `echo ${spec.hostname} > /proc/sys/kernel/hostname`,
    ...mounts.map(([at]) => `mkdir -p ${image.root}${at}`),
    `mount --rbind ${image.root} ${image.root}`,
    ...(spec.isReadOnly ? [`mount -o remount,bind,ro ${image.root}`] : []),
    `mount -t proc proc ${image.root}/proc`,
    ...mounts.map(([at, directory]) => `mount --bind ${directory} ${image.root}${at}`),
    `exec unshare --root ${image.root} --wd ${image.workdir} --setuid ${uid} --setgid ${gid} -- "$@"`,
  ].join('\n');
}

export class Container {
  readonly address: string;
  /** What failures call it. */
  readonly name: string;
  /** All that it has printed. */
  log = '';
  isRunning = true;
  isStopping = false;
  private readonly env: Record<string, string>;
  private readonly hideLog = showOnFailure(this);
  private readonly child: ChildProcess;
  private readonly pid: Promise<string>;
  private readonly ended: Promise<number | null>;
  private readonly link: Link;
  readonly spec: ContainerSpec;

  constructor(image: Image, link: Link, spec: ContainerSpec) {
    this.link = link;
    this.spec = spec;
    this.address = link.address;
    this.name = `${spec.ownNames[0]} at ${link.address}`;
    this.env = { ...image.env, ...spec.env };
    const namespaces = [`--net=${link.namespace}`, 'unshare', '--mount', '--uts', '--pid', '--kill-child'];
    const shell = ['sh', '-ec', entry(image, spec, link.address), 'sh', ...spec.command];
    this.child = spawn('nsenter', [...namespaces, ...shell], {
      env: this.env,
      stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
    });
    for (const stream of [this.child.stdout!, this.child.stderr!]) stream.on('data', (chunk) => (this.log += chunk));
    this.pid = once(this.child.stdio[3] as Readable, 'data').then(([line]) => String(line).trim());
    this.ended = once(this.child, 'exit').then(([code]) => {
      this.isRunning = false;
      return code;
    });
  }

  /** Runs a program beside the server, as `docker exec` and `kubectl exec` do. */
  async exec(...command: string[]): Promise<Outcome> {
    const [uid, gid] = this.spec.user.split(':');
    const into = ['--target', await this.pid, '--net', '--mount', '--uts', '--pid', '--root', '--wd'];
    const child = spawn('nsenter', [...into, '--setuid', uid, '--setgid', gid, '--', ...command], {
      env: this.env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const [out, errors, [code]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
    return { code, said: out + errors };
  }

  /** The same for a command that must succeed. Resolves with what it has said. */
  async succeeds(...command: string[]): Promise<string> {
    const { code, said } = await this.exec(...command);
    assert.equal(code, 0, `${command.join(' ')} in ${this.spec.hostname}: ${said}`);
    return said;
  }

  /** Repeats a health check until it succeeds. Each costs a start of the tool, so it begins when the port is open. */
  async becomesHealthy(check: string[]): Promise<void> {
    await whileRunning([this], async () => {
      const socket = connect(CLIENT_PORT, this.address);
      await once(socket, 'connect').finally(() => socket.destroy());
    });
    await whileRunning([this], () => this.succeeds(...check));
  }

  /** Ends it, and takes its address away. Resolves with its exit code. */
  async remove(signal: 'SIGTERM' | 'SIGKILL'): Promise<number | null> {
    this.isStopping = true;
    if (this.isRunning) process.kill(Number(await this.pid), signal);
    const code = await this.ended;
    this.link.remove();
    this.hideLog();
    return code;
  }
}

/** Waits like `eventually`, but fails at once if one of these containers ends. */
export async function whileRunning(containers: readonly Container[], check: () => unknown): Promise<void> {
  await eventually(() => {
    for (const { isRunning, name } of containers) if (!isRunning) throw new GiveUp(`${name} has ended`);
    return check();
  }, CONTAINERS_MS);
}
