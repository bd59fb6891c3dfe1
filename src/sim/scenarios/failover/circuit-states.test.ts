// @isolation simulated
/**
 * Tries each event in each state of a circuit, with the options of both fronts. The program has sent `INCR n` just
 * before the event. Whatever happens, the write runs as often as its reply says, the front is told of an end once, and no
 * socket is left.
 */
import assert from 'node:assert/strict';
import { Backend } from '../../../connect/core/backend.ts';
import type { CircuitOptions } from '../../../connect/core/front.ts';
import { IDLE_MS, IdlePool } from '../../../connect/core/idle-pool.ts';
import type { Phase } from '../../../connect/core/lifecycle.ts';
import { Party } from '../../../connect/health/choice.ts';
import { Program } from '../../clients/program.ts';
import { CLIENT_PORT, SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { CircuitPorts } from '../../world/circuit-ports.ts';
import type { Resp } from '../../world/resp-reader.ts';

const FRONTS = {
  connect: { patienceMs: 0, afterGap: 'resubscribe' },
  proxy: { patienceMs: 30_000, afterGap: 'close', guard: 'local' },
} satisfies Record<string, Partial<CircuitOptions>>;
type FrontName = keyof typeof FRONTS;

/** A program gives up after this many ms, and an outage lasts a little longer. */
const TIMEOUT_MS = 1000;

class Stage extends SimCluster {
  readonly ports = new CircuitPorts(this.network, this.time, '10.4.0.1', 1);
  readonly backend: Backend;
  readonly party: Party;
  readonly front: FrontName;
  program!: Program;
  /** Ends the fault that has brought the circuit into its state. */
  mend: () => unknown = () => {};

  constructor(front: FrontName) {
    super({ seed: 1, nodes: 3, partitions: 4, appendfsync: 'always', settings: [['write-min-nodes', '2']] });
    const addresses = this.machines.map(({ host }) => ({ host, port: CLIENT_PORT }));
    this.front = front;
    this.party = new Party(front === 'proxy');
    this.backend = new Backend(addresses, this.ports, null, front === 'proxy' ? new IdlePool(this.ports) : null);
  }

  get node() {
    return this.machines.find(({ host }) => host === this.party.host!.address.host)!;
  }

  reaches(phase: Phase): Promise<unknown> {
    return this.time.waitFor(phase, () => this.program.circuit.life.phase === phase, 20_000, 0.05);
  }

  breakSockets(): void {
    for (const socket of this.ports.upstreams) socket.destroy();
  }

  cutOff(): void {
    this.network.partition(
      [this.ports.host],
      this.machines.map(({ host }) => host),
    );
    this.mend = () => this.network.healAll();
  }
}

/** Each state begins with an open circuit. */
const STATES = {
  open: async () => {},
  /** The socket has broken, and the nodes are well. */
  async connecting(s: Stage) {
    s.breakSockets();
    await s.reaches('connecting');
  },
  /** The node stops, and waits for the program's `EXEC`. */
  async moving(s: Stage) {
    await s.program.send('WATCH w');
    void s.stop(s.node);
    await s.reaches('moving');
  },
  /** The write waits behind a blocking pop, whose timeout is longer than the program's. */
  async blocked(s: Stage) {
    void s.program.send('BLPOP never 3');
    await s.time.sleep(100);
  },
  /** No node can be reached, and the socket has broken. */
  async outage(s: Stage) {
    s.cutOff();
    s.breakSockets();
    await s.time.sleep(100);
  },
  /** The same, but an earlier write waits for its verdict. */
  async resolving(s: Stage) {
    s.cutOff();
    void s.program.send('INCR earlier');
    s.breakSockets();
    await s.time.waitFor('the loss', () => s.program.circuit.isResolving, 1000, 1);
  },
  async closed(s: Stage) {
    s.program.circuit.destroy();
  },
} satisfies Record<string, (s: Stage) => Promise<unknown>>;

const EVENTS = {
  nothing: () => {},
  closesAtOnce: (s) => s.program.circuit.end(),
  timesOut: (s) => s.time.sleep(TIMEOUT_MS).then(() => s.program.circuit.end()),
  quits: (s) => void s.program.send('QUIT'),
  sendsGarbage: (s) => void s.program.sendBytes(Buffer.from('*x\r\n'), 1),
  isDestroyed: (s) => s.program.circuit.destroy(),
  losesSocket: (s) => s.breakSockets(),
  losesNode: (s) => s.kill(s.node),
} satisfies Record<string, (s: Stage) => unknown>;

/** What the program gets for its write, for the events in their order. `-` is no reply. */
const REPLIES: Record<keyof typeof STATES, string> = {
  open: '1 1 1 1 1 INDOUBT 1 1',
  connecting: '1 1 1 1 1 - 1 1',
  moving: '1 1 1 1 1 INDOUBT 1 1',
  blocked: '1 - - 1 1 - 1 1',
  outage: '1 ABORTED ABORTED 1 1 - 1 1',
  resolving: '1 ABORTED ABORTED 1 1 - 1 1',
  closed: '- - - - - - - -',
};
/** After these events the circuit goes on. */
const HARMLESS = ['nothing', 'losesSocket', 'losesNode'];
/** `connect` closes its circuit when no node can be reached, so that `ioredis` reconnects and queues by its own options. */
const givesUp = (front: FrontName, state: string) => front === 'connect' && state === 'outage';

async function replyAfter(front: FrontName, state: keyof typeof STATES, event: keyof typeof EVENTS): Promise<Resp> {
  const s = new Stage(front);
  let reply: Resp = '-';
  const where = `${front}, ${state}, ${event}`;
  await s.play(async () => {
    await s.time.sleep(1000);
    const program = (s.program = new Program(s, FRONTS[front]));
    const errors: string[] = [];
    program.onError = (error) => errors.push(error.message);
    await program.send('SET warm up');
    await STATES[state](s);
    void program.send('INCR n').then(([got]) => (reply = got));
    await Promise.all([EVENTS[event](s), s.time.sleep(TIMEOUT_MS + 200)]);
    s.mend();
    await s.time.sleep(8000);

    const goesOn = HARMLESS.includes(event) && state !== 'closed' && !givesUp(front, state);
    if (!givesUp(front, state)) assert.deepEqual(errors, [], where);
    else if (HARMLESS.includes(event)) assert.match(String(errors), /^can't connect/, where);
    assert.deepEqual([program.circuit.life.phase, program.closes], goesOn ? ['open', 0] : ['closed', 1], where);
    const reader = new Program(s);
    const [value] = await reader.send('GET n');
    const allowed = reply === 1 ? ['1'] : reply === 'INDOUBT' ? ['1', null] : [null];
    assert.ok(allowed.includes(value as string), `${where}: n is ${value} after the reply ${reply}`);
    for (const { circuit } of [program, reader]) circuit.destroy();
    await s.time.sleep(IDLE_MS + 100);
    assert.deepEqual([s.ports.upstreams.size, s.backend.health.isOn], [0, false], where);
  });
  return reply;
}

test('a write that has waited through an outage is dropped when its program times out', async () => {
  assert.equal(await replyAfter('proxy', 'outage', 'timesOut'), 'ABORTED');
});

for (const front of Object.keys(FRONTS) as FrontName[])
  for (const state of Object.keys(STATES) as (keyof typeof STATES)[])
    longTest(`each event in the state ${state}, for ${front}`, async () => {
      const replies: Resp[] = [];
      for (const event of Object.keys(EVENTS) as (keyof typeof EVENTS)[])
        replies.push(await replyAfter(front, state, event));
      assert.equal(replies.join(' '), givesUp(front, state) ? '- - ABORTED - - - - -' : REPLIES[state]);
    });
