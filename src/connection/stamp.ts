/**
 * Names the commands of a *session*: a connection on which the client and its node, the session's *gateway*, both count
 * the requests. After a failure the client asks another node what has become of them (docs/internals/SESSIONS.md).
 */

/** A longer reply is not recorded, which leaves its command in doubt. */
export const MAX_RECORDED_BYTES = 1024 * 1024;

/**
 * What a session covers. `DYNAMO PROBE` has this number.
 * - `NO_KEYS`: there are no sessions.
 * - `GROUP_KEYS`: the writes to the keys of groups leave records.
 * - `EVERYTHING`: so do those to ordinary keys. A message can be published again without being heard twice, and a
 *   blocked client learns that it still waits.
 *
 * Clients and other nodes read these numbers, so they can't change.
 */
export const [NO_KEYS, GROUP_KEYS, EVERYTHING] = [0, 1, 3];

/** Returns the name by which a session's messages are known on all nodes. */
export const sessionName = (tag: number, serial: number) => `${tag.toString(36)}.${serial.toString(36)}`;

/** A session as its gateway knows it. */
export class Session {
  /** A random number of the gateway's process, and the session's number in that process, from 1 on. */
  readonly tag: number;
  readonly serial: number;
  /** In monotonic ms. `closedAt` is infinite while the session has its connection. */
  readonly openedAt: number;
  closedAt = Number.POSITIVE_INFINITY;
  readonly name: string;
  readonly coverage: number;
  /** The number of requests that the gateway has begun. */
  count = 0;
  isFenced = false;
  /**
   * True if a command has failed for the cluster's sake after the connection had closed. The client sends that command
   * again elsewhere, so the later messages must not go out before it.
   */
  hasUnseenFailure = false;
  /** The sequence numbers of the last write outside of a group, and of the last one that leaves no record. */
  lastOrdinary = 0;
  lastUncovered = 0;
  /** True if a script has only read since the last write, which may overtake it on any key. */
  hasReadAnyKey = false;

  constructor(tag: number, serial: number, openedAt: number, coverage: number) {
    this.tag = tag;
    this.serial = serial;
    this.openedAt = openedAt;
    this.name = sessionName(tag, serial);
    this.coverage = coverage;
  }

  nextStamp(): Stamp {
    return new Stamp(this.tag, this.serial, sequenceOf(++this.count), this);
  }
}

/**
 * Returns the sequence number of a request. The next number is that of the write which puts the request's popped items
 * back.
 */
export const sequenceOf = (number: number) => 2 * number;

/** The name of one command of a session. It stays with the command when that is forwarded or runs again. */
export class Stamp {
  readonly tag: number;
  readonly serial: number;
  readonly sequence: number;
  /** Null on any other node than the gateway. */
  readonly session: Session | null;
  /** True if a missing record will count as proof that the command has had no effect. The gateway decides that. */
  isCovered: boolean;
  /** True for one part of a command that was split by key. The reply of a part is not that of the command. */
  isPart = false;
  /**
   * The command's note, which it needs for an effect that no write shows (`server/sessions/notes`). One is `made` before
   * the command runs, and one `with reply` after its latest run.
   */
  note: 'none' | 'made' | 'with reply' = 'none';
  /** True for a transaction that has a script. */
  hasScript = false;
  /** True once an error of the command has been withheld (`server/sessions/withheld-errors`). */
  wasWithheld = false;
  /** The number of messages that the command has published. */
  published = 0;

  constructor(tag: number, serial: number, sequence: number, session: Session | null) {
    this.tag = tag;
    this.serial = serial;
    this.sequence = sequence;
    this.session = session;
    this.isCovered = session === null;
  }

  forPart(): Stamp {
    return Object.assign(new Stamp(this.tag, this.serial, this.sequence, this.session), {
      isCovered: true,
      isPart: true,
    });
  }

  forPutBack(): Stamp {
    return new Stamp(this.tag, this.serial, this.sequence + 1, this.session);
  }

  get isPutBack(): boolean {
    return this.sequence % 2 === 1;
  }

  /** Returns true if a record may hold a reply of this length. */
  keeps(bytes: number): boolean {
    return !this.isPart && bytes <= MAX_RECORDED_BYTES;
  }
}

/** Returns true if the reply at `at` is a RESP null. A blocking command with that reply has found nothing. */
export const isNothing = (buf: Buffer, at = 0) => /^([*$]-1|_)\r\n/.test(buf.toString('latin1', at, at + 5));

/**
 * Returns the stamp under which a command's run is recorded, or null. All attempts of a blocking command share one
 * stamp, so only the attempt that has found something is recorded.
 * @param at where the command's reply begins
 */
export function recordedStamp(stamp: Stamp | null, blocks: boolean, buf: Buffer, at: number): Stamp | null {
  if (stamp === null || !stamp.isCovered) return null;
  return blocks && (buf[at] === ERROR || isNothing(buf, at)) ? null : stamp;
}

/** The first character of an error reply: '-'. */
const ERROR = 45;
