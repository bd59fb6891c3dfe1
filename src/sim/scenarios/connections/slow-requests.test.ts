// @isolation simulated
/** The log of slow requests names each kind of wait, and leaves out the waits that a client has asked for. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_SLOW_REQUESTS } from '../../../services/stats/slow-requests.ts';
import { type ClusterOptions, type Machine, SimCluster } from '../../cluster.ts';
import { ClientScene } from '../../scenes/client-scene.ts';

const TIMEOUT_MS = 5000;
const DELAY_MS = 250;

class Story extends SimCluster {
  private readonly users = new Map(this.machines.map(({ address }) => [address, this.client()]));

  constructor(options: Partial<ClusterOptions> = {}) {
    const settings = [
      ['cluster-coordinators', 'auto'],
      ['linearizable-keys', 'locks', 'lock:'],
      ...(options.settings ?? []),
    ];
    super({ seed: 1, nodes: 3, partitions: 8, ...options, settings: options.nodes === 1 ? [] : settings });
  }

  /** The lead, and then the other nodes. */
  get nodes(): Machine[] {
    const leads = ({ server }: Machine) => Number(server!.routing?.cluster.routes.coordinates(0) ?? true);
    return this.machines.toSorted((a, b) => leads(b) - leads(a));
  }

  override play(story: () => Promise<void>): Promise<void> {
    return super.play(async () => {
      await this.time.sleep(15_000);
      for (const machine of this.machines)
        await this.send(machine, 'CLIENT SETNAME web', 'SET warm 1', 'SET lock:warm 1');
      for (const { server } of this.machines) server!.slowRequests.entries.length = 0;
      await story();
    });
  }

  send({ address }: Machine, ...lines: string[]) {
    return this.users.get(address)!.pipeline(
      address,
      lines.map((line) => line.split(' ')),
      TIMEOUT_MS,
    );
  }

  /** Does the work while nothing that the other nodes send reaches this one. */
  async unheard(machine: Machine, work: () => Promise<unknown>): Promise<void> {
    const others = this.machines.filter((other) => other !== machine);
    for (const { host } of others) this.network.clog(host, machine.host);
    const done = work();
    await this.time.sleep(DELAY_MS);
    for (const { host } of others) this.network.unclog(host, machine.host);
    await done;
  }
}

const logOf = ({ server }: Machine) =>
  server!.slowRequests.entries.map(({ command, key, cause }) => `${command} ${key} ${cause}`);

const WAITS: [lines: string[], atLead: boolean, entries: string[]][] = [
  [['SET k v'], true, ['set k replicas']],
  [['SET k v'], false, ['set k coordinator']],
  [['MSET a 1 b 2'], true, ['mset a replicas']],
  [["EVAL return(redis.call('INCR',KEYS[1])) 1 n"], true, ['eval n replicas']],
  [["EVAL return(redis.call('INCR',KEYS[1])) 1 n"], false, ['eval n coordinator']],
  [['MULTI', 'INCR n', 'EXEC'], false, ['exec n coordinator']],
  [[`SET ${'k'.repeat(200)} v`], true, [`set ${'k'.repeat(128)}... (72 more bytes) replicas`]],
];

for (const [lines, atLead, entries] of WAITS)
  test(`${lines.join(', ').slice(0, 50)} at ${atLead ? 'the lead' : 'another node'} is logged with its wait`, () => {
    const s = new Story();
    return s.play(async () => {
      const at = s.nodes[atLead ? 0 : 1];
      await s.unheard(at, () => s.send(at, ...lines));
      assert.deepEqual(logOf(at), entries);
      const [{ usec, name, client }] = at.server!.slowRequests.entries;
      assert.ok(Math.abs(usec / 1000 - DELAY_MS) < 50, `${usec} us`);
      assert.deepEqual([name, client], ['web', [...at.server!.clients.values()].at(-1)!.connection.remote]);
      for (const other of s.machines) if (other !== at) assert.deepEqual(logOf(other), []);
    });
  });

test('a command on a key group is logged by the node of its client', () => {
  const s = new Story();
  return s.play(async () => {
    for (const at of s.machines) {
      await s.unheard(at, () => s.send(at, 'SET lock:a 1'));
      assert.match(logOf(at).join(), /^set lock:a (replicas|coordinator)$/);
      await s.time.sleep(3000);
    }
  });
});

test('a wait for the journal, a pause, a long script and the commands behind them are logged', () => {
  const s = new Story({ nodes: 1, appendfsync: 'always', scriptsTakeTime: true });
  return s.play(async () => {
    const [at] = s.machines;
    const { times } = at.disk;
    at.disk.times = { ...times, sync: { min: DELAY_MS, mean: DELAY_MS } };
    await s.send(at, 'SET k v');
    assert.deepEqual(logOf(at), ['set k journal']);
    at.disk.times = times;
    await s.time.sleep(3000);
    await s.send(at, `CLIENT PAUSE ${DELAY_MS} WRITE`, 'INCR n', 'GET k');
    assert.deepEqual(logOf(at).slice(1), ['incr n pause', 'get k input']);
    await s.send(at, 'EVAL local\tt=os.clock()while\tos.clock()-t<0.2\tdo\tend 0');
    assert.deepEqual(logOf(at).slice(3), ['eval null command']);
  });
});

test('each request behind a waiting command counts from its own arrival', () => {
  const s = new ClientScene();
  return s.play(async () => {
    const program = await s.program();
    await s.ask(s.home, ['CLIENT', 'PAUSE', '300', 'WRITE']);
    const replies = [program.send('SET k v')];
    for (const key of ['early', 'middle', 'late']) {
      replies.push(program.send(`GET ${key}`));
      await s.time.sleep(125);
    }
    await Promise.all(replies);
    assert.deepEqual(logOf(s.home), ['set k pause', 'get early input', 'get middle input']);
  });
});

test('the waits that a client asks for are not logged, but a slow pop of a waiting item is', () => {
  const s = new Story();
  return s.play(async () => {
    for (const at of s.nodes) {
      await s.send(at, 'BLPOP jobs 0.5', 'GET k', 'XREAD BLOCK 500 STREAMS s $', 'SET k v', 'WAIT 5 500', 'GET k');
      assert.deepEqual(logOf(at), []);
    }
    const [lead] = s.nodes;
    await s.send(lead, 'RPUSH jobs a');
    await s.unheard(lead, () => s.send(lead, 'BLPOP jobs 0'));
    assert.deepEqual(logOf(lead), ['blpop jobs blocked']);
  });
});

test('the log keeps its last entries, follows its directive, and needs the right to SLOWLOG', () => {
  const s = new Story();
  return s.play(async () => {
    const [at] = s.nodes;
    const reply = async (line: string) => JSON.stringify((await s.send(at, line))[0]);
    for (const prefix of ['old', 'new'])
      await s.unheard(at, () => s.send(at, ...Array.from({ length: 200 }, (_, i) => `SET ${prefix}${i} v`)));
    assert.equal(logOf(at).filter((line) => line.startsWith('set new')).length, MAX_SLOW_REQUESTS);
    assert.equal(logOf(at).length, MAX_SLOW_REQUESTS);
    await s.send(at, 'CONFIG SET slow-request-ms -1');
    await s.unheard(at, () => s.send(at, 'SET unseen v'));
    await s.send(at, 'CONFIG SET slow-request-ms 0');
    await s.send(at, 'GET seen');
    assert.match(await reply('DYNAMO SLOW 1'), /"command","get","key","seen","client","[\d.:]+","name","web","cause"/);
    assert.doesNotMatch(await reply('DYNAMO SLOW'), /unseen/);
    await s.send(at, 'ACL SETUSER looks on nopass +@read +info', 'ACL SETUSER more on nopass +@read +slowlog');
    await s.send(at, 'AUTH looks x');
    assert.match(await reply('DYNAMO SLOW'), /NOPERM/);
    await s.send(at, 'AUTH more x');
    assert.match(await reply('DYNAMO SLOW'), /"seen"/);
  });
});

test("the slow log of a coordinator has the address and the name of a forwarded command's client", () => {
  const s = new Story({ settings: [['slowlog-log-slower-than', '0']] });
  return s.play(async () => {
    const [, at] = s.nodes;
    await s.send(at, 'SET marked v', 'SET lock:marked v', "EVAL return(redis.call('GET',KEYS[1])) 1 marked");
    const entries = s.machines
      .flatMap(({ server }) => server!.stats.slowlog)
      .filter(({ args }) => /marked/.test(`${args}`));
    const { remote } = [...at.server!.clients.values()].at(-1)!.connection;
    assert.deepEqual(
      entries.map(({ peer, name }) => `${peer} ${name}`),
      Array(4).fill(`${remote} web`),
    );
  });
});
