/** When a cluster of containers has come to rest, by the word of the operator's tool. */
import assert from 'node:assert/strict';
import { CLIENT_PORT, type Container, whileRunning } from './container.ts';
import { withClient } from './load.ts';

interface NodeStatus {
  address: string;
  member: boolean;
}

/** Asking a node costs far less than starting the tool, so the waiting is done here. */
async function assertCalm({ address, spec }: Container, size: number): Promise<void> {
  const tls = 'GRAMME_CACERT' in spec.env ? { rejectUnauthorized: false } : undefined;
  const endpoint = { host: address, port: CLIENT_PORT, password: spec.env['GRAMME_PASSWORD'], tls };
  const info = await withClient(endpoint, (client) => client.info('dynamo', 'cluster'));
  for (const line of [`peers_alive:${size - 1}`, 'partitions_moving:0', 'partitions_to_fetch:0', 'hints_held:0'])
    assert.ok(info.includes(`\n${line}\r`), `${spec.hostname} does not say ${line}\n${info}`);
}

/** Waits until `gramme status` says that all is well, and that the members are these and no others. */
export function allIsWell(containers: Container[]): Promise<void> {
  return whileRunning(containers, async () => {
    for (const container of containers) await assertCalm(container, containers.length);
    const nodes: NodeStatus[] = JSON.parse(await containers[0].succeeds('gramme', 'status', '--check', '--json')).nodes;
    const members = nodes.filter((node) => node.member).map((node) => node.address.split(':')[0]);
    assert.deepEqual(members.sort(), containers.map((container) => container.address).sort());
  });
}
