/**
 * Servers on a data directory that belongs to the test, which can damage the files and start another server on them.
 */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Directives } from '../../src/index.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { showOnFailure } from '../harness/logs.ts';
import type { EmbeddedServer, ProcessNode } from '../harness/node.ts';
import { Pipeline } from '../harness/pipeline.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { launchNode, startNode } from '../harness/start.ts';

/** Each partition costs time at every start. */
const DEFAULTS: Directives = { 'cluster-partitions': 16, 'enable-debug-command': true };

export type EmbeddedOnDisk = EmbeddedServer & { readLog(): string };

/** Starts a server within this process. It rejects with the server's reason if that refuses to start. */
export async function embedOn(scope: Scope, dir: string, directives: Directives = {}): Promise<EmbeddedOnDisk> {
  const logfile = join(temporaryDirectory(scope), 'log');
  const readLog = () => (existsSync(logfile) ? readFileSync(logfile, 'utf8') : '');
  const source = {
    name: `the server on ${dir}`,
    get log() {
      return readLog();
    },
  };
  atEnd(scope, showOnFailure(source));
  const node = await startNode(scope, { directives: { engine: 'sqlite', dir, logfile, ...DEFAULTS, ...directives } });
  return Object.assign(node, { readLog });
}

/** Starts a process, and does not wait for it. */
export function launchOn(scope: Scope, directory: string, directives: Directives = {}): Promise<ProcessNode> {
  return launchNode(scope, { directory, directives: { ...DEFAULTS, ...directives } });
}

/** Starts a process, and resolves when it serves. */
export async function startOn(scope: Scope, directory: string, directives: Directives = {}): Promise<ProcessNode> {
  return (await launchOn(scope, directory, directives)).ready();
}

/** Starts a process that must refuse to serve, and resolves with what it has printed. */
export async function refusalOn(scope: Scope, directory: string): Promise<string> {
  const { code, output } = await (await launchOn(scope, directory)).child.exited();
  assert.equal(code, 1, output);
  return output;
}

/** Sends SIGTERM, and asserts that the process ends without an error. */
export async function stopCleanly(node: ProcessNode): Promise<void> {
  assert.equal(await node.terminate(), 0, node.log.slice(-2000));
}

/** Opens a connection that is closed when the scope ends. */
export async function pipelineTo(scope: Scope, { port }: { port: number }): Promise<Pipeline> {
  const client = await Pipeline.connect(port);
  atEnd(scope, () => client.close());
  return client;
}
