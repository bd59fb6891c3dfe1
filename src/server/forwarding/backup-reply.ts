/**
 * Encodes the *backup reply* of a forwarded command, which the forwarding node uses if the coordinator fails before it
 * has replied. The backup reply of a write is kept by its replicas (`fencing.ts`). That of a command without writes is
 * its early reply.
 *
 * Invariant: a backup reply includes the Pub/Sub messages of the same run, so a client never gets a reply whose messages
 * were lost with the coordinator. Without messages it is plain RESP. Otherwise it consists of `WITH_MESSAGES`, the list
 * of messages, and the RESP. Replicas do not look into it, so only the forwarding node must know this form.
 */
import { ByteReader, ByteWriter, writeList } from '../../base/bytes.ts';
import { sumOf } from '../../base/lists.ts';
import type { Published } from '../../cluster/consensus/protocol.ts';
import { UNSURE } from '../../cluster/replication/reply-cache.ts';
import { readMessage, writeMessage } from '../../services/pubsub/message-forms.ts';

/** No RESP reply begins with this byte. */
const WITH_MESSAGES = 0;
/** The most bytes of messages that a backup reply can include. */
export const MAX_BACKUP_MESSAGE_BYTES = 1024 * 1024;
/** The most bytes that a message, or the list itself, takes beside the texts. */
const HEADER_BYTES = 8;

/** Returns the backup reply, or `UNSURE` if the messages are too large. The command's outcome is then unknown. */
export function encodeBackupReply(reply: Buffer, messages: readonly Published[]): Buffer {
  if (messages.length === 0 || reply.length === 0) return reply;
  const bytes = sumOf(messages, ({ channel, message }) => HEADER_BYTES + channel.length + message.length);
  if (bytes > MAX_BACKUP_MESSAGE_BYTES) return UNSURE;
  const w = new ByteWriter(HEADER_BYTES + bytes + reply.length);
  w.u8(WITH_MESSAGES);
  writeList(w, messages, ({ kind, channel, message }) => writeMessage(w, kind, channel, message));
  w.bytes(reply);
  return w.buf.subarray(0, w.pos);
}

/** Returns the parts of a backup reply. `messages` is null if it has none. */
export function decodeBackupReply(backup: Buffer): { reply: Buffer; messages: Published[] | null } {
  if (backup[0] !== WITH_MESSAGES) return { reply: backup, messages: null };
  const r = new ByteReader(backup, 1);
  const messages: Published[] = [];
  for (let n = r.varint(); n > 0; n--) messages.push(readMessage(r));
  return { reply: backup.subarray(r.pos), messages };
}
