import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Log } from '../../ports/log.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { ClockSkew, type ClockSkewDeps } from './clock-skew.ts';

test('a clock that differs is told of once, until it has been right again', async () => {
  const time = new VirtualTime();
  const told: string[] = [];
  const log = { warn: (_: object, message: string) => void told.push(message) } as unknown as Log;
  let ahead = 0;
  const call = async () => {
    const w = new ByteWriter(8);
    w.f64(time.now() + ahead);
    return new ByteReader(w.toBuffer());
  };
  const peers = { watchList: { neighbours: new Set([{ id: 'b', link: null }]) } };
  const clockSkew = new ClockSkew({
    ...{ clock: time, timers: time, log },
    ...({ peers, rpc: { on() {}, call } } as unknown as Pick<ClockSkewDeps, 'peers' | 'rpc'>),
  });
  clockSkew.start();
  for (const [seconds, lines] of [
    [1, 0],
    [600, 1],
    [600, 1],
    [0, 1],
    [-30, 2],
  ]) {
    ahead = seconds * 1000;
    await time.advance(20_000);
    assert.equal(told.length, lines, `${seconds} s`);
  }
  assert.match(told[0], /^the clock of another node is 600 s ahead of this one's: /);
  assert.match(told[1], /^the clock of another node is 30 s behind this one's: /);
  clockSkew.stop();
});
