// @isolation simulated
/** Peers wait for a node that is busy, up to a limit, and notice as quickly as ever when it falls silent. */

import assert from 'node:assert/strict';
import { BUSY_MARGIN_MS, SCRIPT_OVERRUN_MS } from '../../../base/limits.ts';
import { problemsOf } from '../../checkers/verdict.ts';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, seeds, test } from '../../effort.ts';
import { runSeed } from '../../runs/run.ts';
import { Scene } from '../../scene.ts';
import { planted } from '../../world/planted.ts';

/** A script that works for `ARGV[1]` ms, and then increments each of its keys. */
const LONG_SCRIPT = "redis.log(0, 'work ' .. ARGV[1]); for _, k in ipairs(KEYS) do redis.call('incr', k) end; return 1";
const LIMIT_MS = 5000 + SCRIPT_OVERRUN_MS + BUSY_MARGIN_MS;
const GROUP = [['linearizable-keys', 'jobs', 'jobs:']];

class Busy extends Scene {
  /** How often any node has changed its opinion of a peer since the story began. */
  changesOfOpinion = 0;

  constructor(options: Partial<ClusterOptions> = {}) {
    super({
      seed: 1,
      nodes: 3,
      partitions: 1,
      ...options,
      tamper: (ports, machine) => {
        options.tamper?.(ports, machine);
        const { log } = ports;
        ports.log = Object.assign(Object.create(log), {
          debug: (_: object, message: string) => this.workIfAsked(machine, message),
          info: (fields: object, message: string) => {
            if (message.startsWith('the opinion of a peer')) this.changesOfOpinion++;
            log.info(fields, message);
          },
        });
      },
    });
  }

  /** The node blocks in the middle of the script's turn, so the script's writes and its reply have not left. */
  private workIfAsked(machine: Machine, message: string): void {
    const ms = /^work (\d+)/.exec(message)?.[1];
    if (ms !== undefined) void this.block(machine, Number(ms));
  }

  async block(machine: Machine, ms: number): Promise<void> {
    this.cluster.block(machine);
    await this.sleep(ms);
    this.cluster.resume(machine);
  }

  /** The story gets the machines with the key's coordinator first. */
  run<T>(key: string, story: (machines: Machine[]) => Promise<T>): Promise<T> {
    let result!: T;
    const play = async () => {
      await this.sleep(1000);
      const homes = this.cluster.homes(key);
      const first = this.parts(homes[0]).groups.all[0]?.holderId ?? homes[0].server!.nodeId;
      this.changesOfOpinion = 0;
      const rank = (m: Machine) => (m.server!.nodeId === first ? 0 : homes.includes(m) ? 1 + homes.indexOf(m) : 9);
      result = await story(this.cluster.machines.toSorted((a, b) => rank(a) - rank(b)));
    };
    return this.cluster.play(play).then(() => result);
  }

  /** Resolves with the reply or the error, and with the time that it took. */
  async send(at: Machine, ...command: string[]): Promise<{ text: string; ms: number }> {
    const began = this.time.monotonic();
    const outcome = await this.cluster.client().call(at.address, command, 100_000);
    return { text: outcome.kind === 'ok' ? String(outcome.reply) : outcome.message, ms: this.time.monotonic() - began };
  }

  script(at: Machine, ms: number, ...keys: string[]) {
    return this.send(at, 'EVAL', LONG_SCRIPT, String(keys.length), ...keys, String(ms));
  }
}

for (const [key, settings] of [
  ['plain', []],
  ['jobs:1', GROUP],
] as const) {
  test(`${key}: a script that takes 11 s gets its reply, and so do the commands that wait behind it`, async () => {
    const s = new Busy({ settings });
    await s.run(key, async ([busy, second, third]) => {
      const ballots = () => s.cluster.machines.map((m) => s.parts(m).groups.all[0]?.ballots);
      const before = ballots();
      const script = s.script(second, 11_000, key);
      await s.sleep(100);
      const replies = await Promise.all([script, s.send(third, 'INCR', key)]);
      assert.deepEqual(
        replies.map(({ text }) => text),
        ['1', '2'],
      );
      assert.equal((await s.send(busy, 'GET', key)).text, '2');
      assert.deepEqual([s.changesOfOpinion, ballots()], [0, before]);
    });
  });

  longTest(`${key}: a node that runs one long script after another serves its peers' clients in between`, async () => {
    const s = new Busy({ settings });
    await s.run(key, async ([busy, second]) => {
      let isOver = false;
      const work = (async () => {
        for (; !isOver; await s.sleep(10)) await s.block(busy, 1500);
      })();
      for (let i = 1; i <= 12; i++) {
        const { text, ms } = await s.send(i % 3 === 0 ? busy : second, 'INCR', key);
        assert.equal(text, String(i));
        assert.ok(ms < 2 * 1500 + 100, `${ms} ms`);
      }
      isOver = true;
      await work;
      assert.equal(s.changesOfOpinion, 0);
    });
  });

  longTest(`${key}: peers fail over when the main thread hangs`, async () => {
    const wait = () => {
      const s = new Busy({ settings });
      return s.run(key, async ([busy, second]) => {
        const hang = s.block(busy, 3 * LIMIT_MS);
        const { ms } = await s.send(second, 'INCR', key);
        await hang;
        return ms;
      });
    };
    const ms = await wait();
    assert.ok(ms > LIMIT_MS && ms < LIMIT_MS + 1200, `${ms} ms`);
    assert.ok((await planted('waitsForHungNode', wait)) > 2 * LIMIT_MS);
  });

  longTest(`${key}: clients wait no longer for a failure if the node was busy before`, async () => {
    for (const fault of ['kill', 'pause', 'cut'] as const) {
      const waitAfter = (busyMs: number) => {
        const s = new Busy({ settings });
        return s.run(key, async ([victim, ...others]) => {
          if (busyMs > 0) s.cluster.block(victim);
          await s.sleep(busyMs);
          if (fault === 'cut') for (const other of others) s.cut(victim, other);
          else s.cluster[fault](victim);
          const { text, ms } = await s.send(others[0], 'INCR', key);
          s.cluster.resume(victim);
          return { text, ms };
        });
      };
      const [idle, busy] = [await waitAfter(0), await waitAfter(2000)];
      assert.equal(busy.text, idle.text);
      // The last heartbeat of an idle node may be 100 ms older than the last signal of a busy one. A voter also checks
      // only every 100 ms whether an election is due, and the two runs meet different phases of that timer.
      const allowedMs = settings === GROUP ? 220 : 120;
      assert.ok(busy.ms <= idle.ms + allowedMs, `${fault}: ${busy.ms} ms against ${idle.ms} ms`);
    }
  });
}

longTest('a script that reaches its time limit signals progress before its undo, so that peers wait anew', async () => {
  const s = new Busy({ scriptsTakeTime: true });
  await s.run('k', async ([busy]) => {
    const steps: string[] = [];
    const { bus } = s.parts(busy);
    const { undo } = busy.server!.keys;
    const [signal, undoWrites] = [bus.sendSignOfLife.bind(bus), undo.undoFailedCommand.bind(undo)];
    bus.sendSignOfLife = () => {
      steps.push('signal');
      signal();
    };
    undo.undoFailedCommand = () => {
      steps.push('undo');
      undoWrites();
    };
    const { text, ms } = await s.send(
      busy,
      'EVAL',
      "redis.call('incr', KEYS[1]) while true do os.clock() for i = 1, 1e4 do end end",
      '1',
      'k',
    );
    assert.match(text, /took too long/);
    assert.deepEqual(steps.slice(0, 2), ['signal', 'undo'], `after ${ms} ms`);
  });
});

longTest('the limit follows busy-reply-threshold', async () => {
  const s = new Busy();
  await s.run('k', async ([busy, second]) => {
    await s.send(busy, 'CONFIG', 'SET', 'busy-reply-threshold', '40000');
    assert.equal((await s.script(second, 45_000, 'k')).text, '1');
    assert.equal(s.changesOfOpinion, 0);
  });
});

longTest('a failure beside a busy node is handled as quickly as any other', async () => {
  const s = new Busy({ nodes: 5, partitions: 16 });
  await s.run('k', async ([victim, second, , busy]) => {
    const work = s.block(busy, 8000);
    await s.sleep(1000);
    s.cluster.pause(victim);
    await s.until('the victim is suspected', () => !s.trusts(second, victim), 400);
    // The busy node must say that it has not taken the write, so only a read can be answered without it.
    assert.ok((await s.send(second, 'GET', 'k')).ms < 600);
    assert.ok(s.trusts(second, busy));
    await work;
    s.cluster.resume(victim);
  });
});

longTest('a command waits for a busy node that it needs as a replica or as a lender', async () => {
  const s = new Busy({ partitions: 16, settings: [['durable-writes', '2']] });
  await s.run('k', async ([first, busy, third]) => {
    const grantedKeys = Array.from({ length: 40 }, (_, i) => `k${i}`).find((key) => s.cluster.homes(key)[0] === busy)!;
    const work = s.block(busy, 9000);
    const set = s.send(first, 'SET', 'k', '5');
    // The script comes second, while the write still waits for the busy node.
    await s.sleep(100);
    const replies = await Promise.all([set, s.script(third, 0, 'k', grantedKeys), work]);
    assert.deepEqual([replies[0].text, replies[1].text], ['OK', '1']);
    assert.equal((await s.send(busy, 'MGET', 'k', grantedKeys)).text, '6,1');
    assert.equal(s.changesOfOpinion, 0);
  });
});

longTest('DYNAMO LINKS CUT also cuts the beacon, at whichever end it is given', async () => {
  for (const isAtBusy of [true, false]) {
    const s = new Busy();
    await s.run('k', async ([busy, second, third]) => {
      await s.block(busy, 300);
      const [at, other] = isAtBusy ? [busy, second] : [second, busy];
      s.parts(at).bus.cut(other.server!.nodeId);
      const work = s.block(busy, 3000);
      await s.until('the busy node is suspected', () => !s.trusts(second, busy), 400);
      assert.ok(s.trusts(third, busy));
      await work;
    });
  }
});

longTest('a busy node whose signals were lost does not rely on what it had before', async () => {
  const problems = async () => {
    const s = new Busy();
    const verdicts = await s.judge(async () => {
      const [busy, second, third] = s.cluster.homes('r0');
      await s.sleep(1000);
      busy.beacon!.isHeard = false;
      s.cluster.skew(second, 1500);
      s.cluster.block(busy);
      await s.sleep(4000);
      await s.ask(second, 'set', ['SET', 'r0', 'new']);
      for (const m of [second, third]) s.parts(m).hints.forgetOwner(busy.server!.nodeId);
      s.cluster.resume(busy);
      await s.sleep(5);
      await s.ask(busy, 'set', ['SET', 'r0', 'newer']);
      await s.ask(busy, 'get', ['GET', 'r0']);
    });
    return problemsOf(verdicts);
  };
  assert.deepEqual(await problems(), []);
  assert.notDeepEqual(await planted('trustsBusySignals', problems), []);
});

test('errors that replace a reply, or refuse a command at once, are counted in INFO errorstats', async () => {
  const s = new Busy({ settings: [['write-min-nodes', '3']] });
  await s.run('k', async ([first, away]) => {
    s.cluster.pause(away);
    assert.match((await s.send(first, 'SET', 'k', 'v')).text, /^INDOUBT /);
    await s.sleep(1000);
    assert.match((await s.send(first, 'SET', 'k', 'v')).text, /^NOREPLICAS .*nothing was changed/);
    assert.match(
      (await s.send(first, 'INFO', 'errorstats')).text,
      /errorstat_INDOUBT:count=1\s+errorstat_NOREPLICAS:count=1\b/,
    );
    s.cluster.resume(away);
  });
});

longTest('random runs with busy nodes keep the order of operations', async () => {
  for (const seed of seeds(0, 3)) {
    const result = await runSeed({
      seed,
      nodes: seed % 2 === 1 ? 3 : 5,
      seconds: 5,
      faults: ['busy'],
      workload: { thinkMs: 120 },
    });
    assert.deepEqual(problemsOf(result.verdicts), [], `seed ${seed}`);
    assert.ok(result.stats.episodes > 0);
  }
});
