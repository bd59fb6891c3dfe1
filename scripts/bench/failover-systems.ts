/**
 * The systems whose outages `outage.ts` compares. Each pretends to be three machines, and each machine has a server and
 * a Sentinel. A fault strikes a whole machine, and a system serves for only one fault.
 */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { RedisOptions } from 'ioredis';
import { Child } from '../../compat-tests/harness/child.ts';
import { connected, connectTo, HOST } from '../../compat-tests/harness/clients.ts';
import { temporaryDirectory } from '../../compat-tests/harness/directories.ts';
import { metricsPortOf, type ProcessNode } from '../../compat-tests/harness/node.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { atEnd, type Scope } from '../../compat-tests/harness/scope.ts';
import { nodePort, startNodes, startRedis } from '../../compat-tests/harness/start.ts';
import { eventually } from '../../compat-tests/harness/waiting.ts';
import { Relays, sourceAddressOf } from './relays.ts';
import { peerProgram } from './servers.ts';

export const MASTER_NAME = 'main';
const MACHINES = 3;
/** Sentinels that have split their vote try again after twice this time. The default would cost them six minutes. */
const FAILOVER_TIMEOUT_MS = 5000;

export type Fault = 'SIGTERM' | 'SIGKILL' | 'SIGSTOP' | 'cut';

export interface System {
  /** The ports of the Sentinels. The first is on the machine of the master. */
  sentinelPorts: readonly number[];
  /** The servers' ports for data, in the same order. */
  dataPorts: readonly number[];
  natMap: RedisOptions['natMap'];
  /** Strikes the machine of the master. */
  strike(fault: Fault): Promise<void>;
  /** Returns a server that has the data which the system keeps for good. Clients must have stopped writing. */
  outcome(): Promise<ProcessNode>;
}

/** Connects to a Sentinel, and returns a function that sends it a command. */
function sentinelAt(scope: Scope, port: number) {
  const redis = connectTo(port);
  atEnd(scope, () => redis.disconnect());
  return async (command: string, ...args: string[]) => (await connected(redis)).call(command, ...args);
}

/** Waits until these Sentinels name the same master, and returns its port. */
function agreedMaster(scope: Scope, sentinelPorts: readonly number[]): Promise<number> {
  const sentinels = sentinelPorts.map((port) => sentinelAt(scope, port));
  return eventually(async () => {
    const replies = await Promise.all(sentinels.map((ask) => ask('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', MASTER_NAME)));
    const ports = replies.map((address) => Number((address as string[])[1]));
    assert.equal(new Set(ports).size, 1, `the Sentinels name the ports ${ports}`);
    return ports[0];
  });
}

/** Starts three nodes of Gramme with the profile and the directives for Sentinel clients that `gramme init` writes. */
export async function startGramme(scope: Scope): Promise<System> {
  // These nodes serve no metrics, so that port is free.
  const sentinelPortOf = metricsPortOf;
  const cluster = await startNodes(scope, {
    count: MACHINES,
    mode: 'process',
    directives: {
      'sentinel-master-name': MASTER_NAME,
      appendfsync: 'always',
      'write-min-nodes': 2,
      'read-min-nodes': 2,
    },
    directivesAt: (port) => ({ 'sentinel-port': sentinelPortOf(port) }),
  });
  const master = await eventually(async () => {
    const lead = await cluster.coordinatorOf('any key');
    assert.equal(await agreedMaster(scope, cluster.ports.map(sentinelPortOf)), lead.port, 'the master is the lead');
    return lead;
  });
  const dataPorts = [master.port, ...cluster.ports.filter((port) => port !== master.port)];
  return {
    sentinelPorts: dataPorts.map(sentinelPortOf),
    dataPorts,
    natMap: {},
    async strike(fault) {
      if (fault === 'SIGTERM') await master.terminate();
      else if (fault === 'SIGKILL') await master.kill();
      else if (fault === 'SIGSTOP') master.pause();
      else await cluster.cut([master]);
    },
    // The former master brings writes back, which may be missing elsewhere or may be doubles.
    async outcome() {
      await cluster.recover();
      await cluster.agreed();
      return master;
    },
  };
}

/** Starts a server that the others know by its relay. Without `primaryPort` it is the primary. */
async function startRelayedServer(scope: Scope, relays: Relays, machine: number, primaryPort?: number) {
  const port = await nodePort();
  const relayPort = await relays.open(machine, port);
  const directives = {
    appendonly: true,
    'repl-diskless-sync-delay': 0,
    'bind-source-addr': sourceAddressOf(machine),
    'replica-announce-ip': HOST,
    'replica-announce-port': relayPort,
  };
  const args = primaryPort === undefined ? [] : ['--replicaof', HOST, String(primaryPort)];
  return { relayPort, node: await startRedis(scope, { program: peerProgram(), port, directives, args }) };
}

async function startSentinel(scope: Scope, relays: Relays, machine: number, primaryPort: number, downAfterMs: number) {
  const port = await freePort();
  const cwd = temporaryDirectory(scope);
  const lines = [
    `bind ${HOST}`,
    `port ${port}`,
    `bind-source-addr ${sourceAddressOf(machine)}`,
    `sentinel announce-ip ${HOST}`,
    `sentinel announce-port ${await relays.open(machine, port)}`,
    `sentinel monitor ${MASTER_NAME} ${HOST} ${primaryPort} 2`,
    `sentinel down-after-milliseconds ${MASTER_NAME} ${downAfterMs}`,
    `sentinel failover-timeout ${MASTER_NAME} ${FAILOVER_TIMEOUT_MS}`,
  ];
  const file = join(cwd, 'sentinel.conf');
  writeFileSync(file, `${lines.join('\n')}\n`);
  const child = new Child(scope, [peerProgram(), file, '--sentinel'], { name: `Sentinel ${port}`, cwd });
  await child.printed('+monitor');
  return { port, child };
}

/** Starts a real primary with two replicas and three real Sentinels, and resolves when all know each other. */
export async function startWithSentinels(scope: Scope, downAfterMs: number): Promise<System> {
  const relays = new Relays(scope);
  const primary = await startRelayedServer(scope, relays, 0);
  const servers = [primary];
  while (servers.length < MACHINES)
    servers.push(await startRelayedServer(scope, relays, servers.length, primary.relayPort));
  await eventually(async () => {
    const replicas = String(await primary.node.call('INFO', 'replication')).match(/state=online/g);
    assert.equal(replicas?.length, MACHINES - 1);
  });
  const sentinels = await Promise.all(
    servers.map((_, machine) => startSentinel(scope, relays, machine, primary.relayPort, downAfterMs)),
  );
  const sentinelPorts = sentinels.map(({ port }) => port);
  const complete = new RegExp(`status=ok,.*slaves=${MACHINES - 1},sentinels=${MACHINES}`);
  for (const ask of sentinelPorts.map((port) => sentinelAt(scope, port)))
    await eventually(async () => assert.match(String(await ask('INFO', 'sentinel')), complete));
  return {
    sentinelPorts,
    dataPorts: servers.map(({ node }) => node.port),
    natMap: relays.natMap,
    async strike(fault) {
      if (fault === 'cut') relays.isolate(0);
      else for (const { child } of [primary.node, sentinels[0]]) child.signal(fault);
    },
    // A former primary drops its data when it returns as a replica, so nothing depends on its return.
    async outcome() {
      const port = await agreedMaster(scope, sentinelPorts.slice(1));
      return servers.find(({ relayPort }) => relayPort === port)!.node;
    },
  };
}
