// @isolation simulated @quick
/**
 * The laws of a log, on simulated files: a crash at any step keeps what was acknowledged and is never taken for damage,
 * and damage at any place is noticed or harmless.
 */
import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import { effort, SEED, test } from '../../sim/effort.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import { type Calls, SimFiles, SimFolder, SimPlainFile } from '../../sim/world/log-files.ts';
import { planted } from '../../sim/world/planted.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { markName, recordFiles } from './format.ts';
import { GroupLogs } from './group-logs.ts';
import { LogBuilder } from './log-builder.ts';
import { type Hole, RecordLog } from './record-log.ts';

const SMALL_FILES = { 'log-file-bytes': 1024 };
const RUNS = effort(150, 5000);
const NEVER = new Promise<never>(() => {});

/** One process. Its calls take a random number of turns, may fail, and stop for good when it dies. */
class Process implements Calls {
  failureShare = 0;
  private callsLeft: number;
  private readonly death = Promise.withResolvers<void>();
  private readonly random: SeededRandom;

  constructor(random: SeededRandom, calls = Number.POSITIVE_INFINITY) {
    this.random = random;
    this.callsLeft = calls;
  }

  /** Resolves when the process has died, or when its work has ended. */
  async run(work: () => Promise<unknown>): Promise<void> {
    await Promise.race([work(), this.death.promise]);
    this.callsLeft = -1;
    // The calls that were under way must not outlive the process.
    await setImmediate();
  }

  private async step(): Promise<void> {
    for (let turns = this.random.int(6); turns > 0; turns--) await null;
    if (this.callsLeft-- > 0) return;
    this.death.resolve();
    await NEVER;
  }

  async read<T>(effect: () => T): Promise<T> {
    await this.step();
    const result = effect();
    await this.step();
    return result;
  }

  /** A call that fails may have had its effect. */
  write<T>(_syncs: boolean, effect: () => T): Promise<T> {
    return this.read(() => this.mayFail(effect));
  }

  writeNow(effect: () => void): void {
    if (this.callsLeft >= 0) this.mayFail(effect);
  }

  private mayFail<T>(effect: () => T): T {
    if (this.random.next() >= this.failureShare) return effect();
    if (this.random.next() < 0.5) effect();
    throw new Error('EIO');
  }

  isQuick(): boolean {
    return this.callsLeft > 0;
  }
}

const retried = async (work: () => Promise<void>): Promise<void> => work().catch(() => retried(work));

/** Reads a log as a new process does. */
async function open(files: SimFiles, random: SeededRandom, process = new Process(random)) {
  const log = new RecordLog(new SimFolder(() => files, process), 'log', random);
  const [records, holes] = [new Map<number, string>(), [] as Hole[]];
  const order: number[] = [];
  await log.read(
    ({ number, bytes }) => {
      records.set(number, String(bytes));
      order.push(number);
    },
    async (hole) => void holes.push(hole),
  );
  return { log, records, order, holes };
}

/** Lets several processes write to one log, and ends each with a kill or a power cut. Resolves with the holes found. */
async function crashes(seed: number): Promise<number> {
  const random = new SeededRandom(seed);
  const files = new SimFiles();
  const written = new Map<number, string>();
  /** What must be there: after a kill, after a power cut, and from where. A drop that has begun may have taken effect. */
  const known = { stored: 0, synced: 0, dropped: 0, mayBeDropped: 0, holes: 0 };
  for (let life = 0; life < 6; life++) {
    const process = new Process(random, life === 5 ? Number.POSITIVE_INFINITY : random.int(400));
    await process.run(async () => {
      const { log, records, order, holes } = await open(files, random, process);
      assert.ok(!holes.some(({ isDamage }) => isDamage), 'a crash is taken for damage');
      assert.ok(log.last >= known.stored, `record ${known.stored} is lost`);
      assert.ok(log.dropped >= known.dropped && log.dropped <= known.mayBeDropped, 'the log begins elsewhere');
      assert.deepEqual(
        order,
        Array.from({ length: log.last - log.dropped }, (_, i) => log.dropped + 1 + i),
      );
      for (const [number, text] of records) assert.equal(text, written.get(number));
      known.holes += holes.length;
      known.stored = known.synced = log.last;
      if (life === 5) return;
      process.failureShare = random.pick([0, 0, 0.05]);
      for (;;) {
        if (random.int(10) === 0) log.syncsEach = !log.syncsEach;
        const number = log.last + 1;
        const bytes = Buffer.alloc(random.pick([20, 91, 91, 91, 300, 3000]), `<${life} ${number}>`);
        written.set(number, String(bytes));
        const isStored = random.next() < 0.5 && log.appendNow(number, bytes, bytes.length);
        if (!isStored) await retried(() => log.append(number, [bytes.subarray(0, 5), bytes.subarray(5)]));
        known.stored = number;
        if (log.syncsEach) known.synced = number;
        const kind = random.int(12);
        if (kind === 0)
          void log.sync().then(
            () => (known.synced = Math.max(known.synced, number)),
            () => {},
          );
        if (kind === 3) for (const file of files.listing.values()) if (log.last === known.synced) file.evict();
        if (kind === 2) void log.fit(4096, random.next() < 0.7).catch(() => {});
        if (kind !== 1) continue;
        const upTo = number - random.int(3);
        known.mayBeDropped = Math.max(known.mayBeDropped, upTo);
        void log.drop(upTo).then(
          () => (known.dropped = Math.max(known.dropped, upTo)),
          () => {},
        );
      }
    });
    if (random.next() < 0.3) continue;
    files.powerCut(random);
    known.stored = known.synced;
  }
  return known.holes;
}

async function manyCrashes(): Promise<void> {
  let holes = 0;
  for (let run = 0; run < RUNS; run++) holes += await withLimits(SMALL_FILES, () => crashes(SEED * RUNS + run));
  assert.ok(holes > 0, 'no power cut has left a hole');
}

test('a kill or a power cut at any step keeps what was acknowledged, and is no damage', manyCrashes);

test('the planted bug repliesBeforeSync loses a record', () =>
  assert.rejects(planted('repliesBeforeSync', manyCrashes), /is lost/));

test('the planted bug readsReusedFiles brings old records back', () =>
  assert.rejects(planted('readsReusedFiles', manyCrashes), assert.AssertionError));

const HARMS: Record<string, (files: SimFiles, name: string, random: SeededRandom) => void> = {
  'a flipped bit': (files, name, random) => {
    const file = files.listing.get(name)!;
    const at = random.int(Math.max(1, file.size));
    file.write(Buffer.of((file.read(at, 1)[0] ?? 0) ^ (1 << random.int(8))), at);
  },
  zeros: (files, name, random) => files.listing.get(name)!.write(Buffer.alloc(random.int(600)), random.int(900)),
  garbage: (files, name, random) => files.listing.get(name)!.write(random.bytes(random.int(600)), random.int(900)),
  'a copied stretch': (files, name, random) => {
    const file = files.listing.get(name)!;
    file.write(file.read(random.int(600), 400), random.int(600));
  },
  'a lost end': (files, name, random) => files.listing.get(name)!.truncate(random.int(900)),
  'a lost file': (files, name) => void files.listing.delete(name),
};

for (const [harm, inflict] of Object.entries(HARMS))
  test(`${harm} in any file is reported once, or changes no record`, () =>
    withLimits(SMALL_FILES, async () => {
      const outcomes = new Set<boolean>();
      for (let run = 0; run < RUNS; run++) {
        const random = new SeededRandom(SEED * RUNS + run);
        const [files, process] = [new SimFiles(), new Process(random)];
        const { log } = await open(files, random, process);
        const textOf = (number: number) => `<${number}>`.repeat(1 + (number % 30));
        const [count, dropped] = [40 + random.int(20), random.int(30)];
        log.syncsEach = random.next() < 0.5;
        for (let number = 1; number <= count; number++) {
          await log.append(number, [Buffer.from(textOf(number))]);
          if (number === 30) await log.drop(dropped);
        }
        await process.run(() => log.sync());
        inflict(files, random.pick([...files.listing.keys()]), random);
        const { records, order, holes } = await open(files, random);
        const live = order.filter((number) => number > dropped);
        assert.deepEqual(
          live,
          Array.from(live, (_, i) => dropped + 1 + i),
        );
        for (const [number, text] of records) assert.equal(text, textOf(number));
        const isWhole = live.length === count - dropped;
        assert.deepEqual(
          holes.map(({ isDamage }) => isDamage),
          isWhole ? [] : [true],
        );
        outcomes.add(isWhole);
        const again = await open(files, random);
        assert.deepEqual([again.holes, again.order.filter((number) => number > dropped)], [[], live]);
      }
      assert.equal(outcomes.size, 2);
    }));

/** Returns a log of the records 1 to 9, whose fsync has failed for all but the first three. */
async function afterFailedSync() {
  const [random, files] = [new SeededRandom(SEED), new SimFiles()];
  const process = new Process(random);
  const { log } = await open(files, random, process);
  const failures: Error[] = [];
  log.onSyncFailure = (error) => failures.push(error);
  for (let number = 1; number <= 9; number++) {
    await log.append(number, [Buffer.alloc(300, `<${number}>`)]);
    if (number === 3) await log.sync();
  }
  const file = files.listing.get(log.files[0].name)!;
  file.sync = () => assert.fail('EIO');
  await assert.rejects(log.sync(), /EIO/);
  assert.equal(failures.length, 1);
  return { random, files, log, file, mend: () => Reflect.deleteProperty(file, 'sync') };
}
const NINE = [1, 2, 3, 4, 5, 6, 7, 8, 9];

test('after a failed fsync, the log neither reads, syncs nor reuses that file, and loses no record', async () => {
  const { random, files, log, file, mend } = await afterFailedSync();
  file.evict();
  file.read = () => assert.fail('the file is read');
  file.truncate = () => assert.fail('EIO');
  await log.sync();
  await log.append(10, [Buffer.from('later')]);
  await log.sync();
  Reflect.deleteProperty(file, 'read');
  const copied: number[] = [];
  await log.read(({ number }) => void copied.push(number), assert.fail as never);
  assert.deepEqual(copied, [...NINE, 10]);
  mend();
  files.powerCut(random);
  const { order, holes } = await open(files.copy(), random);
  assert.deepEqual([order, holes], [[...NINE, 10], []]);
  await log.drop(10);
  assert.ok(![...files.listing.values()].includes(file));
});

test('a start after a failed fsync stores the records that only the cache has', async () => {
  const { random, files, mend } = await afterFailedSync();
  mend();
  assert.deepEqual((await open(files, random)).order, NINE);
  files.powerCut(random);
  const { order, holes } = await open(files, random);
  assert.deepEqual([order, holes], [NINE, []]);
});

for (const isSynced of [false, true])
  test(`an end that can't be read ${isSynced ? 'stops a start if it was synced' : 'is torn'}`, async () => {
    const [random, files] = [new SeededRandom(SEED), new SimFiles()];
    const { log } = await open(files, random);
    await log.append(1, [Buffer.alloc(100)]);
    await log.sync();
    await log.append(2, [Buffer.alloc(10_000, 'x')]);
    if (isSynced) await log.sync();
    const file = files.listing.get(log.files[0].name)!;
    const [read, { size }] = [file.read.bind(file), file];
    file.read = (at, length) => (Math.min(at + length, file.size) > 4096 ? assert.fail('EIO') : read(at, length));
    if (isSynced) {
      await assert.rejects(open(files, random), /EIO/);
      return assert.equal(file.size, size);
    }
    const { order, holes } = await open(files, random);
    assert.deepEqual(
      [order, holes.map(({ isDamage, isUnreadable }) => [isDamage, isUnreadable])],
      [[1], [[false, true]]],
    );
    assert.deepEqual((await open(files, random)).holes, []);
  });

for (const what of ['mark', 'folder'])
  test(`a failed fsync of the ${what} is reported, and every sync fails until that works again`, async () => {
    const [random, files] = [new SeededRandom(SEED), new SimFiles()];
    const { log } = await open(files, random);
    const failed = Promise.withResolvers<Error>();
    log.onSyncFailure = failed.resolve;
    await log.append(1, [Buffer.alloc(100)]);
    const target = what === 'mark' ? files.listing.get(markName('log'))! : files;
    target.sync = () => assert.fail('EIO');
    await log.append(2, [Buffer.alloc(40_000)]);
    await log.drop(1).catch(() => {});
    await failed.promise;
    await assert.rejects(log.sync(), /EIO/);
    Reflect.deleteProperty(target, 'sync');
    await log.sync();
    files.powerCut(random);
    assert.equal((await open(files, random)).order.at(-1), 2);
  });

const ROTATIONS: Record<string, (files: SimFiles, name: string) => void> = {
  deleted: (files, name) => files.listing.delete(name),
  'replaced by an empty one': (files, name) => files.listing.set(name, new SimPlainFile()),
  'replaced by a copy': (files, name) => files.listing.set(name, files.listing.get(name)!.copy()),
  emptied: (files, name) => files.listing.get(name)!.truncate(0),
};

for (const [how, rotate] of Object.entries(ROTATIONS))
  test(`a file that is ${how} is noticed, with or without later records`, () =>
    withLimits(SMALL_FILES, async () => {
      for (const [index, appends] of [0, -1].flatMap((index) => [0, 1, 20].map((appends) => [index, appends]))) {
        const [random, files] = [new SeededRandom(SEED), new SimFiles()];
        const { log } = await open(files, random);
        const append = () => log.append(log.last + 1, [Buffer.alloc(100)]);
        for (let i = 0; i < 30; i++) {
          await append();
          assert.equal((await Promise.all([log.findLostFile(), log.drop(i - 20)]))[0], null);
        }
        const { name } = log.files.at(index)!;
        rotate(files, name);
        for (let i = 0; i < appends; i++) await append();
        assert.equal(await log.findLostFile(), name);
        await log.leaveFiles();
        await log.drop(log.last);
        const again = await open(files, random);
        assert.deepEqual([again.holes, again.log.last], [[], log.last]);
      }
    }));

test('no append changes only a part of a page that the file had before', async () => {
  const [random, files] = [new SeededRandom(SEED), new SimFiles()];
  const { log } = await open(files, random);
  const pagesOf = new Map<SimPlainFile, Set<number>>();
  let reusedPages = 0;
  await withLimits({ 'log-file-bytes': 64 * 1024 }, async () => {
    for (let number = 1; number <= 600; number++) {
      log.syncsEach = number > 400;
      const bytes = Buffer.alloc(random.pick([10, 700, 4000, 20_000]));
      if (random.next() < 0.5 || !log.appendNow(number, bytes, bytes.length)) await log.append(number, [bytes]);
      if (number % 10 === 0) await log.drop(number);
      for (const file of files.listing.values()) {
        if (pagesOf.has(file) || file === files.listing.get(markName('log'))) continue;
        const [cached, write] = [new Set<number>(), file.write.bind(file)];
        pagesOf.set(file, cached);
        file.write = (bytes, at) => {
          if (at === 0) cached.clear();
          const [end, page] = [at + bytes.length, Math.floor((at + bytes.length - 1) / 4096)];
          if (end < file.size && at < page * 4096 + 1 && !cached.has(page)) {
            assert.equal(end % 4096, 0);
            reusedPages++;
          }
          cached.add(page);
          write(bytes, at);
        };
      }
    }
  });
  assert.ok(reusedPages > 100);
});

test('64 busy groups share each synced write', async () => {
  const [random, files] = [new SeededRandom(SEED), new SimFiles()];
  const process = new Process(random);
  const logs = new GroupLogs(new SimFolder(() => files, process), random);
  await logs.read();
  await logs.append({ group: 'first', seq: 1, bytes: Buffer.alloc(1) }, 1);
  const write = process.write.bind(process);
  let syncs = 0;
  process.write = async (isSynced, effect) => {
    if (isSynced) syncs++;
    await setImmediate();
    return write(isSynced, effect);
  };
  const save = async (group: string) => {
    for (let seq = 1; seq <= 5; seq++) {
      for (let turns = random.int(20); turns > 0; turns--) await null;
      await logs.append({ group, seq, bytes: Buffer.from(`${group} ${seq}`) }, 1);
    }
  };
  await Promise.all(Array.from({ length: 64 }, (_, i) => save(`g${i}`)));
  // A group that misses one write is in the next.
  assert.ok(syncs <= 2 * 5, `320 steps took ${syncs} synced writes`);
  files.powerCut(random);
  assert.equal((await new GroupLogs(new SimFolder(() => files, process), random).read()).length, 1 + 320);
});

test('without the mark, a later record still proves damage', async () => {
  const [random, files] = [new SeededRandom(SEED), new SimFiles()];
  const { log } = await open(files, random);
  log.syncsEach = true;
  for (const number of [1, 2, 3]) await log.append(number, [Buffer.from(`<record ${number}>`)]);
  files.listing.delete(markName('log'));
  const [file] = files.listing.values();
  file.write(Buffer.from('!'), file.read(0, file.size).indexOf('record 2'));
  const { order, holes } = await open(files, random);
  assert.deepEqual([order, holes.map(({ isDamage, recordsBehind }) => [isDamage, recordsBehind])], [[1], [[true, 1]]]);
});

test('files that have all been emptied are damage', async () => {
  const [random, files] = [new SeededRandom(SEED), new SimFiles()];
  await (await open(files, random)).log.append(1, [Buffer.from('record')]);
  for (const file of files.listing.values()) file.truncate(0);
  for (const expected of [[true], []])
    assert.deepEqual(
      (await open(files, random)).holes.map(({ isDamage }) => isDamage),
      expected,
    );
});

test('a kill at any step of making an empty log is no damage', async () => {
  const random = new SeededRandom(SEED);
  for (let calls = 0; calls < 20; calls++) {
    const [files, process] = [new SimFiles(), new Process(random, calls)];
    await process.run(() => new LogBuilder(new SimFolder(() => files, process), 'log', random).finish(0));
    assert.deepEqual((await open(files, random)).holes, []);
  }
});

test('a small log takes little room, and a busy one uses its files again', async () => {
  const [random, files] = [new SeededRandom(SEED), new SimFiles()];
  const { log } = await open(files, random);
  log.syncsEach = true;
  await log.append(1, [Buffer.alloc(100)]);
  assert.ok(files.bytes < 200);
  const used = new Set<unknown>();
  await withLimits({ 'log-file-bytes': 4096 }, async () => {
    for (let number = 2; number <= 2000; number++) {
      await log.append(number, [Buffer.alloc(100)]);
      if (number % 40 === 0) await log.drop(number);
      for (const file of files.listing.values()) used.add(file);
    }
    assert.ok(recordFiles('log', [...files.listing.keys()]).at(-1)!.serial > 50);
    assert.ok(used.size < 10, `${used.size} files were made`);
    await log.append(2001, [Buffer.alloc(100_000)]);
    await log.drop(2001);
    await log.fit(4096, false);
    assert.ok(files.bytes < 10_000, `${files.bytes} bytes stay on a full disk`);
  });
});

test("the groups' logs keep every live step through crashes, and an idle group holds no old file", () =>
  withLimits(SMALL_FILES, async () => {
    for (let run = 0; run < RUNS / 3; run++) {
      const random = new SeededRandom(SEED * RUNS + run);
      const files = new SimFiles();
      const bytesOf = (group: string, seq: number) => Buffer.alloc(60, `${group} ${seq}`);
      const keepFromOf = (seq: number) => Math.max(1, seq - (seq % 4));
      const saved = new Map([
        ['idle', 0],
        ['a', 0],
        ['b', 0],
      ]);
      for (let life = 0; life < 4; life++) {
        const process = new Process(random, 300 + random.int(1500));
        await process.run(async () => {
          const logs = new GroupLogs(new SimFolder(() => files, process), random);
          const found = Map.groupBy(await logs.read(), ({ group }) => group);
          for (const [group, seq] of saved) {
            const steps = found.get(group) ?? [];
            const last = steps.at(-1)?.seq ?? 0;
            assert.ok(last === seq || last === seq + 1, `${group} ends at ${last}, and has saved ${seq}`);
            assert.equal(steps.length, last === 0 ? 0 : last - keepFromOf(last) + 1);
            for (const step of steps) assert.deepEqual(step.bytes, bytesOf(group, step.seq));
            saved.set(group, last);
          }
          process.failureShare = random.pick([0, 0.02]);
          const save = async (group: string) => {
            for (let seq = saved.get(group)! + 1; group !== 'idle' || seq <= 2; saved.set(group, seq++)) {
              await retried(() => logs.append({ group, seq, bytes: bytesOf(group, seq) }, keepFromOf(seq)));
              assert.ok(process.failureShare > 0 || logs.log.files.length < 20, 'the files do not pile up');
            }
          };
          await Promise.all([...saved.keys()].map(save));
        });
        if (random.next() < 0.7) files.powerCut(random);
      }
    }
  }));
