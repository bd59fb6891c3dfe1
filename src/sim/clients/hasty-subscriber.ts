/**
 * A simulated program that subscribes without waiting for the confirmations, as redis-py does, and publishes a greeting
 * on a second connection to the same node. Under every fault, a subscriber that `PUBLISH` has counted must get its
 * confirmations and then the greeting, unless its connection ends.
 */
import type { Machine, SimCluster } from '../cluster.ts';
import type { SeededRandom } from '../world/random.ts';

const COMMANDS = [
  ['subscribe', 'publish'],
  ['psubscribe', 'publish'],
  ['ssubscribe', 'spublish'],
];
const TIMEOUT_MS = 4000;

/** @param room a channel that nobody else uses */
export async function greetWithoutWaiting(
  cluster: SimCluster,
  machine: Machine,
  room: string,
  random: SeededRandom,
): Promise<void> {
  const [subscribe, publish] = COMMANDS[random.int(COMMANDS.length)];
  const { address } = machine;
  const listener = cluster.client();
  const speaker = cluster.client();
  /** The messages that have come while no reply was due. */
  const received: string[] = [];
  const send = async (...commands: string[][]) => {
    const outcomes = await listener.pipeline(address, commands, TIMEOUT_MS);
    return outcomes.flatMap((outcome) => (outcome.kind === 'ok' ? [String(outcome.reply)] : []));
  };
  listener.onMessage = (message) => received.push(String(message));
  const confirming = send([subscribe, `${room}:user`], [subscribe, room]);
  const counted = await speaker.call(address, [publish, room, 'hello'], TIMEOUT_MS);
  const confirmations = await confirming;
  if (counted.kind === 'ok' && counted.reply === 1 && confirmations.length === 2) {
    // The greeting must come before the reply to a later command.
    const [next] = received.length > 0 ? received : await send(['ping']);
    const isConfirmed = confirmations.every((reply) => reply.startsWith(subscribe));
    if (next !== undefined && listener.connections === 1 && !(isConfirmed && next.endsWith(`${room},hello`)))
      cluster.problems.push(`${machine.name}: a counted subscriber got ${[...confirmations, next].join('; ')}`);
  }
  listener.drop();
  speaker.drop();
}
