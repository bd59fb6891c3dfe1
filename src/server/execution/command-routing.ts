/**
 * What running a command needs of a cluster. The folders that decide where a command runs come after this one, so
 * `dispatch` and `admission` know them by these methods alone.
 */
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Client } from '../../session/client.ts';
import type { Kind } from '../../session/pubsub.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';

export interface CommandRouting {
  readonly redirects: {
    readonly isOn: boolean;
    /** MOVED for a command whose first key is argument i, or null if it is served. */
    errorFor(client: Client, argv: Argv, i: number, isWrite: boolean): string | null;
  };
  readonly router: {
    /** May the command run here and now? If not, it has been taken care of. */
    enter(client: Client, command: Command, argv: Argv): boolean;
    /** May the command wait for its keys? If not, it is tried again later. */
    mayBlock(client: Client, command: Command, argv: Argv): boolean;
    /** May the present command use a key that it has not named? */
    mayAlsoUse(client: Client, place: KeyPlace): boolean;
  };
  readonly commit: {
    /** The handler has run, and its reply is bytes [start, end) of the output. */
    leave(client: Client, command: Command, argv: Argv, start: number, end: number, failed: boolean): void;
  };
  readonly forwardReceiver: {
    /** This node's disk takes no writes. Returns true if the command has gone back to the node that sent it. */
    refuse(client: Client): boolean;
    /** A command that a peer has sent, by its number there, publishes a message. */
    publishAt(peer: Peer, number: number, kind: Kind, channel: string, message: string): void;
  };
}
