/** Implements `start()`, which runs one server inside the current process. */

import { hasPeers } from '../config/cluster-directives.ts';
import { engineOf } from '../startup/serve.ts';
import type { Directives, RunningServer } from './api.ts';
import { configOf, hostOf, logOf, urlOf } from './directives.ts';
import { HeldPorts } from './held-ports.ts';
import { HostedNode } from './hosted-node.ts';

export async function launch(directives: Directives): Promise<RunningServer> {
  const asked = configOf(directives);
  const host = hostOf(asked);
  const log = logOf(directives, asked);
  const node = new HostedNode();
  using held = new HeldPorts();
  try {
    const free: Directives = {};
    if (!Number(directives.port)) free.port = await held.take(host);
    // by default the bus port is 10,000 above the client port, and may not exist
    if (hasPeers(asked) && !Number(directives['cluster-port'])) free['cluster-port'] = await held.take(host);
    if (asked.list('site-seeds').length > 0 && 'port' in free && !Number(directives['site-port']))
      free['site-port'] = await held.take(host);
    const config = configOf(directives, free);
    await node.start(config, await engineOf(config, log), log);
    await node.ready();
    const port = config.num('port');
    return {
      host,
      port,
      url: urlOf(config, port),
      stop: async () => {
        try {
          // data in memory need not be saved
          if (config.get('engine') !== 'memory' && node.state !== 'down') await node.server.shutdown();
        } finally {
          node.kill();
          log.close();
        }
      },
    };
  } catch (error) {
    node.kill();
    log.close();
    throw error;
  }
}
