// Plays a sequence against one server and returns what came back, one text per step.

import type { Address } from '../clients.ts';
import { type Argument, encodeCommand, RawConnection } from '../raw-connection.ts';
import { normalised } from './normalise.ts';
import type { Saved, Sequence, Step } from './sequence.ts';

export type Protocol = 2 | 3;
export const PROTOCOLS: readonly Protocol[] = [2, 3];

export interface Target extends Address {
  /** How long to wait for a reply, in ms. The default is the generous timeout of all tests. */
  timeoutMs?: number;
  /** Sends plain steps in pipelines, which is cheaper. It suits only commands on data, and not those on connections. */
  isPipelined?: boolean;
}

export async function open(server: Target, protocol: Protocol): Promise<RawConnection> {
  const connection = await RawConnection.connect(server.host, server.port, server.timeoutMs);
  if (server.password !== undefined) await connection.send(['AUTH', server.password]);
  if (protocol === 3) await connection.send(['HELLO', '3']);
  return connection;
}

/** Empties the server. Throws if it does not answer, as all later replies would be meaningless. */
export async function emptied(server: Target): Promise<void> {
  const connection = await open(server, 2);
  const commands: Argument[][] = [['FLUSHALL']];
  for (const command of commands) {
    const reply = await connection.send(command);
    if (reply !== '+OK\r\n') {
      await connection.close();
      throw new Error(`${command.join(' ')} answered ${JSON.stringify(reply)}`);
    }
  }
  await connection.close();
}

/** The plain steps from `first` on that have the same connection. */
function plainRun(steps: readonly Step[], first: number): NonNullable<Step['plain']>[] {
  const rest = steps.slice(first);
  const end = rest.findIndex(({ plain, connection }) => plain === undefined || connection !== rest[0].connection);
  return rest.slice(0, end === -1 ? undefined : end).map(({ plain }) => plain!);
}

export async function play(server: Target, sequence: Sequence, protocol: Protocol): Promise<string[]> {
  const connections = new Map<string, RawConnection>();
  const saved: Saved = new Map();
  const transcript: string[] = [];
  const connectionOf = async (name: string) => {
    if (!connections.has(name)) connections.set(name, await open(server, protocol));
    return connections.get(name)!;
  };
  try {
    await emptied(server);
    while (transcript.length < sequence.steps.length) {
      const step = sequence.steps[transcript.length];
      const connection = await connectionOf(step.connection);
      if (server.isPipelined && step.plain !== undefined) {
        const run = plainRun(sequence.steps, transcript.length);
        connection.write(Buffer.concat(run.map(({ args }) => encodeCommand(args))));
        for (const { normalise } of run)
          transcript.push(normalised(await connection.next(), normalise, connection.ageMs));
      } else transcript.push(await step.run(connection, saved, connectionOf));
    }
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    while (transcript.length < sequence.steps.length) transcript.push(`<failed: ${reason}>`);
  } finally {
    await Promise.all([...connections.values()].map((connection) => connection.close()));
  }
  return transcript;
}
