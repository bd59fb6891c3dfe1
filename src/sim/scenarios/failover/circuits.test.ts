// @isolation simulated
/**
 * The client core on a simulated cluster: what its programs see while nodes stop and die, and while upstream
 * connections break.
 */
import assert from 'node:assert/strict';
import { Backend } from '../../../connect/core/backend.ts';
import { GapError } from '../../../connect/core/lifecycle.ts';
import { Party } from '../../../connect/health/choice.ts';
import { MAX_DIALS } from '../../../connect/health/dials.ts';
import { CLOSE_MS } from '../../../connect/health/gap-notices.ts';
import { MAX_HOLD_MS } from '../../../connect/health/subscription-order.ts';
import { Program } from '../../clients/program.ts';
import { CLIENT_PORT, type Machine, SimCluster } from '../../cluster.ts';
import { bulkSeeds, laterTest, longTest, test, tiers } from '../../effort.ts';
import { CircuitPorts } from '../../world/circuit-ports.ts';
import type { Resp } from '../../world/resp-reader.ts';

class Stage extends SimCluster {
  readonly ports: CircuitPorts;
  readonly backend: Backend;
  readonly party: Party;
  /** For each counter, the reply to its only increment. */
  readonly writes = new Map<string, Resp>();
  readonly items = { pushed: [] as string[], popped: [] as string[] };
  readonly published: string[] = [];
  /** The replies that one healthy Redis would not have given. */
  readonly oddities: Resp[] = [];
  readonly programs: Program[] = [];
  private readonly loops: Promise<void>[] = [];
  private isOver = false;

  constructor(seed: number, movesTogether: boolean) {
    const settings = [
      ['cluster-coordinators', 'one'],
      ['linearizable-keys', 'all', '*'],
      ['databases', '2'],
    ];
    super({ seed, nodes: 3, partitions: 4, appendfsync: 'always', settings });
    this.ports = new CircuitPorts(this.network, this.time, '10.4.0.1', seed);
    this.party = new Party(movesTogether);
    const addresses = this.machines.map(({ host }) => ({ host, port: CLIENT_PORT }));
    this.backend = new Backend(addresses, this.ports, null);
  }

  get node(): Machine {
    return this.machines.find(({ host }) => host === this.party.host!.address.host)!;
  }

  program(): Program {
    this.programs.push(new Program(this));
    return this.programs.at(-1)!;
  }

  private loop(step: (program: Program, n: number) => Promise<unknown>): void {
    const program = this.program();
    const run = async () => {
      await program.send('SELECT 1');
      for (let n = 0; !this.isOver; await this.time.sleep(40 * this.ports.random())) await step(program, n++);
    };
    this.loops.push(run());
  }

  private expect(reply: Resp, right: Resp): boolean {
    if (reply !== right) this.oddities.push(reply);
    return reply === right;
  }

  private wrote(key: string, reply: Resp): void {
    this.writes.set(key, reply);
    this.expect(reply, 1);
  }

  /** Starts programs that pipeline, transact, watch, publish, push and pop. */
  work(): void {
    this.loop(async (p, n) => {
      const [echo, a, b] = await p.send(`ECHO ${n}`, `INCR a${n}`, `INCR b${n}`);
      this.expect(echo, String(n));
      this.wrote(`a${n}`, a);
      this.wrote(`b${n}`, b);
    });
    for (const first of ['PING', 'WATCH w'])
      this.loop(async (p, n) => {
        const key = `${first[0]}${n}`;
        for (const line of [first, 'MULTI', `INCR ${key}`]) await p.send(line).then(() => this.time.sleep(5));
        const [reply] = await p.send('EXEC');
        this.wrote(key, Array.isArray(reply) ? reply[0] : reply);
      });
    this.loop(async (p, n) => {
      const [pushed, heard] = await p.send(`RPUSH list ${n}`, 'PUBLISH news same');
      if (typeof pushed === 'number' || this.expect(pushed, 1)) this.items.pushed.push(String(n));
      if (typeof heard === 'number' || this.expect(heard, 1)) this.published.push('same');
    });
    this.loop(async (p) => {
      const [reply] = await p.send('BLPOP list 0.3');
      if (Array.isArray(reply)) this.items.popped.push(String(reply[1]));
      else this.expect(reply, null);
    });
  }

  /**
   * Ends the programs, checks that each write has run as often as its reply says, and returns the items that are left.
   */
  async finish(): Promise<string[]> {
    this.isOver = true;
    await Promise.all(this.loops);
    await this.time.sleep(500);
    const keys = [...this.writes.keys()];
    const [, values, left] = await this.program().send('SELECT 1', `MGET ${keys.join(' ')}`, 'LRANGE list 0 -1');
    for (const [i, key] of keys.entries()) {
      const [reply, value] = [this.writes.get(key), (values as Resp[])[i]];
      const allowed = reply === 1 ? ['1'] : reply === 'INDOUBT' ? ['1', null] : [null];
      assert.ok(allowed.includes(value as string), `${key} is ${value} after the reply ${reply}`);
    }
    assert.ok(keys.length > 20, `only ${keys.length} writes`);
    return left as string[];
  }

  async restart(machine: Machine): Promise<void> {
    await this.start(machine);
    assert.ok(await this.ready(60_000), this.unready()!);
  }
}

/** Stops the programs' node, and lets them return to it once it is the lead again. */
async function rideThroughStop(seed: number, movesTogether: boolean, waitsForReturn: boolean): Promise<void> {
  const s = new Stage(seed, movesTogether);
  await s.play(async () => {
    await s.time.sleep(1000);
    const listener = s.program();
    await listener.send('HELLO 3', 'SUBSCRIBE news');
    s.work();
    await s.time.sleep(300);
    const lead = s.node;
    await s.stop(lead);
    if (waitsForReturn) {
      await s.restart(lead);
      const isBack = ({ circuit: { upstream } }: Program) =>
        upstream?.phase === 'open' && upstream.host.address.host === lead.host;
      const following = movesTogether ? s.programs : s.programs.slice(1, 5);
      await s.time.waitFor('the return to the lead', () => following.every(isBack), 60_000, 5);
      assert.equal(isBack(listener), movesTogether);
    }
    const left = await s.finish();
    assert.deepEqual(s.oddities, []);
    assert.deepEqual([...s.items.popped, ...left], s.items.pushed);
    assert.equal(listener.messages.length, s.published.length);
  });
}

test('programs notice nothing of a clean stop', () => rideThroughStop(1, true, false));

for (const movesTogether of [true, false])
  laterTest(
    `programs notice nothing of the lead's restart, ${movesTogether ? 'together' : 'each by itself'}`,
    async () => {
      for (const seed of tiers([], [2], [3, 4, 5, 6, 7, 8])) await rideThroughStop(seed, movesTogether, true);
    },
  );

laterTest(
  'no write runs twice and no reply is wrong while sockets break, and nodes die, freeze and are cut off',
  async () => {
    for (const seed of bulkSeeds(0, 40)) {
      const s = new Stage(seed, seed % 2 === 0);
      const { ports, network, time } = s;
      const faults = [
        async () => {
          for (let i = 0; i < 30; i++, await time.sleep(20 * ports.random()))
            for (const upstream of ports.upstreams) if (ports.random() < 0.3) upstream.destroy();
        },
        async (node: Machine) => {
          s.kill(node);
          await time.sleep(2000);
          await s.restart(node);
        },
        async (node: Machine) => {
          s.pause(node);
          await time.sleep(3000);
          assert.notEqual(s.node, node);
          s.resume(node);
        },
        async (node: Machine) => {
          const others = s.machines.filter((other) => other !== node).map(({ host }) => host);
          network.partition([node.host], others);
          await time.sleep(5000);
          assert.notEqual(s.node, node);
          network.healAll();
        },
      ];
      await s.play(async () => {
        await time.sleep(1000);
        s.work();
        for (let i = 0; i < 2; i++) {
          await time.sleep(300);
          await faults[(seed + i) % faults.length](s.node);
          assert.ok(await s.ready(60_000), s.unready()!);
        }
        const kept = [...s.items.popped, ...(await s.finish())];
        assert.equal(new Set(kept).size, kept.length, `an item came twice with the seed ${seed}`);
        const known = ['INDOUBT', 'ABORTED', 'TRYAGAIN', 'CLUSTERDOWN', 'EXECABORT', null];
        for (const reply of s.oddities) assert.ok(known.includes(reply as string), `${reply} with the seed ${seed}`);
      });
    }
  },
);

/** Runs `step` every few ms while the programs' node stops. */
async function duringStop(s: Stage, step: (n: number) => Promise<unknown>): Promise<void> {
  let isOver = false;
  const stopped = s.time.sleep(100).then(async () => {
    await s.stop(s.node);
    await s.time.sleep(500);
    isOver = true;
  });
  for (let n = 0; !isOver; await s.time.sleep(10)) await step(n++);
  await stopped;
}

for (const [name, check] of Object.entries({
  async 'no message overtakes a subscription that another connection has sent before'(s: Stage, listener: Program) {
    const [publisher, sent] = [s.program(), [] as string[]];
    await duringStop(s, async (n) => {
      void listener.send(`SUBSCRIBE c${n}`);
      await s.time.sleep(10);
      await publisher.send(`PUBLISH c${n} ${n}`);
      sent.push(String(n));
    });
    assert.deepEqual(listener.messages, sent);
  },
  async 'no message overtakes a subscription of the same moment, on a new connection or an old one'(
    s: Stage,
    old: Program,
  ) {
    const [publisher, heard] = [s.program(), [] as Resp[]];
    await duringStop(s, async (n) => {
      void (n % 10 === 0 ? s.program() : old).send('HELLO 3', `SUBSCRIBE c${n}`);
      heard.push(...(await publisher.send(`PUBLISH c${n} ${n}`)));
    });
    assert.ok(heard.length > 10 && !heard.includes(0), String(heard));
  },
  async 'a subscription that waits behind a blocking pop delays no publisher'(s: Stage, listener: Program) {
    const publisher = s.program();
    void listener.send('BLPOP never 0', 'SUBSCRIBE later');
    const began = s.time.monotonic();
    await publisher.send('PUBLISH news 2');
    assert.ok(s.time.monotonic() - began < MAX_HOLD_MS / 10);
  },
  async 'a subscriber whose user has few channels counts once'(s: Stage) {
    const [counter, limited] = [s.program(), s.program()];
    await limited.send('ACL SETUSER u on >p +@all &chat', 'AUTH u p', 'HELLO 3', 'SUBSCRIBE chat');
    await duringStop(s, async () => assert.deepEqual(await counter.send('PUBSUB NUMSUB chat'), [['chat', 1]]));
  },
  async 'a subscriber counts once'(s: Stage) {
    const counter = s.program();
    await duringStop(s, async () => assert.deepEqual(await counter.send('PUBSUB NUMSUB news'), [['news', 1]]));
  },
  async 'a subscriber that is blocked gets every message and every item'(s: Stage, listener: Program) {
    const publisher = s.program();
    const [sent, pushed, popped]: string[][] = [[], [], []];
    const pop = (): unknown =>
      listener.send('BLPOP list 0').then(([reply]) => popped.push(String((reply as Resp[])[1])) && pop());
    pop();
    await duringStop(s, async (n) => {
      await publisher.send(`PUBLISH news ${n}`);
      // The item arrives while the subscriber has two upstream connections.
      if (listener.circuit.overlap?.old && pushed.length === 0) await publisher.send(`RPUSH list ${pushed.push('1')}`);
      sent.push(String(n));
    });
    await s.time.sleep(100);
    assert.deepEqual([listener.messages, popped], [sent, ['1']]);
  },
  async 'a subscriber that does not read gets every message'(s: Stage, listener: Program) {
    const [publisher, sent] = [s.program(), [] as string[]];
    listener.circuit.setPaused(true);
    await duringStop(s, (n) => publisher.send(`PUBLISH news ${sent[sent.push(String(n)) - 1]}`));
    await s.time.sleep(3000);
    await publisher.send(`PUBLISH news ${sent[sent.push('last') - 1]}`);
    listener.circuit.setPaused(false);
    await s.time.sleep(100);
    assert.deepEqual(listener.messages, sent);
  },
  async 'many subscribers dial a few at a time, and miss nothing'(s: Stage) {
    const [publisher, all] = [s.program(), Array.from({ length: 3 * MAX_DIALS }, () => s.program())];
    await Promise.all(all.map((program) => program.send('HELLO 3', 'SUBSCRIBE news')));
    let [sent, most] = [0, 0];
    const counting = s.ports.every(1, () => {
      // The limit holds for each host, and circuits may be dialing two of them while the preferred node changes.
      const dialing = all.filter(({ circuit }) => circuit.upstream?.phase === 'dialing');
      for (const { length } of Map.groupBy(dialing, ({ circuit }) => circuit.upstream!.host).values())
        most = Math.max(most, length);
    });
    await duringStop(s, (n) => (n % 10 > 0 ? Promise.resolve() : publisher.send(`PUBLISH news ${sent++}`)));
    counting.cancel();
    assert.ok(most <= MAX_DIALS, `${most} sockets have dialed one host at once`);
    assert.deepEqual(new Set(all.map(({ messages }) => messages.length)), new Set([sent]));
  },
}))
  longTest(`in a clean stop, ${name}`, async () => {
    const s = new Stage(1, true);
    await s.play(async () => {
      await s.time.sleep(1000);
      const listener = s.program();
      await listener.send('HELLO 3', 'SUBSCRIBE news');
      await check(s, listener);
    });
  });

longTest('a write outlasts a CLIENT PAUSE that is longer than the timeout for silence', async () => {
  const s = new Stage(1, true);
  await s.play(async () => {
    await s.time.sleep(1000);
    assert.deepEqual(await s.program().send('CLIENT PAUSE 8000', 'INCR n'), ['OK', 1]);
  });
});

longTest('a user without the right to EVAL runs a loaded script after a move', async () => {
  const s = new Stage(1, true);
  await s.play(async () => {
    await s.time.sleep(1000);
    const program = s.program();
    const [, , sha] = await program.send('ACL SETUSER u on >p ~* +@all -eval', 'AUTH u p', 'SCRIPT LOAD return(7)');
    await s.stop(s.node);
    assert.deepEqual(await program.send(`EVALSHA ${sha} 0`), [7]);
  });
});

longTest(
  'a subscriber that sends a write together with a blocking pop misses nothing when the lead returns',
  async () => {
    const s = new Stage(1, true);
    await s.play(async () => {
      await s.time.sleep(1000);
      const [publisher, ...workers] = [1, 2, 3, 4, 5].map(() => s.program());
      await publisher.send('PING');
      const lead = s.node;
      await s.stop(lead);
      await s.start(lead);
      const work = (worker: Program): unknown =>
        worker.send('INCR done', 'BLPOP jobs 0.001').then(() => s.node !== lead && work(worker));
      for (const worker of workers) await worker.send('HELLO 3', 'SUBSCRIBE news');
      for (const worker of workers) work(worker);
      const sent: string[] = [];
      const hasMoved = () =>
        workers.every(
          ({ circuit }) => circuit.upstream?.host.address.host === lead.host && circuit.upstream.phase === 'open',
        );
      while (!hasMoved())
        await publisher.send(`PUBLISH news ${sent[sent.push(String(sent.length)) - 1]}`).then(() => s.time.sleep(20));
      await s.time.sleep(100);
      for (const { messages } of workers) assert.deepEqual(messages, sent);
    });
  },
);

for (const fault of ['kill', 'pause', 'cut'] as const)
  longTest(
    `a worker that gives up all its connections with its subscriber loses no item after a ${fault}`,
    async () => {
      const s = new Stage(1, true);
      await s.play(async () => {
        await s.time.sleep(1000);
        const [producer, worker, listener] = [s.program(), s.program(), new Program(s, { afterGap: 'close' })];
        await listener.send('HELLO 3', 'SSUBSCRIBE control');
        const [pushed, read]: string[][] = [[], []];
        let isGivingUp = false;
        listener.onError = () => {
          isGivingUp = true;
          void s.time.sleep(CLOSE_MS / 2).then(() => worker.circuit.end());
        };
        const work = async () => {
          for (;;) {
            const [reply] = await worker.send('BRPOP jobs 1');
            if (isGivingUp) return;
            if (Array.isArray(reply)) read.push(String(reply[1]));
          }
        };
        void work();
        const home = s.node;
        const others = s.machines.filter((machine) => machine !== home).map(({ host }) => host);
        void s.time.sleep(300).then(async () => {
          // An item is popped, and its reply does not arrive.
          s.network.clog(home.host, s.ports.host);
          await s.time.sleep(100);
          if (fault === 'cut') s.network.partition([home.host], others);
          else s[fault](home);
        });
        for (const end = s.time.monotonic() + 6000; s.time.monotonic() < end; await s.time.sleep(20))
          await producer.send(`LPUSH jobs ${pushed[pushed.push(String(pushed.length)) - 1]}`);
        const [left] = await producer.send('LRANGE jobs 0 -1');
        assert.deepEqual([isGivingUp, read.concat((left as string[]).reverse())], [true, pushed]);
      });
    },
  );

for (const busyMs of [CLOSE_MS, 3 * CLOSE_MS, 60_000])
  longTest(`a worker that is busy for ${busyMs} ms while its subscriber is closed loses no item`, async () => {
    const s = new Stage(1, true);
    await s.play(async () => {
      await s.time.sleep(1000);
      const [producer, worker, listener] = [s.program(), s.program(), new Program(s, { afterGap: 'close' })];
      await listener.send('HELLO 3', 'SSUBSCRIBE control');
      await producer.send('LPUSH jobs 1 2');
      await worker.send('BRPOP jobs 1');
      const closed = new Promise((resolve) => (listener.onError = resolve));
      s.kill(s.node);
      await closed;
      await s.time.sleep(busyMs);
      // The worker asks for its next item before it looks at its sockets.
      void worker.send('BRPOP jobs 1');
      await s.time.sleep(CLOSE_MS / 2);
      worker.circuit.destroy();
      assert.deepEqual(await producer.send('LRANGE jobs 0 -1'), [['2']]);
    });
  });

for (const fault of ['kill', 'stop'] as const)
  longTest(`a subscriber does not hear a message again that reaches its new node late: ${fault}`, async () => {
    const s = new Stage(1, true);
    await s.play(async () => {
      await s.time.sleep(1000);
      const listener = s.program();
      await listener.send('HELLO 3', 'SUBSCRIBE news');
      const home = s.node;
      const [origin, next] = s.machines.filter((machine) => machine !== home);
      const at = (machine: Machine) =>
        new Program({
          ports: s.ports,
          party: new Party(true),
          backend: new Backend([{ host: machine.host, port: CLIENT_PORT }], s.ports, null),
        });
      const publisher = at(origin);
      await publisher.send('PING');
      await at(next).send('HELLO 3', 'SUBSCRIBE news');
      s.network.clog(origin.host, next.host);
      void publisher.send('PUBLISH news once');
      while (listener.messages.length === 0) await s.time.sleep(10);
      s.network.cut(s.ports.host, origin.host);
      void s[fault](home);
      while (listener.circuit.upstream?.phase !== 'open' || s.node !== next) await s.time.sleep(10);
      s.network.healAll();
      await s.time.sleep(2000);
      assert.deepEqual(listener.messages, ['once']);
    });
  });

for (const fault of ['kill', 'pause', 'cut'] as const) {
  const strike = (s: Stage, home = s.node) => {
    const others = s.machines.filter((machine) => machine !== home).map(({ host }) => host);
    if (fault === 'cut') s.network.partition([home.host], others);
    else s[fault](home);
  };

  longTest(`a subscriber that is closed after a ${fault} first gets the reply to its write`, async () => {
    const s = new Stage(1, true);
    await s.play(async () => {
      await s.time.sleep(1000);
      const listener = new Program(s, { afterGap: 'close' });
      await listener.send('HELLO 3', 'SSUBSCRIBE control', 'INCR n');
      const closed = new Promise((resolve) => (listener.onError = resolve));
      s.network.clog(s.node.host, s.ports.host);
      const replies = listener.send('INCR n');
      await s.time.sleep(100);
      strike(s);
      assert.deepEqual(await replies, [2]);
      assert.ok((await closed) instanceof GapError);
    });
  });

  longTest(`a blocking command leaves its node as soon as a read after a ${fault}`, async () => {
    const s = new Stage(1, true);
    await s.play(async () => {
      await s.time.sleep(1000);
      const [reader, worker] = [s.program(), s.program()];
      await reader.send('SET n 1');
      await worker.send('XADD jobs 1-1 a b');
      strike(s);
      const replies = Promise.all([reader.send('GET n'), worker.send('XREAD BLOCK 10000 STREAMS jobs 0')]);
      assert.deepEqual(await replies, [['1'], [[['jobs', [['1-1', ['a', 'b']]]]]]]);
      const ms = worker.circuit.lostAt - reader.circuit.lostAt;
      assert.ok(ms < 100, `the blocking command has stayed for ${ms} ms more`);
    });
  });
}

for (const used of [1, 2, 3])
  longTest(`programs at ${used} of five hosts find a preferred node that they have never reached`, async () => {
    const settings = [['cluster-coordinators', 'one']];
    const s = new SimCluster({ seed: 1, nodes: 5, n: 5, partitions: 4, appendfsync: 'everysec', settings });
    await s.play(async () => {
      await s.time.sleep(11_000);
      const lead = s.machines.find(({ server }) => server!.preferredNode!.id === server!.nodeId)!;
      const ports = new CircuitPorts(s.network, s.time, '10.4.0.1', 1);
      const addresses = s.machines.map(({ host }) => ({ host, port: CLIENT_PORT }));
      const backend = new Backend(addresses, ports, null);
      const programs: Program[] = [];
      // Each program can reach only the hosts of the earlier programs and one more, and is sent to that one.
      for (const { host } of s.machines) s.network.cut(ports.host, host);
      for (const { host } of s.machines.filter((machine) => machine !== lead).slice(0, used + 1)) {
        s.network.heal(ports.host, host);
        const party = new Party(false);
        party.host = backend.health.hosts.find(({ address }) => address.host === host)!;
        for (let ms = 0; programs.length > 0 && !backend.health.findings.good.includes(party.host); ms += 100) {
          assert.ok(ms < 60_000, `${host} is not probed`);
          await s.time.sleep(100);
        }
        if (programs.length === used) break;
        programs.push(new Program({ ports, party, backend }, { patienceMs: 60_000 }));
        await programs.at(-1)!.send('PING');
      }
      s.network.healAll();
      await s.time.sleep(20_000);
      for (const { circuit } of programs) assert.equal(circuit.upstream?.host.address.host, lead.host);
    });
  });
