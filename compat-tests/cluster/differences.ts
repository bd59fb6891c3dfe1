/** Sends the same random commands to a node of a cluster and to a single server, and compares the replies. */
import { scaled } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { noReference, startReference } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { normalised } from '../harness/sequences/normalise.ts';
import { printable } from '../harness/sequences/pretty.ts';
import { drawCommand, normaliserFor } from '../harness/sequences/random-commands.ts';
import { startNode } from '../harness/start.ts';
import { DEADLINE_MS, sleep } from '../harness/waiting.ts';

/** The least number of commands in a run. */
const COMMANDS = scaled(128, 400, 3000);
/** Beyond that number, the client rests this long after each batch, in ms, while it waits for `meanwhile` to end. */
const REST_MS = 5;
/** Left out: the pages of a scan and the choice of a random key may differ, and one command is refused in a cluster. */
const LEFT_OUT = new Set(['SCAN', 'RANDOMKEY', 'SWAPDB', 'OBJECT']);
/** Left out during faults: these commands fail when a node can't be reached. */
export const ABOUT_ALL = new Set(['FLUSHALL', 'FLUSHDB', 'KEYS', 'DBSIZE']);
/** How many differences a failed run reports. */
const TOLD = 5;

export interface Run {
  seed: number;
  /** The number of commands that are pipelined at once. */
  window: number;
  /** Commands that are left out. */
  without?: ReadonlySet<string>;
  /** Starts with the first command. Commands are sent at least until it has ended. */
  meanwhile?: () => Promise<void>;
}

/** Starts the server to compare with: the reference release of Redis if it is installed, and otherwise Gramme. */
export function startSingle(scope: Scope): Promise<TestNode> {
  return noReference ? startNode(scope) : startReference(scope);
}

function draw(random: Prng, without: ReadonlySet<string>): Buffer[] {
  for (;;) {
    const command = drawCommand(random);
    const name = command[0].toString('latin1');
    if (!LEFT_OUT.has(name) && !without.has(name)) return command;
  }
}

/** Returns the replies that differ, with the commands before them on the same connection. */
export async function differences(node: TestNode, single: TestNode, run: Run): Promise<string[]> {
  const { seed, window, without = new Set<string>(), meanwhile = async () => {} } = run;
  const random = new Prng(seed);
  const both = await Promise.all([node, single].map(({ host, port }) => RawConnection.connect(host, port)));
  const found: string[] = [];
  const began = performance.now();
  const exchange = async (batch: Buffer[][]): Promise<void> => {
    const ms = Math.round(performance.now() - began);
    const bytes = Buffer.concat(batch.map(encodeCommand));
    const replies = await Promise.all(
      both.map(async (connection) => {
        connection.write(bytes);
        const list: string[] = [];
        for (const command of batch) list.push(normalised(await connection.next(DEADLINE_MS), normaliserFor(command)));
        return list;
      }),
    );
    for (const [i, command] of batch.entries()) {
      const [ours, theirs] = replies.map((list) => list[i]);
      if (ours === theirs) continue;
      const said = `${printable(command)}: ${JSON.stringify(ours)}, not ${JSON.stringify(theirs)}`;
      const took = Math.round(performance.now() - began) - ms;
      found.push(`${said}, sent after ${ms} ms, in ${took} ms, behind ${batch.slice(0, i).map(printable).join('; ')}`);
    }
  };
  await exchange([[Buffer.from('FLUSHALL')]]);
  let isOver = false;
  const send = async () => {
    for (let n = 0; (n < COMMANDS || !isOver) && found.length === 0; n += window) {
      await exchange(Array.from({ length: window }, () => draw(random, without)));
      if (n >= COMMANDS) await sleep(REST_MS);
    }
  };
  try {
    await Promise.all([send(), meanwhile().finally(() => (isOver = true))]);
  } finally {
    await Promise.all(both.map((connection) => connection.close()));
  }
  return found.slice(0, TOLD).map((text) => `seed ${seed}, ${window} at once: ${text}`);
}
