/** Describes a client for `CLIENT LIST`, `CLIENT INFO` and `ACL LOG`. */

import type { Client } from '../../connection/client.ts';
import { HOLD } from '../../connection/connection-state.ts';
import { CHANNEL, PATTERN, SHARD } from '../../connection/subscriptions.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CommandContext } from './command.ts';

export function flagsOf(client: Client): string {
  let flags = '';
  if (client.isMonitor) flags += 'O';
  if (client.subscriptions !== null) flags += 'P';
  if (client.transaction !== null) flags += 'x';
  if (client.suspension.isWaiting) flags += 'b';
  if (client.tracking !== null) flags += 't';
  if (client.tracking?.isBroken) flags += 'R';
  if (client.tracking?.prefixes) flags += 'B';
  if (client.state.phase === 'closing') flags += 'c';
  if (client.connection.remote.startsWith('/')) flags += 'U';
  if (client.noEvict) flags += 'e';
  if (client.noTouch) flags += 'T';
  return flags === '' ? 'N' : flags;
}

/** The memory that is reported for a connection, in bytes, apart from its buffers and its state. */
const CLIENT_BYTES = 2048;

/** Returns the size of a request in RESP encoding, in bytes. */
export function bytesOnWire(argv: Argv): number {
  let bytes = String(argv.argc).length + 3;
  for (let i = 0; i < argv.argc; i++) bytes += String(argv.len(i)).length + argv.len(i) + 5;
  return bytes;
}

/** Returns a client's line of CLIENT LIST, without the newline. */
export function describeClient(c: CommandContext, client: Client): string {
  const { connection } = client;
  const names = client.subscriptions?.names;
  const unsent = client.unsentBytes;
  const isSelf = client === c.client;
  // Redis counts the current command as part of the input buffer.
  const input = client.input.unreadBytes + (isSelf ? bytesOnWire(c.argv) : 0);
  const room = client.input.buffer === null ? 0 : client.input.buffer.length - client.input.unreadBytes;
  const argument = isSelf ? c.argv.strings().reduce((n, s) => n + s.length, 0) : 0;
  const seconds = (ms: number) => Math.max(0, Math.floor((c.now - ms) / 1000));
  return (
    `id=${client.id} addr=${connection.remote} laddr=${connection.local} fd=${connection.fd} name=${client.name}` +
    ` age=${seconds(client.createdMs)} idle=${seconds(client.lastMs)} flags=${flagsOf(client)} db=${client.db}` +
    ` sub=${names?.[CHANNEL].size ?? 0} psub=${names?.[PATTERN].size ?? 0} ssub=${names?.[SHARD].size ?? 0} multi=${client.transaction?.commands.length ?? -1} watch=${client.watched?.size ?? 0} qbuf=${input} qbuf-free=${room} argv-mem=${argument} multi-mem=${client.transaction?.bytes ?? 0} rbs=0 rbp=0` +
    ` obl=0 oll=${unsent > 0 ? 1 : 0} omem=${unsent} omem-shared=0 omem-unshared=${unsent} tot-mem=${CLIENT_BYTES + client.bytes + input - client.input.unreadBytes}` +
    ` events=${client.state.isHeld(HOLD.backlog) ? '' : 'r'}${unsent > 0 ? 'w' : ''} cmd=${client.lastCommand || 'NULL'}` +
    ` user=${client.user?.name ?? '(superuser)'} redir=${client.tracking?.redirect ?? -1} resp=${client.resp} lib-name=${client.libName} lib-ver=${client.libVersion}` +
    ` io-thread=${connection.ioThread ?? 0} tot-net-in=${client.netIn} tot-net-out=${client.netOut} tot-cmds=${client.calls}` +
    ` read-events=${client.reads} avg-pipeline-len-sum=${client.commands} avg-pipeline-len-cnt=${client.reads}`
  );
}

/** Returns a client's user and address, for log lines that record who made a change. */
export function whoIs({ user, connection }: Client): string {
  return `user ${user?.name ?? 'default'} from ${connection.remote}`;
}
