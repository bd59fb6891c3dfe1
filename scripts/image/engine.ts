/** Finds Docker or podman and its Compose, and hides the few differences between the two engines. */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import * as path from 'node:path';
import { ROOT } from '../../compat-tests/harness/project.ts';
import { eventually } from '../../compat-tests/harness/waiting.ts';

/** The timeout of every command except a build, in ms. */
const COMMAND_MS = 300_000;

const succeeds = ([program, ...args]: string[]) =>
  spawnSync(program, args, { stdio: 'ignore', timeout: COMMAND_MS }).status === 0;

export class Engine {
  /** The environment of Compose, in addition to this process's. */
  private readonly composeEnv: NodeJS.ProcessEnv = {};
  private readonly isPodman: boolean;
  readonly program: string;
  private readonly composeCommand: string[];

  private constructor(program: string, composeCommand: string[]) {
    this.program = program;
    this.composeCommand = composeCommand;
    // The program `docker` may be podman's substitute for it.
    this.isPodman = /podman/i.test(this.run('--version'));
  }

  /** Returns the engine that `CONTAINER_ENGINE` names, or else the first that works. Throws if there is none. */
  static find(): Engine {
    const chosen = process.env['CONTAINER_ENGINE'];
    const programs = chosen ? [chosen] : ['docker', 'podman'];
    const program = programs.find((name) => succeeds([name, 'info']));
    if (program === undefined) {
      const tried = programs.map((name) => `"${name} info"`).join(' or ');
      throw new Error(`no container engine works here. Install or start Docker or podman, until ${tried} succeeds`);
    }
    const compose = [[program, 'compose'], ['docker-compose']].find((command) => succeeds([...command, 'version']));
    if (compose === undefined)
      throw new Error(`Compose is missing. Install it, so that "${program} compose" or "docker-compose" works`);
    return new Engine(program, compose);
  }

  /** Runs a command of the engine, and returns its output. Throws if the command fails. */
  run(...args: string[]): string {
    return output([this.program, ...args]);
  }

  /** Runs a command of Compose, and returns its output. Throws if the command fails. */
  compose(...args: string[]): string {
    return output([...this.composeCommand, ...args], this.composeEnv);
  }

  /** Builds the Dockerfile, and shows the progress. */
  build(...options: string[]): void {
    // Podman's own format of images has no health check.
    const format = this.isPodman ? ['--format', 'docker'] : [];
    const more = process.env['IMAGE_BUILD_OPTIONS']?.match(/\S+/g) ?? [];
    execFileSync(this.program, ['build', ...format, ...more, ...options, ROOT], { stdio: 'inherit' });
  }

  /**
   * Makes the engine reachable for Compose until this process ends. On Linux podman has no daemon, so it gets one with
   * a socket in this folder.
   */
  async serveCompose(folder: string): Promise<void> {
    if (!this.isPodman || process.platform !== 'linux') return;
    const socket = `unix://${path.join(folder, 'api.sock')}`;
    // The service is detached, because it must survive Ctrl-C until Compose has removed its containers.
    const service = spawn(this.program, ['system', 'service', '--time=0', socket], { stdio: 'ignore', detached: true });
    service.unref();
    this.composeEnv['DOCKER_HOST'] = socket;
    process.once('exit', () => service.kill());
    await eventually(() => this.run('--url', socket, 'info'));
  }
}

function output([program, ...args]: string[], env: NodeJS.ProcessEnv = {}): string {
  const options = { env: { ...process.env, ...env }, timeout: COMMAND_MS };
  const { status, stdout, stderr, error } = spawnSync(program, args, { ...options, encoding: 'utf8' });
  if (status !== 0) throw new Error(`${[program, ...args].join(' ')} has failed: ${error ?? stdout + stderr}`);
  return stdout.trim();
}
