// @isolation simulated
/**
 * Tests a group's consensus log without the rest of the server. Some tests inject random faults while a checker
 * verifies each step (`sim/world/voters.ts`), and the others script one situation each. All times are simulated.
 */

import assert from 'node:assert/strict';
import type { Break } from '../../base/planted-bugs.ts';
import { bulkSeeds, cases, scaledTest, test, tieredTest } from '../../sim/effort.ts';
import { planted } from '../../sim/world/planted.ts';
import type { ModelVoter } from '../../sim/world/voter.ts';
import { LARGE_BYTES, Voters } from '../../sim/world/voters.ts';
import { transferMs } from '../bus/fragments.ts';
import { ELECTION_TIMEOUT_MS, HEARTBEAT_MS } from './leadership.ts';
import { STICKY_MS } from './log.ts';

const STORM_MS = 10_000;
/** The time allowed after the faults end for delayed messages and slow saves to finish. */
const CALMING_MS = 2000;
/** The further time allowed for an election that delayed messages have disturbed. */
const RECOVERY_MS = 2000;
/** A few histories may lack some kind of fault by chance. A test then plays up to this many more. */
const MAX_EXTRA_HISTORIES = 20;

/** Sends a write to the serving node, and expects a reply within the limit. Returns how long the reply took. */
function write(world: Voters, limitMs: number, bytes = 1): number {
  const sent = new Map<unknown, { isAnswered: boolean }>();
  return world.until('a write is answered', limitMs, () => {
    for (const node of world.nodes) if (node.isServing && !sent.has(node.lead)) sent.set(node.lead, node.run(bytes));
    return [...sent.values()].some(({ isAnswered }) => isAnswered);
  });
}

/**
 * Waits until the home replicas are the voters, their logs are empty, and their stores have all acknowledged writes on
 * disk.
 */
function expectRest(world: Voters): void {
  const rests = ({ log, disk }: ModelVoter) =>
    log.isVoter && log.head.isWhole && log.last < log.head.first && log.isSaved && disk.store === world.serving?.store;
  world.until('all voters rest', 2 * RECOVERY_MS, () => world.homes.every(rests));
  for (const { write } of world.checker.answered) assert.equal(write & world.serving!.store, write);
}

function history(seed: number, size: number): Voters {
  const world = new Voters(seed, size, 2);
  const largest = world.storm(STORM_MS);
  world.heal();
  world.pass(CALMING_MS);
  // A leader waits longer for a silent voter to which it has sent large entries.
  write(world, RECOVERY_MS + transferMs(10 * largest));
  expectRest(world);
  return world;
}

/** Returns an idle group whose first voter is the leader. */
function group(size: number, spares = 0): Voters {
  const world = new Voters(1, size, spares);
  for (const node of world.nodes.slice(1)) node.log.mayStand = false;
  write(world, 100);
  for (const node of world.nodes) node.log.mayStand = true;
  expectRest(world);
  return world;
}

// ---------------------------------------------------------------------- random faults

for (const size of [1, 2, 3, 5])
  tieredTest(`with ${size} voters no acknowledged write is lost under faults, and work goes on after them`, () => {
    const sums = { histories: 0, ballots: 0, configurations: 0, emptied: 0, answered: 0 };
    const seeds = size < 3 ? bulkSeeds(8, 100, 5000) : bulkSeeds(8, 367, 20_000);
    const n = seeds.length;
    const hasSeenEnough = () =>
      sums.ballots > 5 * n && sums.configurations > n / 4 && sums.emptied > n / 5 && sums.answered > 30 * n;
    for (let i = 0; i < n || (i < n + MAX_EXTRA_HISTORIES && !hasSeenEnough()); i++) {
      const seed = seeds[i] ?? seeds[n - 1] + i;
      let world!: Voters;
      assert.doesNotThrow(() => (world = history(seed, size)), `seed ${seed}`);
      sums.histories++;
      sums.ballots += world.counts.ballots;
      sums.emptied += world.counts.emptied;
      sums.configurations += world.serving!.log.head.configuration.n - 1;
      sums.answered += world.checker.answered.length;
    }
    assert.ok(hasSeenEnough(), JSON.stringify(sums));
  });

const FINDINGS: [Break, RegExp][] = [
  ['votesFromMemory', /not decided/],
  ['adoptsLongest', /two entries are decided|not decided/],
  ['settlesEarly', /without an acknowledged write/],
  ['readsUnconfirmed', /misses what was answered/],
];

for (const [bug, finding] of FINDINGS)
  test(`the planted bug ${bug} is found`, async () => {
    const search = async () => {
      for (let seed = 1; seed <= 5000; seed++) history(seed, seed % 2 === 0 ? 3 : 5);
    };
    await assert.rejects(planted(bug, search), finding);
  });

// ---------------------------------------------------------------------- elections

test('when the link to the leader goes down, a successor answers within 50 ms', () => {
  for (const size of [3, 5]) {
    const world = group(size);
    for (let round = 0; round < 2 * size; round++) {
      const leader = world.serving!;
      leader.run(1);
      world.pass(round);
      world.kill(leader);
      write(world, 50);
      world.heal();
      world.pass(2 * HEARTBEAT_MS);
      expectRest(world);
    }
    assert.equal(world.counts.ballots, 1 + 2 * size);
  }
});

test('when the next voter is down too, the one behind it follows a little later', () => {
  const world = group(5);
  world.kill(world.nodes[1]);
  world.kill(world.nodes[0]);
  write(world, 150);
  assert.equal(world.serving?.id, '2');
});

test('a leader that is cut off has a successor within a second, answers nothing, and resigns', () => {
  const world = group(3);
  const [leader] = world.nodes;
  world.cutOff(leader);
  const commands = [leader.run(0), leader.run(1)];
  write(world, STICKY_MS + 50);
  commands.push(leader.run(0));
  world.until('it resigns', ELECTION_TIMEOUT_MS - STICKY_MS + HEARTBEAT_MS, () => leader.lead === null);
  world.heal();
  expectRest(world);
  assert.ok(commands.every(({ isAnswered }) => !isAnswered));
  assert.equal(leader.store & commands[1].write, 0n);
});

test('a voter that was cut off, or does not hear the leader, or has restarted, disturbs nobody', () => {
  const faults: ((world: Voters, voter: ModelVoter) => unknown)[] = [
    (world, voter) => world.cutOff(voter),
    (world, voter) => (world.isCut = (_, to) => to === voter),
    (world, voter) => (world.isCut = (from) => from === voter),
    (world, voter) => (world.isCut = (from, to) => from === world.nodes[0] && to === voter),
    (world, voter) => world.kill(voter),
  ];
  for (const size of [3, 5])
    for (const fault of faults) {
      const world = group(size);
      fault(world, world.nodes[1]);
      for (let i = 0; i < 20; i++) {
        if (i === 10) world.heal();
        write(world, 10);
        world.pass(300);
      }
      expectRest(world);
      assert.deepEqual([world.counts.ballots, world.serving?.id], [1, '0']);
    }
});

test('a leader hands over to the voter that it invites, without a wait', () => {
  const world = group(5);
  world.nodes[0].act((log) => log.stepDown('3'));
  write(world, 30);
  assert.deepEqual([world.counts.ballots, world.serving?.id], [2, '3']);
});

test('a voter that may not be a candidate votes all the same', () => {
  const world = group(3);
  world.nodes[1].log.mayStand = false;
  world.kill(world.nodes[0]);
  write(world, 150);
  assert.equal(world.serving?.id, '2');
});

test('a voter that has promised a ballot which came to nothing takes part again', () => {
  const world = group(3);
  const [leader, , third] = world.nodes;
  world.cutOff(third);
  third.act((log) => log.step(leader.id, { ...leader.log.head, body: { kind: 'invite', ballot: log.head.promised } }));
  world.pass(3 * ELECTION_TIMEOUT_MS);
  world.heal();
  world.until('it follows', 2 * HEARTBEAT_MS, () => third.log.leader === leader.id);
  expectRest(world);
  assert.deepEqual([world.counts.ballots, world.serving?.id], [2, leader.id]);
});

scaledTest('an election ends however slow the disks are that it needs', () => {
  for (const size of [2, 3, 5])
    for (const saveMs of cases([600], [300, 1100, 3000]))
      for (const slow of ['all', 0, size >> 1]) {
        const world = new Voters(1, size);
        for (const [i, node] of world.nodes.entries()) {
          if (slow === 'all' || slow === i) node.saveMs = () => saveMs;
          if (slow !== 'all' && i > size >> 1) node.cutPower();
        }
        write(world, 6 * saveMs);
        world.serving!.act((log) => log.stepDown(log.self));
        write(world, 8 * saveMs);
        world.pass(2 * saveMs);
        assert.equal(world.counts.ballots, 2);
      }
});

test('one disk that hangs delays no write, wherever it is', () => {
  for (const i of [0, 1, 2]) {
    const world = new Voters(1, 3);
    world.nodes[i].saveMs = () => 60_000;
    write(world, 150);
    assert.notEqual(world.serving?.id, String(i));
  }
});

// ---------------------------------------------------------------------- entries

test('the next ballot finishes a write that a majority holds, though no voter knows that it is decided', () => {
  const world = group(3);
  const [leader, second, third] = world.nodes;
  world.isLost = ({ body }, _, to) => body.kind === 'appended' || to === second;
  const command = leader.run(1);
  world.pass(20);
  assert.equal((leader.store | second.store | third.store) & command.write, 0n);
  world.heal();
  world.kill(leader);
  write(world, 50);
  assert.deepEqual([world.serving?.id, second.store & command.write], [second.id, command.write]);
});

test('a short log of a later ballot goes before a long one of an earlier ballot', () => {
  const world = group(3);
  const [first, second, third] = world.nodes;
  third.log.mayStand = false;
  world.cutOff(first);
  const dropped = first.run(1).write | first.run(1).write | first.run(1).write;
  write(world, ELECTION_TIMEOUT_MS);
  world.cutOff(second);
  world.kill(second);
  world.until('the first voter serves again', 2 * ELECTION_TIMEOUT_MS, () => first.isServing && first.lead!.ballot > 3);
  world.heal();
  expectRest(world);
  assert.equal(first.store & dropped, 0n);
});

test('an entry stays in the log until a majority has it in its store on disk', () => {
  const world = group(3);
  for (const node of world.nodes.slice(1)) node.syncMs = () => 5000;
  write(world, 10);
  world.pass(1000);
  for (const node of world.nodes) node.cutPower();
  assert.deepEqual(
    world.nodes.map(({ disk }) => disk.entries.length),
    [1, 1, 1],
  );
  for (const node of world.nodes) node.syncMs = () => 2;
  world.heal();
  expectRest(world);
});

test('a voter that has missed settled entries is not up to date until it has run anti-entropy', () => {
  const world = group(3);
  const [leader, , third] = world.nodes;
  world.cutOff(third);
  write(world, 10);
  world.pass(500);
  world.heal();
  world.until('it finds the gap', 2 * HEARTBEAT_MS, () => !third.log.head.isWhole);
  assert.notEqual(third.store, leader.store);
  expectRest(world);
});

test('a voter whose disk is far behind is sent no more entries until it has caught up', () => {
  const world = group(3);
  const third = world.nodes[2];
  third.saveMs = () => 500;
  for (let i = 0; i < 10; i++) write(world, 10, LARGE_BYTES);
  assert.equal(third.log.bytes, 2 * LARGE_BYTES);
  expectRest(world);
});

test('a voter whose store is far behind drops the settled entries, and catches up by anti-entropy', () => {
  const world = group(3);
  const third = world.nodes[2];
  third.isApplying = false;
  for (let i = 0; i < 20; i++) {
    write(world, 10, LARGE_BYTES);
    world.pass(HEARTBEAT_MS);
    assert.ok(third.log.bytes <= 5 * LARGE_BYTES);
  }
  third.isApplying = true;
  expectRest(world);
});

test('a voter that was far behind is sent entries again, also if its last acknowledgement was lost', () => {
  const world = group(2);
  world.isLost = ({ body }) => body.kind === 'appended';
  const commands = [LARGE_BYTES, LARGE_BYTES, 1].map((bytes) => world.nodes[0].run(bytes));
  world.pass(20);
  world.heal();
  world.until('all are answered', 3 * HEARTBEAT_MS, () => commands.every(({ isAnswered }) => isAnswered));
  assert.equal(world.counts.ballots, 1);
});

// ---------------------------------------------------------------------- configurations

test('other voters take over with all keys, and the former ones need none', () => {
  const world = group(3, 3);
  const former = world.homes;
  world.homes = world.nodes.slice(3);
  world.until('the configuration ends', 200, () => former.every(({ log }) => !log.isVoter));
  for (const node of former) node.dropStrays();
  write(world, 200);
  expectRest(world);
  assert.deepEqual(
    former.map(({ store }) => store),
    [0n, 0n, 0n],
  );
});

test('an emptied disk has no vote until a new configuration includes it', () => {
  const world = group(3);
  const [first, second, third] = world.nodes;
  world.cutOff(third);
  write(world, 10);
  second.emptyDisk(99);
  world.kill(first);
  world.heal();
  world.cutOff(first);
  world.pass(5000);
  assert.deepEqual([world.counts.ballots, second.log.head.configuration.n, second.log.isVoter], [1, 1, false]);
  world.heal();
  expectRest(world);
  assert.equal(second.log.head.configuration.n, 2);
});

test('the store of a new voter does not count until its disk knows that it is one', () => {
  const world = group(3, 1);
  const [first, second, , newcomer] = world.nodes;
  newcomer.saveMs = () => 60_000;
  world.homes = [first, second, newcomer];
  world.until('the next configuration is served', 500, () => first.isServing && newcomer.log.isVoter);
  second.syncMs = () => 60_000;
  write(world, 10);
  world.pass(1000);
  // Under a new ballot, a voter that has restarted drops the settled entries from its log.
  second.cutPower();
  second.isUp = true;
  first.act((log) => log.stepDown(first.id));
  world.pass(100);
  for (const node of [first, second, newcomer]) {
    node.cutPower();
    node.saveMs = node.syncMs = () => 2;
  }
  newcomer.isUp = second.isUp = true;
  newcomer.dropStrays();
  assert.equal(newcomer.store, 0n);
  write(world, RECOVERY_MS);
});

test('a forced configuration keeps all entries of its voter, except one that names other voters', () => {
  const world = group(3);
  const [{ log }] = world.nodes;
  const entry = { kind: 'floors', floors: [7] } as const;
  const index = log.propose(entry);
  log.propose({ kind: 'configuration', configuration: { ...log.head.configuration, n: 2 } });
  log.forceConfiguration({ n: 1000, voters: [{ id: log.self, disk: log.head.disk }], list: 1 });
  log.tick();
  while (log.takeSave() !== null) log.onSaved();
  assert.deepEqual([log.isEstablished, log.head.configuration.n, log.decided, log.last], [true, 1000, index, index]);
  assert.equal(log.entryAt(index), entry);
});
