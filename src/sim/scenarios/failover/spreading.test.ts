// @isolation simulated
/** The parties of the client core spread while a cluster has no lead, and stay together while it has one. */
import assert from 'node:assert/strict';
import { Backend } from '../../../connect/core/backend.ts';
import { Party } from '../../../connect/health/choice.ts';
import { STEADY_MS } from '../../../connect/health/host-health.ts';
import { type Process, Program } from '../../clients/program.ts';
import { CLIENT_PORT, type Machine, SimCluster } from '../../cluster.ts';
import { laterTest, longTest, test, tiers } from '../../effort.ts';
import { CircuitPorts } from '../../world/circuit-ports.ts';

/** The time after a growth or a restart within which the clients must have spread, in ms. */
const SPREAD_MS = 15_000;

/** A cluster, and one process with a party for each of its hosts. The list of hosts may name future nodes. */
class Stage extends SimCluster {
  readonly parties: Process[];
  /** For each party, the hosts at which its counting program has been, in their order. */
  readonly paths: string[][] = [];
  private readonly loops: Promise<void>[] = [];
  private isOver = false;

  constructor(seed: number, nodes: number, hosts: number) {
    super({ seed, nodes, partitions: 8, settings: [['cluster-coordinators', 'auto']] });
    const ports = new CircuitPorts(this.network, this.time, '10.4.0.1', seed);
    const addresses = Array.from({ length: hosts }, (_, i) => ({ host: `10.0.0.${i + 1}`, port: CLIENT_PORT }));
    const backend = new Backend(addresses, ports, null);
    this.parties = addresses.map((_, i) => ({ ports, backend, party: new Party(i % 2 === 0) }));
  }

  /** The host of each party's counting program. */
  get places(): string[] {
    return this.paths.map((path) => path.at(-1)!);
  }

  /** Lets each party increment a counter of its own. An error, or a command that runs twice, breaks the sequence. */
  count(pauseMs: number): void {
    for (const [i, party] of this.parties.entries()) {
      const [program, path] = [new Program(party), [] as string[]];
      const run = async () => {
        for (let n = 1; !this.isOver; n++) {
          assert.deepEqual(await program.send(`INCR counter${i}`), [n]);
          const host = hostOf(program);
          if (host !== undefined && host !== path.at(-1)) path.push(host);
          await this.time.sleep(pauseMs);
        }
      };
      this.paths.push(path);
      this.loops.push(run().catch((error) => void this.problems.push(String(error))));
    }
  }

  async grow(): Promise<void> {
    while (this.machines.length < this.parties.length) await this.join();
    assert.ok(await this.ready(120_000), this.unready()!);
  }

  async restart(machine: Machine): Promise<void> {
    await this.stop(machine);
    await this.start(machine);
    assert.ok(await this.ready(60_000), this.unready()!);
  }

  async awaitSpread(): Promise<void> {
    const isSpread = () => new Set(this.places).size === this.parties.length;
    await this.time.waitFor('a party at each host', isSpread, SPREAD_MS, 50);
  }

  override play(story: () => Promise<void>): Promise<void> {
    return super.play(async () => {
      await story();
      this.isOver = true;
      await Promise.all(this.loops);
    });
  }
}

const hostOf = ({ circuit }: Program) => circuit.upstream?.host.address.host;

test('the parties leave the former lead of a cluster that has grown', async () => {
  const s = new Stage(1, 3, 4);
  await s.play(async () => {
    await s.time.sleep(1000);
    s.count(500);
    await s.time.sleep(1000);
    assert.equal(new Set(s.places).size, 1);
    await s.grow();
    await s.awaitSpread();
  });
});

laterTest('the parties spread again after a rolling restart, and then stay', async () => {
  for (const seed of tiers([], [2], [3, 4, 5, 6])) {
    const s = new Stage(seed, 5, 5);
    await s.play(async () => {
      await s.time.sleep(1000);
      s.count(100);
      await s.time.sleep(1000);
      assert.equal(new Set(s.places).size, 5, 'a new party begins at its own host');
      for (const machine of s.machines) await s.restart(machine);
      assert.ok(!s.places.includes(s.machines.at(-1)!.host));
      await s.awaitSpread();
      const paths = structuredClone(s.paths);
      await s.time.sleep(STEADY_MS + 1000);
      assert.deepEqual(s.paths, paths);
    });
  }
});

longTest("a proxy's subscribers and workers spread too and miss nothing, and those of connect stay", async () => {
  const s = new Stage(1, 3, 5);
  await s.play(async () => {
    await s.time.sleep(1000);
    s.count(500);
    const [listeners, workers] = [1, 2].map(() => s.parties.map((party) => new Program(party)));
    for (const listener of listeners) await listener.send('HELLO 3', 'SUBSCRIBE news');
    const items = Promise.all(workers.map((worker, i) => worker.send(`BLPOP jobs${i} 0`)));
    const lead = s.places[0];
    await s.grow();
    const [publisher, sent] = [new Program(s.parties[0]), [] as string[]];
    for (const end = s.time.monotonic() + SPREAD_MS; s.time.monotonic() < end; await s.time.sleep(50))
      await publisher.send(`PUBLISH news ${sent[sent.push(String(sent.length)) - 1]}`);
    assert.equal(new Set(s.places).size, 5);
    const expected = s.parties.map(({ party }, i) => (party.movesTogether ? s.places[i] : lead));
    assert.deepEqual([listeners.map(hostOf), workers.map(hostOf)], [expected, expected]);
    for (const { messages } of listeners) assert.deepEqual(messages, sent);
    await publisher.send(...workers.map((_, i) => `RPUSH jobs${i} item`));
    assert.deepEqual(
      await items,
      workers.map((_, i) => [[`jobs${i}`, 'item']]),
    );
  });
});

longTest('no party returns to a host that keeps failing', async () => {
  const s = new Stage(1, 4, 4);
  await s.play(async () => {
    await s.time.sleep(1000);
    s.count(200);
    await s.time.sleep(1000);
    const [{ host }] = s.machines;
    const at = s.places.indexOf(host);
    await s.restart(s.machines[0]);
    for (let i = 0; i < 3; i++) {
      await s.time.sleep(STEADY_MS / 2);
      await s.restart(s.machines[0]);
    }
    assert.deepEqual(
      s.paths.map(({ length }) => length),
      s.paths.map((_, i) => (i === at ? 2 : 1)),
    );
  });
});

longTest('the parties do not spread when the lead of three nodes fails', async () => {
  const s = new Stage(1, 3, 3);
  await s.play(async () => {
    await s.time.sleep(STEADY_MS + 1000);
    s.count(200);
    await s.time.sleep(1000);
    s.kill(s.machines.find(({ host }) => host === s.places[0])!);
    await s.time.sleep(3000);
    const paths = structuredClone(s.paths);
    assert.equal(new Set(s.places).size, 1);
    await s.time.sleep(SPREAD_MS);
    assert.deepEqual(s.paths, paths);
  });
});
