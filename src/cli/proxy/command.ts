/** `gramme proxy`: starts the proxy, and handles the signals of its process. */
import type { Command } from 'commander';
import { paceCollections } from '../../platform/os/heap.ts';
import { addOptions, type NumberFrom, nodesOf, type ProxyOptions } from './options.ts';

export function addProxyCommand(program: Command, numberFrom: NumberFrom): void {
  const command = program
    .command('proxy')
    .description('let programs on this machine see the cluster as one Redis that does not go away')
    .argument('<hosts...>', 'the nodes, each as host:port');
  addOptions(command, numberFrom).action(run);
}

async function run(hosts: string[], options: ProxyOptions): Promise<void> {
  paceCollections();
  // The proxy is imported only here, so that the tool's other commands start faster.
  const { ProxyServer } = await import('./proxy-server.ts');
  const proxy = new ProxyServer(nodesOf(hosts, options), options);
  const signalled = new Promise((resolve) => process.on('SIGTERM', resolve).on('SIGINT', resolve));
  process.on('SIGHUP', () => proxy.reload());
  // The programs need their proxy even if the reader of its log has gone.
  for (const stream of [process.stdout, process.stderr]) stream.removeAllListeners('error').on('error', () => {});
  try {
    await proxy.start();
    await signalled;
  } finally {
    await proxy.stop();
  }
}
