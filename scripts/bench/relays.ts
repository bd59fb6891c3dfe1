/**
 * Cuts the network between real Redis servers, which have no command for that, and needs no privileges. The servers
 * know each other only by the ports of TCP relays. Each pretended machine connects from a loopback address of its own,
 * so a relay knows both ends of a connection.
 */
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { HOST } from '../../compat-tests/harness/clients.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { atEnd, type Scope } from '../../compat-tests/harness/scope.ts';

/** Returns the address that the processes of a machine must have as their `bind-source-addr`. */
export const sourceAddressOf = (machine: number) => `127.0.1.${machine + 1}`;

export class Relays {
  /** The real address behind each relay, in the form of ioredis's `natMap`. With it, clients bypass the relays. */
  readonly natMap: Record<string, { host: string; port: number }> = {};
  /** The source address of the machine that is cut off, or null. */
  private isolated: string | null = null;
  private readonly scope: Scope;

  constructor(scope: Scope) {
    this.scope = scope;
  }

  /** Opens a relay to a port of a machine, and returns the relay's port. */
  async open(machine: number, port: number): Promise<number> {
    const relayPort = await freePort();
    const server = createServer({ noDelay: true }, (caller) => {
      const callee = connect({ host: HOST, port, noDelay: true });
      const ends = [caller.remoteAddress, sourceAddressOf(machine)];
      const isCut = () => ends.filter((address) => address === this.isolated).length === 1;
      forward(caller, callee, isCut);
      forward(callee, caller, isCut);
    });
    await once(server.listen(relayPort, HOST), 'listening');
    atEnd(this.scope, () => server.close());
    this.natMap[`${HOST}:${relayPort}`] = { host: HOST, port };
    return relayPort;
  }

  /** Drops all traffic between this machine and the others from now on. The cut never heals. */
  isolate(machine: number): void {
    this.isolated = sourceAddressOf(machine);
  }
}

function forward(from: Socket, to: Socket, isCut: () => boolean): void {
  from.on('data', (bytes) => isCut() || to.write(bytes));
  from.on('close', () => isCut() || to.end());
  from.on('error', () => {});
}
