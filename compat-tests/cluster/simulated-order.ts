/**
 * Tests the order of a connection's commands on a simulated cluster. Random commands are pipelined on one connection
 * while other nodes are paused, die and come back. They must get the same replies as from a single node without faults.
 * The simulation finds errors sooner than real processes do, and repeats them from their seeds.
 */
import { MAY_HAVE_RUN, STARVED } from '../../src/base/errors.ts';
import { SimCluster } from '../../src/sim/cluster.ts';
import { SeededRandom } from '../../src/sim/world/random.ts';
import { Prng } from '../harness/prng.ts';
import { drawCommand, TIMED_ID } from '../harness/sequences/random-commands.ts';

const WINDOWS = [2, 16, 100];
const COMMANDS = 3000;
const READY_MS = 60_000;
const REPLY_MS = 60_000;
const LIMIT_MS = 3_000_000;
/** Left out: commands whose replies differ between nodes, contain the time, or need all nodes. */
const LEFT_OUT =
  /^(SCAN|[HSZ]SCAN|RANDOMKEY|SPOP|[SHZ]RAND(MEMBER|FIELD)|SWAPDB|OBJECT|FLUSH(ALL|DB)|KEYS|DBSIZE|P?TTL|P?EXPIRETIME)$/i;
/** Under faults a run takes minutes, and on one node no time: no stream may forget a producer's message meanwhile. */
const SETTINGS: [string, string][] = [
  ['databases', '16'],
  ['stream-idmp-duration', '86400'],
];
/** How many earlier commands on the same keys are reported with a wrong reply. */
const TOLD = 12;

/** A script that runs the commands in its arguments, whether their keys are declared or not. */
const SCRIPT = `local replies = {}
for i, command in ipairs(ARGV) do replies[i] = redis.pcall(unpack(cjson.decode(command))) end
return replies`;
const MAX_IN_ONE = 5;
/** The longest pause of the client's own node, in ms. */
const STUTTER_MS = 600;

/**
 * Two nodes that pause together may leave a write in doubt (docs/reference/COMMANDS.md), and one that pauses again and
 * again refuses commands (docs/CLUSTER.md#slow-nodes). Nothing after that can be compared.
 */
export const IN_DOUBT = 'in doubt';
const ENDINGS = [MAY_HAVE_RUN.message, STARVED.message];

export interface Trouble {
  /** Nodes are paused; nodes die. */
  pause: boolean;
  kill: boolean;
  /** Mean time of a message between two nodes, in ms. Busy nodes answer slowly. */
  meanMs: number;
  nodes?: number;
  /** Share of commands that are sent together in transactions and scripts. */
  together?: number;
  /** The client's own node is also paused for moments. Not a second other one: that counts as a network partition. */
  stutter?: boolean;
}

/** The first wrong reply, with the commands that led to it; null if there is none. */
export async function findDisorder(
  seed: number,
  { pause, kill, meanMs, nodes = 3, together = 0, stutter = false }: Trouble,
): Promise<string | null> {
  const random = new Prng(seed);
  const commands: string[][] = [];
  while (commands.length < COMMANDS) {
    const isOne = together === 0 || !random.chance(together);
    const some = Array.from({ length: isOne ? 1 : 1 + random.int(MAX_IN_ONE) }, () => drawOne(random, together > 0));
    if (isOne) commands.push(...some);
    else if (random.chance(0.5)) commands.push(['MULTI'], ...some, ['EXEC']);
    else {
      const keys = random.chance(0.5) ? [] : some.map((command) => command[1] ?? '');
      commands.push(['EVAL', SCRIPT, String(keys.length), ...keys, ...some.map((command) => JSON.stringify(command))]);
    }
  }
  const expected = await repliesOfOne(seed, commands);

  const chance = new SeededRandom(seed);
  const cluster = new SimCluster({ seed, nodes, settings: SETTINGS });
  const { machines, time, network } = cluster;
  const events: string[] = [];
  let isOver = false;
  const event = (what: string) => events.push(`${what} at ${time.monotonic().toFixed(1)}`);
  const stutters = async () => {
    while (!isOver) {
      await time.sleep(100 + chance.int(400));
      cluster.pause(machines[0], false);
      await time.sleep(50 + chance.int(STUTTER_MS - 50));
      cluster.resume(machines[0]);
    }
  };
  const trouble = async () => {
    while (!isOver) {
      const machine = machines[1 + chance.int(nodes - 1)];
      await time.sleep(200 + chance.int(300));
      // The first links of a restarted node may be replaced, and then count as dead for a moment. A fault at the third
      // node would be a second one at the same time, which may leave a write in doubt.
      while (machines.some((m) => m.server!.routing!.cluster.deadLinks.hasAny)) await time.sleep(50);
      if (pause) {
        event(`${machine.name} stalls`);
        cluster.pause(machine, false);
        await time.sleep(200 + chance.int(900));
        event('goes on');
        cluster.resume(machine);
        await time.sleep(chance.int(500));
      }
      if (kill) {
        event(`${machine.name} dies`);
        cluster.kill(machine);
        await time.sleep(100 + chance.int(900));
        event('starts');
        await cluster.start(machine);
      }
      await cluster.ready(READY_MS);
    }
  };

  const play = async () => {
    if (!(await cluster.startAll(READY_MS))) throw new Error(`no cluster: ${cluster.unready()}`);
    network.faults = { ...network.faults, delay: { kind: 'exponential', min: 0.1, mean: meanMs } };
    const client = cluster.client();
    const over = Promise.all([trouble(), stutter ? stutters() : null]);
    const window = WINDOWS[seed % WINDOWS.length];
    let found: string | null = null;
    for (let i = 0; i < COMMANDS && found === null; i += window) {
      const sent = time.monotonic();
      const batch = commands.slice(i, i + window);
      const replies = (await client.pipeline(machines[0].address, batch, REPLY_MS)).map(textOf);
      const wrong = replies.findIndex((reply, k) => reply !== expected[i + k]);
      if (wrong >= 0 && stutter && ENDINGS.includes(replies[wrong])) found = IN_DOUBT;
      else if (wrong >= 0) {
        const n = i + wrong;
        const keys = commands[n].slice(1);
        const before = commands
          .slice(0, n)
          .filter((c) => c[0] === 'SELECT' || c.some((x, k) => k > 0 && keys.includes(x)));
        found = [
          `seed ${seed}, command ${n}, ${window} at once, sent at ${sent.toFixed(1)}`,
          `${JSON.stringify(commands[n])}: ${replies[wrong]}, not ${expected[n]}`,
          `before it: ${before
            .slice(-TOLD)
            .map((c) => JSON.stringify(c))
            .join(' ')}`,
          `meanwhile: ${events.slice(-TOLD).join(', ')}`,
        ].join('\n');
      }
      await time.sleep(chance.int(10));
    }
    isOver = true;
    await over;
    return found;
  };
  const found = await time.until(play(), LIMIT_MS);
  return cluster.problems.length > 0 ? cluster.problems.join('\n') : found;
}

/** @param all include streams and blocking commands */
function drawOne(random: Prng, all: boolean): string[] {
  for (;;) {
    const command = drawCommand(random, all).map((argument) => argument.toString('latin1'));
    // the last digits of a float depend on the order of the additions
    if (!LEFT_OUT.test(command[0]) && !(all && command.some((word) => word.endsWith('BYFLOAT')))) return command;
  }
}

async function repliesOfOne(seed: number, commands: string[][]): Promise<string[]> {
  const single = new SimCluster({ seed, nodes: 1, settings: SETTINGS });
  const play = async () => {
    if (!(await single.startAll(READY_MS))) throw new Error(`it does not start: ${single.unready()}`);
    return single.client().pipeline(single.machines[0].address, commands, LIMIT_MS);
  };
  return (await single.time.until(play(), LIMIT_MS)).map(textOf);
}

type Outcome = Awaited<ReturnType<ReturnType<SimCluster['client']>['pipeline']>>[number];

function textOf(outcome: Outcome): string {
  return outcome.kind === 'ok' ? normalised(outcome.reply) : outcome.message;
}

/** Sets have no order. Whether a score of 0 keeps its sign depends on how the sorted set is stored. */
function normalised(reply: unknown): string {
  if (reply instanceof Error) return reply.message;
  if (Array.isArray(reply)) return `[${reply.map(normalised).sort().join()}]`;
  if (TIMED_ID.test(String(reply))) return 'some id';
  return reply === '-0' ? '"0"' : JSON.stringify(reply);
}
