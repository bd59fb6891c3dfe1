// @isolation simulated
/** A waiting command is counted by its reason until it ends, however it ends, and passes nothing on to the next one. */
import assert from 'node:assert/strict';
import { timesWaited, type WaitReason } from '../../../connection/wait-reasons.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { test } from '../../effort.ts';

const STEP_MS = 20;
const words = (...lines: string[]) => lines.map((line) => line.split(' '));

class Scene extends SimCluster {
  constructor() {
    super({ seed: 1, nodes: 3, partitions: 8 });
  }

  get here(): Machine {
    return this.machines[0];
  }

  /** Returns the nth key that the first node coordinates, or does not coordinate. */
  key(isOwn: boolean, n = 0): string {
    const { keys, routing } = this.here.server!;
    const isCoordinated = (key: string) => routing!.cluster.routeOf(keys.groups.slotOf(key)).coordinator === null;
    return Array.from({ length: 100 }, (_, i) => `k${i}`).filter((key) => isCoordinated(key) === isOwn)[n];
  }

  /** Delays what the other nodes send to the first. */
  setDelayed(isDelayed: boolean): void {
    for (const { host } of this.machines.slice(1)) this.network[isDelayed ? 'clog' : 'unclog'](host, this.here.host);
  }

  async run(line: string): Promise<string> {
    const outcome = await this.ask(this.here, line.split(' '));
    return outcome.kind === 'ok' ? String(outcome.reply) : assert.fail(`${line}: ${outcome.kind}`);
  }

  async waiting(): Promise<string[]> {
    await this.time.sleep(STEP_MS);
    return (await this.run('INFO clients')).match(/waiting_\w+:(?!0\r)-?\d+/g) ?? [];
  }
}

interface Wait {
  /** Prepares the wait, and returns the pipeline whose last command waits. */
  begin(scene: Scene): Promise<string[]> | string[];
  end(scene: Scene): unknown;
}

const whileDelayed = (lines: (scene: Scene) => string[]): Wait => ({
  begin(scene) {
    scene.setDelayed(true);
    return lines(scene);
  },
  end: (scene) => scene.setDelayed(false),
});

const WAITS: Partial<Record<WaitReason, Wait>> = {
  pause: {
    begin: (scene) => scene.run('CLIENT PAUSE 60000 WRITE').then(() => ['SET a 1']),
    end: (scene) => scene.run('CLIENT UNPAUSE'),
  },
  blocked: { begin: () => ['BLPOP list 0'], end: (scene) => scene.run('RPUSH list a') },
  quorum_read: whileDelayed((scene) => [`DGET ${scene.key(true)} R 3`]),
  earlier_commands: whileDelayed((scene) => [`SET ${scene.key(false)} 1`, 'DBSIZE']),
  // A command about its connection keeps the transaction at this node.
  leases: whileDelayed((scene) => ['MULTI', 'CLIENT GETNAME', `INCR ${scene.key(false)}`, 'EXEC']),
};

for (const [reason, wait] of Object.entries(WAITS))
  for (const disconnects of [false, true])
    test(`a wait for "${reason}" is counted until ${disconnects ? 'its client disconnects' : 'it is over'}`, () => {
      const scene = new Scene();
      return scene.play(async () => {
        const client = scene.client();
        const replies = client.pipeline(scene.here.address, words(...(await wait.begin(scene))), 5000);
        assert.deepEqual(await scene.waiting(), [`waiting_${reason}:1`]);
        if (disconnects) {
          await scene.run('CLIENT KILL TYPE normal');
          assert.deepEqual(await scene.waiting(), []);
        }
        await wait.end(scene);
        assert.equal((await replies).at(-1)!.kind === 'ok', !disconnects);
        assert.deepEqual(await scene.waiting(), []);
      });
    });

test('a command that is refused after its quorum read does not spare the next command its own', () => {
  const scene = new Scene();
  return scene.play(async () => {
    const keys = [scene.key(true, 0), scene.key(true, 1)];
    const before = timesWaited.quorum_read;
    scene.setDelayed(true);
    const replies = scene.client().pipeline(scene.here.address, words(...keys.map((key) => `DGET ${key} R 3`)), 5000);
    assert.deepEqual(await scene.waiting(), ['waiting_quorum_read:1']);
    const restricted = scene.run(`ACL SETUSER default resetkeys ~${keys[1]}`);
    await scene.time.sleep(STEP_MS);
    scene.setDelayed(false);
    await restricted;
    const [first, second] = await replies;
    assert.match(JSON.stringify(first), /NOPERM/);
    assert.deepEqual([second.kind, timesWaited.quorum_read - before], ['ok', 2]);
  });
});
