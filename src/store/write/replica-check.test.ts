// @isolation simulated
/** Tests when a replica reports that it differs from the coordinator of a write. */
import assert from 'node:assert/strict';
import { test } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

for (const command of ['HSET k f', 'SADD k', 'INCRBY k', 'RPUSH k'])
  test(`a replica reports a gap, but not a write that a repair has overtaken: ${command}`, async () => {
    const time = new VirtualTime();
    const open = (seed: number) => time.until(Side.open(seed, time), 1000);
    const [coordinator, repaired, behind] = [await open(1), await open(2), await open(3)];
    const bases = [1, 2, 3].map((n) => {
      const basis = coordinator.state('k').context.hash();
      coordinator.run(`${command} ${n}`);
      return basis;
    });
    for (const event of coordinator.made) repaired.receive(event);
    assert.deepEqual(
      coordinator.made.map((event, i) => repaired.apply(event, bases[i])),
      [true, true, true],
    );
    assert.equal(behind.apply(coordinator.made[1], bases[1]), false);
  });
