// @isolation simulated
/** A member that is away holds back the tombstones of which it may have a copy, and no others. */
import assert from 'node:assert/strict';
import { REAP_AGE_MS } from '../../../cluster/repair/deps.ts';
import { LEDGER_MS } from '../../../cluster/repair/stray-ledger.ts';
import type { Machine } from '../../cluster.ts';
import { longTest } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const KEY = 'r0';
const REAPED_MS = REAP_AGE_MS + 6000;

interface Cast {
  s: Scene;
  homes: Machine[];
  /** It is no home of KEY, and has told all that it has no strays. */
  away: Machine;
}

/** @param before ends with `away` down. Then KEY is deleted */
async function play(isReaped: boolean, before: (cast: Cast) => Promise<void>): Promise<void> {
  const s = new Scene({ seed: 1, nodes: 4, partitions: 4, appendfsync: 'always' });
  await s.play(async () => {
    const homes = s.cluster.homes(KEY);
    const away = s.cluster.machines.find((m) => !homes.includes(m))!;
    await s.ask(homes[0], 'set', ['SET', KEY, 'first']);
    await s.sleep(2 * LEDGER_MS + 1000);
    await before({ s, homes, away });
    const own = keyOf(s, away);
    await s.ask(homes[0], 'set', ['SET', own, 'old']);
    for (const key of [KEY, own]) assert.equal((await s.ask(homes[0], 'del', ['DEL', key])).reply, '1');
    await s.sleep(REAPED_MS);
    assert.deepEqual(
      homes.map((m) => !s.has(m, KEY)),
      [isReaped, isReaped, isReaped],
    );
    assert.ok(homes.filter((m) => s.has(m, own)).length >= 2);
  });
}

/** A key that this machine coordinates. */
function keyOf(s: Scene, machine: Machine): string {
  const { ring } = s.parts(s.cluster.machines.find((m) => m !== machine)!);
  const ids = s.cluster.machines.flatMap((m) => (m === machine ? [] : [m.server!.nodeId]));
  const other = s.cluster.machines.find((m) => m !== machine)!;
  for (let i = 1; ; i++) {
    const p = other.server!.keys.partitionOf(s.place(other, `r${i}`).slot);
    if (!ids.includes(ring.homes(p)[0])) return `r${i}`;
  }
}

async function dieWithCopy({ s, away }: Cast): Promise<void> {
  await s.until('it has a copy', () => s.has(away, KEY));
  await away.server!.store.journal.flush();
  assert.ok(s.has(away, KEY));
  s.cluster.kill(away);
}

/** It goes on handing nothing over, since it does not reach all homes. */
async function keepStrays({ s, homes, away }: Cast): Promise<void> {
  s.cut(away, homes[2]);
  await s.until('it misses that home', () => !s.trusts(away, homes[2]));
}

const WAYS: Record<string, (cast: Cast) => Promise<unknown>> = {
  'has stood in': async ({ s, homes }) => {
    s.cut(homes[0], homes[1]);
    s.cluster.pause(homes[1]);
    await s.until('it is missed', () => !s.trusts(homes[0], homes[1]));
    await s.ask(homes[0], 'set', ['SET', KEY, 'second']);
  },
  'has borrowed the key': ({ s, away }) => s.cluster.ask(away, ['COPY', KEY, keyOf(s, away)]),
  'has read the key': ({ s, away }) => s.parts(away).reads.read(s.place(away, KEY), { r: 2, min: 1, timeoutMs: 0 }),
  'was sent the key': async ({ s, homes: [home], away }) =>
    s.parts(home).stateTransfer.send(s.parts(home).peers.get(away.server!.nodeId), s.place(home, KEY)),
};

longTest('tombstones of other partitions go', () => play(true, async ({ s, away }) => s.cluster.kill(away)));

for (const way of Object.keys(WAYS))
  longTest(`they stay if it ${way}`, () =>
    play(false, async (cast) => {
      const { s, homes } = cast;
      await WAYS[way](cast);
      await dieWithCopy(cast);
      s.cluster.resume(homes[1]);
      s.cluster.network.healAll();
      await s.until('the homes meet', () => homes.every((m) => homes.every((x) => s.trusts(m, x))));
    }),
  );

longTest('they stay if the only node that knew of its copy has started again', () =>
  play(false, async (cast) => {
    const { s, homes } = cast;
    await WAYS['was sent the key'](cast);
    await dieWithCopy(cast);
    await s.cluster.stop(homes[0]);
    await s.cluster.start(homes[0]);
    await s.until('the homes meet', () => homes.every((m) => homes.every((x) => s.trusts(m, x))));
  }),
);

for (const waitMs of [0, 3 * LEDGER_MS])
  longTest(`they stay if it wrote the key when it reached no home, and handed it to some ${waitMs} ms before`, () =>
    play(false, async (cast) => {
      const { s, homes, away } = cast;
      for (const m of homes.slice(0, 2)) s.cut(away, m);
      await keepStrays(cast);
      await s.until('it is alone', () => homes.every((m) => !s.trusts(away, m)));
      await s.ask(away, 'set', ['SET', KEY, 'second']);
      for (const m of homes.slice(0, 2)) s.heal(away, m);
      const shows = async () => (await s.ask(homes[0], 'get', ['GET', KEY])).reply === 'second';
      while (!(await shows())) await s.sleep(100);
      await s.sleep(waitMs);
      await dieWithCopy(cast);
    }),
  );
