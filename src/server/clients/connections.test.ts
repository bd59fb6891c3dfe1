// @isolation simulated
/** Tests what becomes of a client's waiting commands when the client closes its connection, or seems to be idle. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../sim/cluster.ts';
import { SLOW_DISK } from '../../sim/world/disk.ts';

const TIMEOUT_MS = 20_000;

class Scene extends SimCluster {
  /** Sends a pipeline on a new connection. Returns the replies, or the kinds of their failures. */
  async send(lines: string[], at = this.machines[0], client = this.client()) {
    const commands = lines.map((line) => line.split(' '));
    const outcomes = await client.pipeline(at.address, commands, TIMEOUT_MS);
    return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome.kind));
  }

  /** Sends `INCR cold` and further commands, and ends the connection while the first one waits for the disk. */
  async leaveDuringWait(lines: string[], how: 'half-close' | 'close and reset' | 'reset') {
    const [{ server, disk }] = this.machines;
    await this.send(['SET cold 0']);
    await server!.store.reload();
    disk.hang = { parts: ['reads'], onlySyncs: false };
    const client = this.client();
    const replies = this.send(['INCR cold', ...lines], this.machines[0], client);
    await this.time.sleep(50);
    const waiting = [...server!.clients.values()].find(({ suspension }) => suspension.isWaiting)!;
    if (how !== 'reset') client['connection']!.halfClose();
    await this.time.sleep(50);
    if (how !== 'half-close') waiting.connection.destroy();
    await this.time.sleep(50);
    disk.endHang();
    await this.time.sleep(500);
    assert.ok(waiting.isClosed);
    return replies;
  }

  /** Stops these machines while a pop of one of two elements waits for the disk, and its client has left. */
  async stopDuringPop(pop: string, stopping: Scene['machines']) {
    const [machine] = this.machines;
    const client = this.client();
    await this.send(['RPUSH q job', 'ZADD z 1 job'], machine, client);
    for (const { disk } of this.machines) disk.hang = { parts: ['journal'], onlySyncs: true };
    const replies = this.send([pop], machine, client);
    await this.time.sleep(50);
    client['connection']!.halfClose();
    await this.time.sleep(50);
    const stopped = Promise.all(stopping.map((each) => this.stop(each)));
    await this.time.sleep(400);
    for (const { disk } of this.machines) disk.endHang();
    await stopped;
    const warnings = machine.log!.last.filter((line) => line.includes('could not be put back')).length;
    await Promise.all(stopping.map((each) => this.start(each)));
    await this.time.sleep(5000);
    assert.deepEqual(await replies, ['unknown']);
    const [inList, inSet] = await this.send(['LLEN q', 'ZCARD z']);
    return { elements: Number(inList) + Number(inSet), warnings };
  }
}

function play(nodes: number, settings: [string, string][], steps: (s: Scene) => Promise<void>): Promise<void> {
  const s = new Scene({ seed: 1, nodes, settings });
  return s.play(() => steps(s));
}

for (const how of ['half-close', 'close and reset'] as const) {
  test(`a pipeline that waits runs to its end after a ${how}`, () =>
    play(1, [], async (s) => {
      await s.leaveDuringWait(['MULTI', 'INCR a', 'EXEC', 'INCR b'], how);
      assert.deepEqual(await s.send(['MGET cold a b']), [['1', '1', '1']]);
    }));

  for (const pop of ['BLPOP q 0', 'BLMOVE q taken LEFT LEFT 0', 'BLMPOP 5 1 q LEFT'])
    test(`${pop} does not block after a ${how}`, () =>
      play(1, [], async (s) => {
        const replies = await s.leaveDuringWait([pop, 'INCR later'], how);
        assert.deepEqual(replies, [how === 'half-close' ? 1 : 'unknown', 'unknown', 'unknown']);
        assert.deepEqual(await s.send(['RPUSH q job', 'LLEN q', 'GET later']), [1, 1, null]);
      }));

  test(`a command that meets CLIENT PAUSE after a ${how} never runs`, () =>
    play(1, [], async (s) => {
      await s.leaveDuringWait(['CLIENT PAUSE 100 WRITE', 'INCR later'], how);
      assert.deepEqual(await s.send(['GET later']), [null]);
    }));
}

for (const stop of ['a hold of all input', 'a freeze'])
  test(`${stop} that begins after a half-close drops nothing of the waiting pipeline`, () =>
    play(3, [], async (s) => {
      const [machine] = s.machines;
      await s.send(['SET {t}cold 0']);
      for (const { server } of s.machines) await server!.store.reload();
      for (const { disk } of s.machines) disk.hang = { parts: ['reads'], onlySyncs: false };
      const client = s.client();
      const replies = s.send(['DYNAMO PEEK {t}cold', 'INCR {t}later'], machine, client);
      await s.time.sleep(50);
      client['connection']!.halfClose();
      await s.time.sleep(50);
      const release = stop === 'a freeze' ? null : await machine.server!.drain.hold();
      if (release === null) {
        s.pause(machine);
        await s.time.sleep(2000);
        s.resume(machine);
        await s.time.sleep(30);
      }
      for (const { disk } of s.machines) disk.endHang();
      await s.time.sleep(50);
      release?.();
      assert.equal((await replies)[1], 1);
    }));

test('a blocking command that finds an element answers a client that has half-closed', () =>
  play(1, [], async (s) => {
    assert.deepEqual(await s.leaveDuringWait(['RPUSH q job', 'BLPOP q 0'], 'half-close'), [1, 1, ['q', 'job']]);
  }));

test('the waiting commands of a connection that has broken never run', () =>
  play(1, [], async (s) => {
    await s.leaveDuringWait(['INCR b'], 'reset');
    assert.deepEqual(await s.send(['MGET cold b']), [['0', null]]);
  }));

for (const nodes of [1, 3])
  test(`timeout spares a client between the end of its wait and its reply, with ${nodes} nodes`, () =>
    play(
      nodes,
      [
        ['timeout', '1'],
        ['appendfsync', 'always'],
      ],
      async (s) => {
        const queues = Array.from({ length: 120 }, (_, i) => `q${i}`);
        const popped = queues.map((queue) => s.send([`BLPOP ${queue} 0`]));
        await s.time.sleep(3000);
        // The replies wait for the journal, while the server looks for idle clients.
        for (const { disk } of s.machines) disk.times = SLOW_DISK;
        for (const queue of queues) {
          void s.send([`RPUSH ${queue} job`]);
          await s.time.sleep(7);
        }
        assert.deepEqual(
          await Promise.all(popped),
          queues.map((queue) => [[queue, 'job']]),
        );
        await s.time.sleep(2000);
        assert.equal(s.machines[0].server!.clients.size, 0);
      },
    ));

test('timeout spares a client whose command is at another node', () =>
  play(3, [['timeout', '1']], async (s) => {
    await s.time.sleep(3000);
    const [coordinator, other] = s.homes('k');
    await s.send(['CLIENT PAUSE 1800 WRITE'], coordinator);
    assert.deepEqual(await s.send(['INCR k'], other), [1]);
  }));

for (const nodes of [1, 3])
  test(`a half-close amid pipelined pops loses no element, with ${nodes} nodes`, () =>
    play(nodes, [['appendfsync', 'always']], async (s) => {
      for (const { disk } of s.machines) disk.times = SLOW_DISK;
      for (let delayMs = 0; delayMs < 60; delayMs += 5) {
        const client = s.client();
        await s.send(['DEL q', 'RPUSH q a b c d'], s.machines[0], client);
        const replies = s.send(['LPOP q', 'BLPOP q 0', 'BLPOP q 0'], s.machines[0], client);
        await s.time.sleep(delayMs);
        client['connection']!.halfClose();
        await s.time.sleep(2000);
        const taken = (await replies).flat().filter((word) => word !== 'q' && word !== 'unknown');
        assert.deepEqual([taken, ...(await s.send(['LRANGE q 0 -1']))].flat(), ['a', 'b', 'c', 'd']);
      }
    }));

for (const wait of ['WAIT 3 0', 'WAITAOF 0 3 0'])
  test(`the commands behind an abandoned ${wait} never run`, () =>
    play(3, [], async (s) => {
      const client = s.client();
      const replies = s.send(['SET k first', wait, 'SET k late'], s.machines[0], client);
      await s.time.sleep(1000);
      client['connection']!.halfClose();
      assert.equal((await replies)[2], 'unknown');
      assert.deepEqual(await s.send(['GET k']), ['first']);
    }));

const POPS = ['BLPOP q 0', 'BRPOP q 0', 'BLMPOP 0 1 q LEFT', 'BZPOPMIN z 0', 'BZPOPMAX z 0', 'BZMPOP 0 1 z MIN'];

for (const pop of POPS) {
  for (const nodes of [1, 3])
    test(`a stop puts back what ${pop} has taken for a client that has left, with ${nodes} nodes`, () =>
      play(nodes, [['appendfsync', 'always']], async (s) => {
        assert.deepEqual(await s.stopDuringPop(pop, [s.machines[0]]), { elements: 2, warnings: 0 });
      }));

  // The key's coordinator may have stopped before the element comes back.
  test(`a stop of three nodes puts back what ${pop} has taken, or warns`, () =>
    play(3, [['appendfsync', 'always']], async (s) => {
      const { elements, warnings } = await s.stopDuringPop(pop, s.machines);
      assert.equal(elements + warnings, 2);
    }));
}

for (const nodes of [1, 3])
  for (const command of [
    'BLMOVE q taken LEFT LEFT 0',
    'BRPOPLPUSH q taken 0',
    'XREAD BLOCK 0 STREAMS s 0',
    'XREADGROUP GROUP g c BLOCK 0 STREAMS s >',
  ])
    test(`${command} is answered after a half-close if it need not block, with ${nodes} nodes`, () =>
      play(nodes, [['appendfsync', 'always']], async (s) => {
        for (const { disk } of s.machines) disk.times = SLOW_DISK;
        const sendAndClose = async () => {
          const client = s.client();
          await s.send(['PING'], s.machines[0], client);
          const replies = s.send([command, 'INCR later'], s.machines[0], client);
          await s.time.sleep(0);
          client['connection']!.halfClose();
          return replies;
        };
        await s.send(['XGROUP CREATE s g 0 MKSTREAM']);
        assert.deepEqual(await sendAndClose(), ['unknown', 'unknown']);
        await s.send(['RPUSH q job', 'XADD s 1-1 job 1']);
        const [found, later] = await sendAndClose();
        assert.match(JSON.stringify(found), /job/);
        assert.equal(later, 1);
      }));

test('a BLMOVE that still waits for its key at a half-close never runs, not even after a pause', () =>
  play(1, [], async (s) => {
    const [machine] = s.machines;
    await s.send(['RPUSH q job']);
    await machine.server!.store.reload();
    machine.disk.hang = { parts: ['reads'], onlySyncs: false };
    const client = s.client();
    const replies = s.send(['BLMOVE q taken LEFT LEFT 0'], machine, client);
    await s.time.sleep(50);
    client['connection']!.halfClose();
    await s.send(['CLIENT PAUSE 1000 WRITE']);
    machine.disk.endHang();
    await s.time.sleep(2000);
    assert.deepEqual([await replies, await s.send(['LLEN q', 'LLEN taken'])], [['unknown'], [1, 0]]);
  }));
