/** Starts `gramme proxy` for a test, and connects to it. */
import { once } from 'node:events';
import net from 'node:net';
import type { Child } from '../harness/child.ts';
import { HOST } from '../harness/clients.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { launchTool } from '../harness/tool.ts';

export interface RunningProxy {
  readonly child: Child;
  readonly port: number;
  /** The address of its metrics port. */
  readonly pages: string;
  connect(host?: string): Promise<RawConnection>;
  /** Returns a socket that reads nothing until it is told to. */
  socket(): Promise<net.Socket>;
  /** @param name a sample's name without its prefix, and with its labels */
  metric(name: string): Promise<number>;
}

export async function startProxy(
  scope: Scope,
  nodes: readonly { port: number; host?: string }[],
  flags: readonly string[] = [],
  variables: Record<string, string> = {},
): Promise<RunningProxy> {
  const hosts = nodes.map(({ host = HOST, port }) => `${host}:${port}`);
  const child = launchTool(scope, ['proxy', ...hosts, '--port', '0', '--metrics-port', '0', ...flags], {
    env: { ...process.env, ...variables },
  });
  await child.printed(/ready at .*\n/);
  const port = Number(/ready at \S+:(\d+)/.exec(child.log)![1]);
  const pages = /(http:\S+)\/metrics/.exec(child.log)![1];
  return {
    child,
    port,
    pages,
    async connect(host = HOST) {
      const connection = await RawConnection.connect(host, port);
      atEnd(scope, () => connection.close());
      return connection;
    },
    async socket() {
      const socket = net.connect(port, HOST).on('error', () => {});
      atEnd(scope, () => socket.destroy());
      await once(socket, 'connect');
      return socket;
    },
    async metric(name) {
      const lines = (await (await fetch(`${pages}/metrics`)).text()).split('\n');
      return Number(lines.find((line) => line.startsWith(`gramme_proxy_${name} `))?.split(' ')[1]);
    },
  };
}
