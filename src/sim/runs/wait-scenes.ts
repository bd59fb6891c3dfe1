/**
 * Short scenes that make a command wait for the reasons that a short random run seldom has (`connection/wait-reasons`).
 * `npm run sim:compare` compares their digests, so that a refactoring is checked on every kind of wait.
 */
import assert from 'node:assert/strict';
import { timesWaited, type WaitReason } from '../../connection/wait-reasons.ts';
import { type ClusterOptions, type Machine, SimCluster } from '../cluster.ts';
import { withLimits } from '../faults/limits.ts';
import type { DiskPart } from '../world/disk.ts';
import { CALM } from '../world/network.ts';

/** A command that was sent this many ms ago has run, or has begun to wait. */
const STEP_MS = 30;
const TIMEOUT_MS = 10_000;
/** The nodes of a new cluster are in sync after this many ms, and then write without a quorum read. */
const SYNC_MS = 3000;
const HUGE = 'x'.repeat(2000);

class Stage extends SimCluster {
  private readonly sent: Promise<string>[] = [];

  get first(): Machine {
    return this.machines[0];
  }

  /** Sends a command on a new connection. Returns its reply, or else the kind of its failure. */
  async call(line: string, at = this.first): Promise<string> {
    const outcome = await this.client().call(at.address, line.split(' '), TIMEOUT_MS);
    return outcome.kind === 'ok' ? String(outcome.reply) : outcome.kind;
  }

  /** Sends a command and lets it begin. `expect` checks its reply. */
  async send(line: string, at = this.first): Promise<void> {
    this.sent.push(this.call(line, at));
    await this.time.sleep(STEP_MS);
  }

  async expect(...replies: string[]): Promise<void> {
    assert.deepEqual(await Promise.all(this.sent.splice(0)), replies);
  }

  /** Sends commands to the first node while a part of its disk hangs. */
  async sendDuringHang(part: DiskPart, ...lines: string[]): Promise<void> {
    this.first.disk.hang = { parts: [part], onlySyncs: false };
    for (const line of lines) await this.send(line);
    this.first.disk.endHang();
  }

  /** Runs commands, and then moves all keys out of the first node's memory. */
  async writeToDisk(...lines: string[]): Promise<void> {
    for (const line of lines) await this.call(line);
    await this.first.server!.store.reload();
  }

  /** Returns a key that the first node coordinates. */
  ownKey(): string {
    const { keys, routing } = this.first.server!;
    const isOwn = (key: string) => routing!.cluster.routeOf(keys.groups.slotOf(key)).coordinator === null;
    return Array.from({ length: 100 }, (_, i) => `k${i}`).find(isOwn)!;
  }

  /** Delays what the other nodes send to the first. */
  setDelayed(isDelayed: boolean): void {
    for (const { host } of this.machines.slice(1)) this.network[isDelayed ? 'clog' : 'unclog'](host, this.first.host);
  }
}

/** Has the replicas reject a write of the first node, while more writes to its key arrive there. */
async function rejectWrite(s: Stage): Promise<void> {
  await s.time.sleep(SYNC_MS);
  const key = s.ownKey();
  const [first, ...others] = s.machines;
  // Slow links make the rerun last, so that later commands meet it.
  for (const { host } of others)
    s.network.setFaults(first.host, host, { ...CALM, delay: { kind: 'uniform', min: 5, max: 6 } });
  // The others take the key over, so they reject the first node's write when it arrives.
  for (const { host } of others) s.network.clog(first.host, host);
  s.setDelayed(true);
  const replies = [s.call(`INCR ${key}`), s.call(`INCR ${key}`, others[0])];
  await replies[1];
  s.setDelayed(false);
  for (const { host } of others) s.network.unclog(first.host, host);
  for (; replies.length < 100; await s.time.sleep(1)) replies.push(s.call(`INCR ${key}`));
  const numbers = (await Promise.all(replies)).map(Number).sort((a, b) => a - b);
  assert.deepEqual(
    numbers,
    replies.map((_, i) => i + 1),
  );
  await s.call(`DEL ${key}`);
}

interface WaitScene {
  reaches: readonly WaitReason[];
  options: Omit<ClusterOptions, 'seed'>;
  play(stage: Stage): Promise<void>;
}

export const WAIT_SCENES: readonly WaitScene[] = [
  {
    reaches: ['pause'],
    options: { nodes: 1 },
    async play(s) {
      for (const line of ['CLIENT PAUSE 200 WRITE', 'INCR k', 'GET k']) await s.send(line);
      await s.expect('OK', '1', 'null');
    },
  },
  {
    reaches: ['woken_client'],
    options: { nodes: 1 },
    async play(s) {
      await s.send('BLMOVE from to LEFT LEFT 0');
      await s.writeToDisk('RPUSH to old');
      await s.sendDuringHang('reads', 'RPUSH from new', 'LPOP from');
      await s.expect('new', '1', 'null');
    },
  },
  {
    reaches: ['held_key'],
    options: { nodes: 1 },
    async play(s) {
      await s.writeToDisk('MSET weight:a 2 weight:b 1');
      await s.call('RPUSH list a b');
      await s.sendDuringHang('reads', 'SORT list BY weight:*', 'RPUSH list c');
      await s.expect('b,a', '3');
    },
  },
  {
    reaches: ['memory', 'turn'],
    options: { nodes: 1 },
    async play(s) {
      await s.writeToDisk('SET k x');
      s.first.server!.keys.accounts.hugeBytes = HUGE.length / 2;
      // Both writes continue when the key is loaded, and the first one fills the journal's buffer.
      await withLimits({ 'journal-unwritten-bytes': HUGE.length / 2 }, async () => {
        await s.sendDuringHang('reads', `APPEND k ${HUGE}`, `APPEND k ${HUGE}`);
        await s.expect('2001', '4001');
      });
      assert.equal(await s.call('COPY k copy'), '1');
    },
  },
  {
    reaches: ['checkpoint'],
    options: { nodes: 1 },
    async play(s) {
      const { engine, journal } = s.first.server!.store;
      await s.call('SET k x');
      // The disk is full now, and has room again when the node looks after its checkpoint.
      engine.keepRoom = async () => ({ reserved: 0, free: 0 });
      await journal.checkFreeSpace();
      engine.keepRoom = () => s.time.sleep(STEP_MS).then(() => ({ reserved: 0, free: 2 ** 30 }));
      assert.equal(await s.call('DEL k'), '1');
    },
  },
  {
    reaches: ['stop'],
    options: { nodes: 1 },
    async play(s) {
      await s.writeToDisk('SET k 1');
      // The key is loaded while the stopping node waits for its journal.
      const { disk } = s.first;
      disk.hang = { parts: ['journal', 'reads'], onlySyncs: false };
      for (const line of ['SET other 1', 'INCR k']) await s.send(line);
      const stopped = s.stop(s.first);
      await s.time.sleep(2000);
      disk.endHang();
      disk.hang = { parts: ['journal', 'rows'], onlySyncs: false };
      await s.time.sleep(STEP_MS);
      disk.endHang();
      await stopped;
      await s.expect('OK', 'unknown');
      await s.start(s.first);
      assert.equal(await s.call('GET k'), '1');
    },
  },
  {
    reaches: ['handover'],
    options: { nodes: 3 },
    async play(s) {
      const key = s.ownKey();
      s.setDelayed(true);
      await s.send(`INCR ${key}`);
      const stopped = s.stop(s.first);
      await s.time.sleep(STEP_MS);
      await s.send(`INCR ${key}`, s.machines[1]);
      s.setDelayed(false);
      await s.expect('1', '2');
      await stopped;
    },
  },
  {
    reaches: ['read_lease'],
    options: { nodes: 3, settings: [['cluster-coordinators', 'one']] },
    async play(s) {
      await s.time.sleep(SYNC_MS);
      const [lead, replica] = s.homes('k');
      for (const line of ['GET k', 'GET k', 'GET k']) await s.send(line, lead);
      await s.send('FLUSHALL', replica);
      await s.expect('null', 'null', 'null', 'OK');
    },
  },
  {
    reaches: ['undecided_write', 'rerun'],
    options: { nodes: 3 },
    async play(s) {
      // In about a third of the rounds, no other command meets the rerun.
      for (const before = timesWaited.rerun; timesWaited.rerun === before;) await rejectWrite(s);
    },
  },
];

/** Plays a scene, and returns its digest. Throws if a reply is wrong, or if a command still waits at the end. */
export async function playWaitScene(scene: WaitScene, seed: number, print?: ClusterOptions['print']): Promise<string> {
  const stage = new Stage({ ...scene.options, seed, print, hasDigest: true });
  await stage.play(async () => {
    await scene.play(stage);
    for (const gauges of stage.gauges().values()) assert.equal(gauges['waiting commands'], 0);
  });
  return stage.trace.digest()!;
}
