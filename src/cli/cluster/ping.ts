/**
 * Implements `gramme ping`, for health checks. A node is alive if it answers at all, and ready if it serves its keys.
 */
import type { Command } from 'commander';
import { ToolConnection } from '../client/connection.ts';
import { whyNotReady } from '../client/node-fitness.ts';
import {
  CONNECT_MS,
  infoFields,
  placeOf,
  print,
  serverCommand,
  type Target,
  withNode,
} from '../client/node-options.ts';

export interface PingOptions extends Target {
  ready?: boolean;
}

/** Rejects unless the node answers `PING`. The errors `NOAUTH` and `LOADING` count as answers. */
async function checkAlive(target: Target): Promise<void> {
  using node = await ToolConnection.to(placeOf(target), undefined, CONNECT_MS);
  await node.ask(CONNECT_MS, 'PING').catch((error: Error) => {
    if (!/^(NOAUTH|LOADING)/.test(error.message)) throw error;
  });
}

async function checkReady(target: Target): Promise<void> {
  const info = await withNode(target, (node) => node.ask(CONNECT_MS, 'INFO', 'persistence'));
  const why = whyNotReady(infoFields(String(info)));
  if (why !== null) throw new Error(`not ready: ${why}`);
}

/** Rejects with the reason if the node is not alive, or with `--ready` not ready. */
export async function ping(options: PingOptions): Promise<void> {
  await (options.ready ? checkReady(options) : checkAlive(options));
  print(options, { answer: options.ready ? 'READY' : 'PONG' });
}

export function addPingCommand(program: Command): void {
  serverCommand(program, 'ping', 'tell whether the node answers at all: for health checks')
    .option('--ready', 'exit with 1 unless it also serves its keys')
    .action((_, options: PingOptions) => ping(options));
}
