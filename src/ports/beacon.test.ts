// @isolation simulated @quick
/** The beacon's loop wakes rarely beside a working main thread, and signals soon after that thread blocks. */
import assert from 'node:assert/strict';
import { test } from '../sim/effort.ts';
import { VirtualTime } from '../sim/world/time.ts';
import { BEACON_MS, BeaconLoop, CELL_COUNT, IS_DOZING, PULSED_AT } from './beacon.ts';
import { DOZE_MS } from './clock.ts';

const AWAKE_PULSE_MS = 20;
/** The loop's clock passes 2^31 ms during each test, where the time in a cell wraps around. */
const UPTIME_MS = 2 ** 31 - 500;

/** Starts a loop beside a main thread that pulses, and lets both run for a second. */
async function start(isDozing: boolean) {
  const time = new VirtualTime();
  const beganAt = time.monotonic();
  const clock = { now: () => time.now(), monotonic: () => time.monotonic() - beganAt + UPTIME_MS };
  const cells = new Int32Array(CELL_COUNT);
  const seen = { checks: 0, hasSignalled: false };
  const pulse = (dozes: boolean) => {
    cells[PULSED_AT] = clock.monotonic();
    cells[IS_DOZING] = Number(dozes);
  };
  const connect = () => new Promise<never>(() => (seen.hasSignalled = true));
  const loop = new BeaconLoop(cells, { connect }, clock);
  loop.setPlan({ limitMs: 5000, tls: null, targets: [{ host: 'peer', port: 1, frame: 'busy' }] });
  pulse(isDozing);
  const pulses = time.every(isDozing ? DOZE_MS : AWAKE_PULSE_MS, () => pulse(isDozing));
  loop.start({
    after(ms, run) {
      seen.checks++;
      return time.after(ms, run);
    },
  });
  await time.advance(1000);
  return { time, seen, pulse, block: () => pulses.cancel() };
}

test('it checks once per beat of a dozing node, and not much more often while the node is awake', async () => {
  for (const isDozing of [true, false]) {
    const { time, seen } = await start(isDozing);
    seen.checks = 0;
    await time.advance(10_000);
    assert.ok(seen.checks <= (isDozing ? 100 : 125), `${seen.checks} checks`);
    assert.equal(seen.hasSignalled, false);
  }
});

for (const [what, isDozing, wakes, limitMs] of [
  ['a long script on a node that is awake', false, false, 2 * BEACON_MS],
  ['a long script that wakes a dozing node', true, true, 2 * BEACON_MS],
  ['a pause of a node that goes on dozing', true, false, DOZE_MS + BEACON_MS],
] as const)
  test(`${what} is signalled within ${limitMs} ms, at whichever moment it begins`, async () => {
    for (let phaseMs = 0; phaseMs < DOZE_MS; phaseMs += 3) {
      const { time, seen, pulse, block } = await start(isDozing);
      await time.advance(phaseMs);
      if (wakes) pulse(false);
      block();
      await time.advance(limitMs);
      assert.ok(seen.hasSignalled, `after ${phaseMs} ms`);
    }
  });
