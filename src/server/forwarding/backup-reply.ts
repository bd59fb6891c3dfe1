/**
 * Encodes the *backup reply* of a forwarded command, which the forwarding node uses if the coordinator fails before it
 * has replied. The backup reply of a write is kept by its replicas (`fencing.ts`). That of a command without writes is
 * its early reply.
 *
 * Invariant: a backup reply includes the Pub/Sub messages of the same run, so a client never gets a reply whose messages
 * were lost with the coordinator. Without messages it is plain RESP. Otherwise it consists of `WITH_MESSAGES`, the list
 * of messages, and the RESP. Replicas do not look into it, so only the forwarding node must know this form. The
 * record of a session's command has the same form, for the node that resolves the session. In a session, both may
 * begin with `WITH_READS` and what those nodes must know about earlier reads.
 */
import { ByteReader, ByteWriter, readList, writeList } from '../../base/bytes.ts';
import { sumOf } from '../../base/lists.ts';
import type { Published } from '../../cluster/consensus/protocol.ts';
import { UNSURE } from '../../cluster/replication/reply-cache.ts';
import { CHANNEL } from '../../connection/subscriptions.ts';
import { readMessage, writeMessage } from '../../services/pubsub/message-forms.ts';

/** No RESP reply begins with one of these bytes. `SPREAD` in `cluster/replication/reply-cache` is a third. */
const [WITH_MESSAGES, WITH_READS] = [0, 1];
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

/** Returns what the record of a session's command keeps: its reply, and the messages that can be published again. */
export function recordedReply(reply: Buffer, messages: readonly Published[]): Buffer {
  return encodeBackupReply(
    reply,
    messages.filter(({ kind }) => kind === CHANNEL),
  );
}

/** A read that a write of its session has overtaken (`server/commit/overtaken-reads`). */
export interface OvertakenRead {
  readonly sequence: number;
  readonly reply: Buffer;
}

export interface EarlierReads {
  readonly reads: readonly OvertakenRead[];
  /** The hashes of the keys that a script or transaction has written. Empty if it may have written any. */
  readonly written: readonly number[];
}
export const NO_READS: EarlierReads = { reads: [], written: [] };

export function withReads(recorded: Buffer, { reads, written }: EarlierReads): Buffer {
  if (reads.length + written.length === 0 || recorded.length === 0) return recorded;
  const w = new ByteWriter(HEADER_BYTES + 4 * written.length + recorded.length);
  w.u8(WITH_READS);
  writeList(w, reads, ({ sequence, reply }) => {
    w.u53(sequence);
    w.str(reply.latin1Slice());
  });
  writeList(w, written, (hash) => w.u32(hash));
  w.bytes(recorded);
  return w.buf.subarray(0, w.pos);
}

export function splitReads(recorded: Buffer): [earlier: EarlierReads, rest: Buffer] {
  if (recorded[0] !== WITH_READS) return [NO_READS, recorded];
  const r = new ByteReader(recorded, 1);
  const reads = readList(r, () => ({ sequence: r.u53(), reply: Buffer.from(r.str(), 'latin1') }));
  return [{ reads, written: readList(r, () => r.u32()) }, recorded.subarray(r.pos)];
}

/** Returns the parts of a backup reply. `messages` is null if it has none. */
export function decodeBackupReply(backup: Buffer): { reply: Buffer; messages: Published[] | null } {
  if (backup[0] !== WITH_MESSAGES) return { reply: backup, messages: null };
  const r = new ByteReader(backup, 1);
  const messages: Published[] = [];
  for (let n = r.varint(); n > 0; n--) messages.push(readMessage(r));
  return { reply: backup.subarray(r.pos), messages };
}
