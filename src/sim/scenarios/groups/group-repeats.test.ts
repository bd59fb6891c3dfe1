// @isolation simulated
/**
 * A group's coordinator fails while another node's commands are under way. They are repeated, and each takes effect
 * once. Where that can't be proved, the client is told so. Each rule is also left out in turn, and then its scene must
 * fail.
 */

import assert from 'node:assert/strict';
import type { Break } from '../../../base/planted-bugs.ts';
import { ANSWER_MS, STALLED_MS } from '../../../cluster/consensus/deps.ts';
import { MAX_RECEIPT_BYTES } from '../../../cluster/consensus/requests.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, seeds } from '../../effort.ts';
import { assertCountsUp, GroupScene } from '../../scenes/group-scene.ts';
import type { SimClient } from '../../world/client.ts';
import { FAST_DISK } from '../../world/disk.ts';
import { planted } from '../../world/planted.ts';

const MAY_HAVE_RUN = /^-INDOUBT .* it may have run$/;
/** A command reaches the coordinator and is decided within this time, in ms. */
const DECIDE_MS = 30;
const INCREMENT = 'INCR balance:n';

/** Three voters: the coordinator, the node of the client, and a third one. */
class Failover extends GroupScene {
  coordinator!: Machine;
  sender!: Machine;
  third!: Machine;
  connection!: SimClient;

  static run(story: (s: Failover) => Promise<void>): Promise<void> {
    const s = new Failover(3, { partitions: 4 });
    return s.play(async () => {
      [s.coordinator, s.sender, s.third] = s.roles();
      s.connection = s.client();
      assert.deepEqual(await s.send('SET balance:n 0'), ['OK']);
      // The stories choose the next coordinator, and a new voter can't be one before it has copied the group's keys.
      await s.time.sleep(100);
      await story(s);
    });
  }

  /** Sends a pipeline on the scene's connection. An error is its text behind a '-'. */
  async send(...commands: (string | string[])[]): Promise<unknown[]> {
    const words = commands.map((command) => (typeof command === 'string' ? command.split(' ') : command));
    const outcomes = await this.connection.pipeline(this.sender.address, words, 30_000);
    return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : `-${outcome.message}`));
  }

  /** From now on the coordinator's replies are lost. Its entries still reach the third voter. */
  loseReplies(): void {
    this.network.cut(this.coordinator.host, this.sender.host);
  }

  loseEntries(): void {
    this.loseReplies();
    this.network.cut(this.coordinator.host, this.third.host);
  }

  /** Only this node asks for the next ballot. */
  favor(next: Machine): void {
    for (const m of this.machines) if (m.state === 'up') this.groupAt(m).isLeaving = m !== next;
  }

  /** Kills the coordinator when it has run the commands that were just sent. */
  async failOver(next = this.third): Promise<void> {
    await this.time.sleep(DECIDE_MS);
    this.kill(this.coordinator);
    this.favor(next);
  }

  counter(): Promise<unknown> {
    return this.call(this.sender, 'GET', 'balance:n');
  }

  slowFsyncs(ms: number): void {
    for (const { disk } of this.machines) disk.times = { ...FAST_DISK, sync: { min: ms, mean: ms } };
  }

  /** Keeps the coordinator from stepping aside when one of its links breaks. */
  keepCoordinator(): void {
    this.groupAt(this.coordinator).coordinator!.sweep = () => {};
  }

  /** Delays the next command that reaches the coordinator, until the returned function is called. */
  delayNextCommand(): () => void {
    const receiver = this.coordinator.server!.routing!.forwardReceiver;
    const { onForward } = receiver;
    let deliver = () => {};
    // The deadline would refuse the command as well, but it rests on clocks.
    receiver.mayBegin = () => true;
    receiver.onForward = (peer, buf, start, end, ...rest) => {
      const frame = Buffer.from(buf.subarray(start, end));
      receiver.onForward = onForward;
      deliver = () => receiver.onForward(peer, frame, 0, frame.length, ...rest);
    };
    return () => deliver();
  }
}

/** The story passes, and fails in this way with the bug. */
async function assertNeeds(bug: Break, failure: RegExp, story: (s: Failover) => Promise<void>): Promise<void> {
  await Failover.run(story);
  await assert.rejects(
    planted(bug, () => Failover.run(story)),
    failure,
  );
}

const PIPELINE = [
  'GET balance:n',
  'SET balance:n 9 NX',
  INCREMENT,
  'GET balance:n',
  ['EVAL', "redis.call('PUBLISH', 'news', 'counted') return redis.call('INCR', KEYS[1])", '1', 'balance:n'],
  'MULTI',
  INCREMENT,
  'GETDEL balance:n',
  'EXEC',
  INCREMENT,
  'GET balance:n',
];
const REPLIES = ['0', null, 1, '1', 2, 'OK', 'QUEUED', 'QUEUED', [3, '3'], 1, '1'];

type Case = readonly [lost: 'replies' | 'entries', next: 'third' | 'sender'];
for (const [lost, next] of cases<Case>(
  [['replies', 'third']],
  [
    ['replies', 'sender'],
    ['entries', 'third'],
    ['entries', 'sender'],
  ],
))
  scaledTest(
    `a pipeline gets its replies and publishes once, if its ${lost} are lost and the ${next} node takes over`,
    () =>
      Failover.run(async (s) => {
        const heard: unknown[] = [];
        const subscriber = s.client();
        subscriber.onMessage = (message) => heard.push((message as string[]).at(-1));
        await subscriber.call(s.third.address, ['SUBSCRIBE', 'news'], 1000);
        if (lost === 'replies') s.loseReplies();
        else s.loseEntries();
        const replies = s.send(...PIPELINE);
        await s.failOver(s[next]);
        assert.deepEqual(await replies, REPLIES);
        assert.equal(await s.counter(), '1');
        await s.time.waitFor('the message has come', () => heard.length > 0, 10_000, 10);
        await s.time.sleep(100);
        assert.deepEqual(heard, ['counted']);
        assert.equal(s.sender.server!.routing!.stats.inDoubt, 0);
        assert.equal(s[next].server!.routing!.stats.replayed, lost === 'replies' ? 7 : 0);
      }),
  );

longTest('a blocked client and the parts of a command are repeated too', () =>
  Failover.run(async (s) => {
    await s.send('ZADD ledger:jobs 1 a 2 b', 'MSET ledger:a 1 ledger:b 1');
    s.loseReplies();
    const popped = s.call(s.sender, 'BZPOPMIN', 'ledger:jobs', 5);
    const deleted = s.call(s.sender, 'DEL', 'ledger:a', 'ledger:b', 'plain');
    const set = s.call(s.sender, 'MSET', 'ledger:c', 1, 'plain:c', 1);
    await s.time.sleep(DECIDE_MS);
    assert.equal(await s.call(s.third, 'INCR', 'ledger:c'), 2);
    await s.failOver();
    assert.deepEqual(await Promise.all([popped, deleted, set]), [['ledger:jobs', 'a', '1'], 2, 'OK']);
    assert.deepEqual(await s.send('ZCARD ledger:jobs', 'GET ledger:c'), [1, '2']);
  }),
);

longTest('WAIT counts a repeated write', () =>
  Failover.run(async (s) => {
    s.connection = s.client();
    s.loseReplies();
    const replies = s.send(INCREMENT, 'WAIT 1 5000');
    await s.failOver();
    assert.deepEqual(await replies, [1, 1]);
  }),
);

longTest(
  'a coordinator that loses its majority has its commands repeated, also under its own next ballot',
  async () => {
    for (const next of ['third', 'coordinator'] as const)
      await Failover.run(async (s) => {
        // The voters take the entries, but the coordinator never learns of it.
        s.slowFsyncs(DECIDE_MS);
        const replies = s.send(INCREMENT, 'GET balance:n', INCREMENT);
        await s.time.sleep(DECIDE_MS / 2);
        s.favor(s[next]);
        s.groupAt(s.coordinator).log.stepDown(s[next].server!.nodeId);
        assert.deepEqual(await replies, [1, '1', 2]);
        assert.equal(s.coordinator.server!.routing!.stats.inDoubt, 0);
      });
  },
);

longTest('a write whose reply has no receipt is in doubt, and does not run again', () =>
  Failover.run(async (s) => {
    s.loseReplies();
    const long = `redis.call('INCR', KEYS[1]) return string.rep('x', ${MAX_RECEIPT_BYTES.value})`;
    const replies = Promise.all([
      s.call(s.sender, 'EVAL', long, 1, 'balance:n'),
      s.send('MULTI', INCREMENT, 'SCRIPT EXISTS 0123456789012345678901234567890123456789', 'EXEC').then((x) => x[3]),
    ]);
    await s.failOver();
    for (const reply of await replies) assert.match(String(reply).slice(0, 200), MAY_HAVE_RUN);
    assert.equal(await s.counter(), '2');
    assert.equal(s.sender.server!.routing!.stats.inDoubt, 2);
  }),
);

longTest('an error that the next coordinator gives before it looks for a receipt leaves the write in doubt', () =>
  Failover.run(async (s) => {
    s.loseReplies();
    const replies = s.send(INCREMENT);
    await s.failOver();
    s.third.server!.routing!.cluster.groups.isWaitingForMembers = true;
    assert.match(String(await replies), MAY_HAVE_RUN);
  }),
);

longTest('without a majority, a whole pipeline in doubt gets its errors in about two seconds', async () => {
  const faults: ((s: Failover) => void)[] = [
    (s) => s.kill(s.coordinator),
    (s) => s.pause(s.coordinator),
    (s) => s.isolate(s.sender),
    (s) => s.network.cut(s.sender.host, s.coordinator.host),
  ];
  for (const fault of faults)
    await Failover.run(async (s) => {
      s.pause(s.third);
      s.slowFsyncs(DECIDE_MS);
      const began = s.time.monotonic();
      const replies = s.send(...Array.from({ length: 20 }, () => INCREMENT));
      await s.time.sleep(DECIDE_MS / 2);
      fault(s);
      for (const reply of await replies) assert.match(String(reply), MAY_HAVE_RUN);
      assert.ok(s.time.monotonic() - began < 2200, `${s.time.monotonic() - began} ms`);
    });
});

longTest('a command waits for as long as its coordinator answers those of other connections', () =>
  Failover.run(async (s) => {
    const deliver = s.delayNextCommand();
    const replies = s.send(INCREMENT);
    for (let ms = 0; ms < STALLED_MS + 2 * ANSWER_MS; ms += 1000) {
      await s.time.sleep(1000);
      assert.equal(await s.counter(), '0');
    }
    deliver();
    assert.deepEqual(await replies, [1]);
  }),
);

longTest('commands wait for slow disks, but not for disks that hang', () =>
  Failover.run(async (s) => {
    const both = () => Promise.all([s.sender, s.coordinator].map((at) => s.call(at, 'INCR', 'balance:n')));
    s.slowFsyncs(2 * ANSWER_MS);
    assertCountsUp(await both());
    s.slowFsyncs(3 * STALLED_MS);
    const began = s.time.monotonic();
    assert.match(String(await s.send(INCREMENT)), /^-(NOREPLICAS|INDOUBT|TRYAGAIN)/);
    assert.ok(s.time.monotonic() - began < STALLED_MS + 2 * ANSWER_MS);
  }),
);

// ---------------------------------------------------------------------- the rules

longTest('a repeat is answered from its receipt', () =>
  assertNeeds('repeatsBlindly', /2.*1/s, async (s) => {
    s.loseReplies();
    const replies = s.send(INCREMENT);
    await s.failOver();
    assert.deepEqual(await replies, [1]);
  }),
);

longTest('a voter that has restarted has a gap, and runs no repeat', () =>
  assertNeeds('repeatsDespiteGap', /'2' !== '1'/, async (s) => {
    s.loseReplies();
    const replies = s.send(INCREMENT);
    await s.failOver();
    s.kill(s.third);
    // The election takes nearly as long as the sender waits, and the sender does not count a pause of its own.
    s.pause(s.sender);
    await s.start(s.third);
    await s.time.sleep(1000);
    s.resume(s.sender);
    const [reply] = await replies;
    assert.equal(await s.counter(), '1');
    assert.match(String(reply), MAY_HAVE_RUN);
  }),
);

longTest('a voter that has missed settled entries has a gap, and runs no repeat', () =>
  assertNeeds('repeatsDespiteGap', /'2' !== '1'/, async (s) => {
    s.keepCoordinator();
    s.loseReplies();
    const replies = s.send(INCREMENT);
    const { log } = s.groupAt(s.third);
    const { last } = log;
    await s.time.waitFor('the entry is settled', () => log.head.first > last + 1, 1000, 1);
    // The sender knows of no whole voter, so it keeps the group and catches up by itself.
    const { voterDisks } = s.groupAt(s.sender);
    const reportOf = voterDisks.of.bind(voterDisks);
    voterDisks.of = (id) => ({ ...reportOf(id), isWhole: false });
    await s.failOver(s.sender);
    const [reply] = await replies;
    assert.equal(await s.counter(), '1');
    assert.match(String(reply), MAY_HAVE_RUN);
  }),
);

longTest('a write that changed nothing does not run again behind a later write of its connection', () =>
  assertNeeds('repeatsOvertaken', /'9' !== null/, async (s) => {
    s.loseReplies();
    // Its reply is lost before the next entry exists, so its receipt can't ride on that entry.
    const refused = s.send('SET balance:n 9 NX');
    await s.time.sleep(DECIDE_MS);
    const deleted = s.send('DEL balance:n');
    await s.failOver();
    assert.deepEqual(await deleted, [1]);
    assert.equal(await s.counter(), null);
    assert.match(String(await refused), /^-TRYAGAIN its reply was lost/);
  }),
);

longTest('a delayed sending does not run after its repeat, under the same ballot', () =>
  assertNeeds('runsStaleRequests', /'2' !== '1'/, async (s) => {
    const deliver = s.delayNextCommand();
    const replies = s.send(INCREMENT);
    await s.time.sleep(DECIDE_MS);
    s.keepCoordinator();
    s.network.reset(s.sender.host, s.coordinator.host);
    assert.deepEqual(await replies, [1]);
    assert.ok(s.groupAt(s.coordinator).isServing);
    deliver();
    assert.equal(await s.counter(), '1');
  }),
);

longTest('a delayed sending does not run after its repeat, under a later ballot of the same node', () =>
  assertNeeds('runsStaleRequests', /'2' !== '1'/, async (s) => {
    const deliver = s.delayNextCommand();
    const replies = s.send(INCREMENT);
    await s.time.sleep(DECIDE_MS);
    s.pause(s.coordinator);
    assert.deepEqual(await replies, [1]);
    s.resume(s.coordinator);
    const group = s.groupAt(s.coordinator);
    await s.time.waitFor('it has resigned', () => !group.isServing, 5000, 10);
    s.favor(s.coordinator);
    await s.time.waitFor('it serves again', () => group.isServing, 10_000, 10);
    deliver();
    assert.equal(await s.counter(), '1');
  }),
);

// ---------------------------------------------------------------------- under load

for (const seed of seeds(0, 2, 20))
  longTest(`clients of the other nodes get no error from kills and pauses of the coordinator (seed ${seed})`, () => {
    const s = new GroupScene(seed % 2 === 1 ? 3 : 5, { seed, partitions: 4 });
    return s.play(async () => {
      const replies: unknown[] = [];
      for (const isKill of [true, false]) {
        await s.time.sleep(1500);
        const [victim, ...others] = s.roles();
        const strike = async () => {
          await s.time.sleep(100 + (seed % 15));
          if (isKill) s.kill(victim);
          else s.pause(victim);
          await s.time.sleep(1200);
        };
        const struck = strike();
        for (const some of await Promise.all(
          others.map((at) =>
            s.incrementDuring(
              () => at,
              () => struck,
            ),
          ),
        ))
          replies.push(...some);
        if (!isKill) s.resume(victim);
        await s.heal();
      }
      assertCountsUp(replies);
    });
  });
