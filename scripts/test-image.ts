/**
 * Builds the images of the Dockerfile with Docker or podman, and runs them alone and with conf/compose.yaml
 * (docs/internals/TESTING.md). Everything that it makes has a random name and is removed at the end, and the engine
 * chooses the ports. So it can run beside other containers, including those of Gramme.
 *   npm run test:image
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { Redis } from 'ioredis';
import { ROOT } from '../compat-tests/harness/project.ts';
import { eventually, reasonOf } from '../compat-tests/harness/waiting.ts';
import { Engine } from './image/engine.ts';

const NAME = `gramme-test-${randomBytes(4).toString('hex')}`;
const IMAGE = `localhost/${NAME}:latest`;
const DROP_IN = `localhost/${NAME}:drop-in`;
const PASSWORD = randomBytes(24).toString('hex');
const SERVICES = ['gramme-1', 'gramme-2', 'gramme-3'];
/** The engine chooses a port of the loopback address, and forwards it to the port for clients. */
const ANY_PORT = '127.0.0.1::6379';
/** How long a container may take to become healthy, in ms. */
const START_MS = 180_000;

const step = (what: string) => console.log(`test:image: ${what}`);

/** The functions that remove what the test has made. They run in reverse order. */
const removals: (() => unknown)[] = [];

function removeAll(): void {
  for (const remove of removals.reverse())
    try {
      remove();
    } catch (error) {
      console.error(`test:image: something may be left over, because ${reasonOf(error)}`);
      process.exitCode = 1;
    }
}

function buildImages(engine: Engine): void {
  // The first stage gets a name too, because podman would otherwise keep it as an image without a name.
  for (const [tag, ...target] of [
    [`localhost/${NAME}:build`, '--target', 'build'],
    [DROP_IN, '--target', 'drop-in'],
    [IMAGE],
  ]) {
    step(`building ${tag}`);
    engine.build('--force-rm', '--tag', tag, ...target);
    removals.push(() => engine.run('rmi', tag));
  }
}

/** Starts a container with a new volume, and returns its name. */
function startContainer(engine: Engine, role: string, image: string, ...command: string[]): string {
  const name = `${NAME}-${role}`;
  engine.run('volume', 'create', name);
  removals.push(() => engine.run('volume', 'rm', name));
  engine.run('create', '--name', name, '-m', '512m', '-p', ANY_PORT, '-v', `${name}:/data`, image, ...command);
  removals.push(() => engine.run('rm', '--force', name));
  engine.run('start', name);
  return name;
}

/** Runs the container's own health check until it passes. Podman schedules such checks only where systemd runs. */
async function untilHealthy(engine: Engine, container: string): Promise<void> {
  const [{ Config }] = JSON.parse(engine.run('container', 'inspect', container));
  const [form, ...command] = Config.Healthcheck.Test as string[];
  const words = form === 'CMD-SHELL' ? ['sh', '-c', ...command] : command;
  await eventually(() => engine.run('exec', container, ...words), START_MS).catch((error) => {
    throw new Error(`${reasonOf(error)}\nThe container's log:\n${engine.run('logs', container)}`);
  });
}

/** Sends a command from this machine to the container's published port. */
async function call(engine: Engine, container: string, line: string, password?: string): Promise<unknown> {
  const port = Number(engine.run('port', container, '6379/tcp').split(':').at(-1));
  const client = new Redis({ host: '127.0.0.1', port, password, retryStrategy: null, commandTimeout: START_MS });
  const [name, ...args] = line.split(' ');
  return client.call(name, args).finally(() => client.disconnect());
}

function userOfServer(engine: Engine, container: string): string | undefined {
  return /^Uid:\s+(\d+)/m.exec(engine.run('exec', container, 'cat', '/proc/1/status'))?.[1];
}

function stopCleanly(engine: Engine, container: string): void {
  engine.run('stop', '-t', '60', container);
  assert.equal(engine.run('container', 'inspect', '--format', '{{.State.ExitCode}}', container), '0');
}

async function checkImage(engine: Engine): Promise<void> {
  const container = startContainer(engine, 'one', IMAGE);
  await untilHealthy(engine, container);
  assert.equal(userOfServer(engine, container), '1000');
  assert.equal(await call(engine, container, 'INCR visits'), 1);
  engine.run('exec', container, 'node', '-e', "require('usearch')");
  assert.throws(() => engine.run('exec', container, 'gramme', 'ping', '--port', '6380'), /ECONNREFUSED/);
  stopCleanly(engine, container);
  engine.run('start', container);
  await untilHealthy(engine, container);
  assert.equal(await call(engine, container, 'INCR visits'), 2);
  stopCleanly(engine, container);
  step('the image serves as user 1000, stops cleanly, and keeps its data');
}

async function checkDropIn(engine: Engine): Promise<void> {
  const container = startContainer(engine, 'drop-in', DROP_IN, 'redis-server', '--requirepass', PASSWORD);
  await untilHealthy(engine, container);
  assert.equal(userOfServer(engine, container), '1000');
  assert.match(engine.run('exec', container, 'redis-cli', 'ping'), /^NOAUTH/);
  for (const program of ['redis-cli', 'valkey-cli'])
    assert.equal(engine.run('exec', container, program, '-a', PASSWORD, 'ping'), 'PONG');
  stopCleanly(engine, container);
  step("the drop-in image takes Redis's command and health check, and gives up root");
}

async function checkCompose(engine: Engine, folder: string): Promise<void> {
  const [secrets, changes] = ['.env', 'changes.yaml'].map((name) => path.join(folder, name));
  const variables = { GRAMME_PASSWORD: PASSWORD, GRAMME_CLUSTER_SECRET: randomBytes(24).toString('hex') };
  // Compose prefers the environment to the file.
  for (const [name, value] of Object.entries(variables)) {
    delete process.env[name];
    fs.appendFileSync(secrets, `${name}=${value}\n`);
  }
  const services = SERVICES.map((name) => `  ${name}:\n    image: ${IMAGE}\n    ports: !override ["${ANY_PORT}"]\n`);
  fs.writeFileSync(changes, `services:\n${services.join('')}`);
  const files = ['--env-file', secrets, '-f', path.join(ROOT, 'conf', 'compose.yaml'), '-f', changes];
  const compose = (...args: string[]) => engine.compose('--project-name', NAME, ...files, ...args);

  await engine.serveCompose(folder);
  removals.push(() => compose('down', '--volumes', '--timeout', '0'));
  compose('up', '--detach', '--no-build', '--pull', 'never');
  const containers = SERVICES.map((name) => compose('ps', '--all', '--quiet', name));
  for (const container of containers) await untilHealthy(engine, container);
  await eventually(() => compose('exec', '-T', SERVICES[0], 'gramme', 'status', '--check'), START_MS);
  for (const [i, container] of containers.entries())
    assert.equal(await call(engine, container, 'INCR visits', PASSWORD), i + 1);
  step('the Compose file makes a healthy cluster, whose nodes share their keys');
}

for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));
process.on('exit', removeAll);
try {
  const engine = Engine.find();
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-image-'));
  removals.push(() => fs.rmSync(folder, { recursive: true }));
  buildImages(engine);
  await checkImage(engine);
  await checkDropIn(engine);
  await checkCompose(engine, folder);
  step(`all checks have passed with ${engine.program}`);
} catch (error) {
  console.error(`test:image: ${error instanceof assert.AssertionError ? error.stack : reasonOf(error)}`);
  process.exit(1);
}
