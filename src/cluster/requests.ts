/**
 * Which forwarded commands have run, and what they replied.
 *
 * A node that gets no answer to a forwarded command asks another coordinator, although the first one may have run it.
 * The command's writes carry its name and reply, so the next coordinator finds out from the replicas and gives that
 * reply instead of running the command twice. Names are kept for a while and then forgotten: a command never begins
 * that long after it was sent (`server/forwarding`). If nobody could be asked, the command has run twice; `voids`
 * handles that.
 */
import { type ByteReader, ByteWriter } from '../base/bytes.ts';
import { NAMES } from './messages.ts';
import type { Peer } from './peers.ts';
import type { RequestName } from './ticket.ts';

/** How long a name is kept, in ms, unless a process sends more than MAX_SLOTS commands in that time. */
export const REMEMBER_MS = 15_000;
/** Slots for the commands of one process: at first, and at most. */
const FIRST_SLOTS = 1024;
const MAX_SLOTS = 262_144;
/** Larger replies than this are kept while all of them together take no more than the second limit, in bytes. */
const SMALL_REPLY_BYTES = 1024;
const MAX_REPLY_BYTES = 64 * 1024 * 1024;
/** A process that has sent nothing for this long is forgotten, in ms. */
const FORGET_MS = 60_000;

export interface Done {
  /** The node that ran it. */
  by: string;
  reply: Buffer;
}

export const OK = Buffer.from('+OK\r\n', 'latin1');
/** Is buf[start, end) this reply? */
export function isOk(buf: Buffer, start: number, end: number): boolean {
  return end - start === OK.length && buf[start] === OK[0] && buf[start + 1] === OK[1] && buf[start + 2] === OK[2];
}

/** In place of a reply: the run was undone, and its node will run the command again. */
const UNDONE = Buffer.alloc(0);

/** The usual replies to several commands in a row, by their number. */
const MANY_OK = Array.from({ length: 17 }, (_, n) => Buffer.from('+OK\r\n'.repeat(n), 'latin1'));

/** A copy of replies; the most frequent ones are shared. */
export function replyBytes(buf: Buffer, start: number, end: number): Buffer {
  const n = (end - start) / OK.length;
  if (n < MANY_OK.length && Number.isInteger(n)) {
    let at = start;
    while (at < end && buf[at] === OK[(at - start) % OK.length]) at++;
    if (at === end) return MANY_OK[n];
  }
  return Buffer.from(buf.subarray(start, end));
}

/** A forwarded command and its reply. */
export interface Ran {
  tag: number;
  id: number;
  reply: Buffer;
}

/** Most names kept for one peer that is out of reach; their replies have no more than MAX_REPLY_BYTES. */
const MAX_MISSED = 20_000;

/** A large reply, and where it is kept. */
interface Large {
  slots: Slots;
  id: number;
  reply: Buffer;
}

/** A run of a command, as NAMES and VOID have it. */
export function writeRun(w: ByteWriter, tag: number, id: number, { by, reply }: Done): void {
  w.u32(tag);
  w.u53(id);
  w.str(by);
  w.varint(reply.length);
  w.bytes(reply);
}

export function readRun(r: ByteReader): { tag: number; id: number; done: Done } {
  const tag = r.u32();
  const id = r.u53();
  const by = r.str();
  return { tag, id, done: { by, reply: Buffer.from(r.rawStr(r.varint()), 'latin1') } };
}

export class Requests {
  private readonly self: string;
  /** Runs of this node that a peer has not heard of, by peer. */
  private readonly missed = new Map<string, { list: Ran[]; bytes: number }>();
  /** Large replies, oldest first, and their bytes. */
  private readonly large: Large[] = [];
  private largeBytes = 0;

  /** @param self this node's id */
  constructor(self: string) {
    this.self = self;
  }

  /** A peer has missed a write that came from this command. */
  miss(peer: string, ran: Ran): void {
    let all = this.missed.get(peer);
    if (all === undefined) {
      all = { list: [], bytes: 0 };
      this.missed.set(peer, all);
    }
    const bytes = all.bytes + ran.reply.length;
    if (all.list.length >= MAX_MISSED || bytes > MAX_REPLY_BYTES) return;
    all.list.push(ran);
    all.bytes = bytes;
  }

  /** Tells a peer that is back what has run here meanwhile: it may be asked to run the same. */
  tell(peer: Peer): void {
    const all = this.missed.get(peer.id);
    if (all === undefined) return;
    const w = new ByteWriter(1024);
    w.varint(all.list.length);
    for (const { tag, id, reply } of all.list) writeRun(w, tag, id, { by: this.self, reply });
    if (peer.link?.send(NAMES, w.buf, 0, w.pos)) this.missed.delete(peer.id);
  }

  /** Takes what a peer tells. */
  take(r: ByteReader): void {
    for (let n = r.varint(); n > 0; n--) {
      const { tag, id, done } = readRun(r);
      const known = this.get(tag, id);
      if (known === undefined || known.by === done.by) this.put(tag, id, done);
    }
  }

  private readonly byTag = new Map<number, Slots>();
  private lastTag = -1;
  private lastSlots: Slots | undefined;
  private now = 0;

  /**
   * @param tag of the process that sent it
   * @param id its number there
   */
  get(tag: number, id: number): Done | undefined {
    const done = this.byTag.get(tag)?.get(id);
    return done?.reply.length === 0 ? undefined : done;
  }

  /** This node's run is undone, so its reply no longer counts. If another node's run counts, that one stays. */
  undo(tag: number, id: number): void {
    if (this.get(tag, id)?.by === this.self) this.note(tag, id, this.self, UNDONE);
  }

  /** What the undo tells the replicas, which may have heard of the run; null for nothing. */
  undone(tag: number, id: number): RequestName | null {
    return this.isUndone(tag, id) ? { tag, id, reply: UNDONE, rider: null } : null;
  }

  /** Has this node undone its run and not run the command again yet? */
  isUndone(tag: number, id: number): boolean {
    const done = this.byTag.get(tag)?.get(id);
    return done?.by === this.self && done.reply.length === 0;
  }

  /** This node's run does not count, and will not run again by itself. */
  drop(tag: number, id: number): void {
    this.undo(tag, id);
    this.settled(tag, id);
  }

  /** It has run again, or will not. */
  settled(tag: number, id: number): void {
    if (this.isUndone(tag, id)) this.byTag.get(tag)!.drop(id);
  }

  put(tag: number, id: number, done: Done): void {
    this.note(tag, id, done.by, done.reply);
  }

  /**
   * @param by node that ran it
   * @param reply its reply
   */
  note(tag: number, id: number, by: string, reply: Buffer): void {
    let slots = tag === this.lastTag ? this.lastSlots : this.byTag.get(tag);
    if (slots === undefined) {
      slots = new Slots();
      this.byTag.set(tag, slots);
    }
    this.lastTag = tag;
    this.lastSlots = slots;
    slots.put(id, by, reply, this.now);
    if (reply.length > SMALL_REPLY_BYTES) this.keepLarge({ slots, id, reply });
  }

  /** Keeps the newest large replies. A command whose reply is gone is forgotten. */
  private keepLarge(one: Large): void {
    this.large.push(one);
    this.largeBytes += one.reply.length;
    while (this.largeBytes > MAX_REPLY_BYTES && this.large.length > 1) {
      const { slots, id, reply } = this.large.shift()!;
      this.largeBytes -= reply.length;
      if (slots.get(id)?.reply === reply) slots.drop(id);
    }
  }

  sweep(now: number): void {
    this.now = now;
    this.lastTag = -1;
    for (const [tag, slots] of this.byTag) if (now - slots.used > FORGET_MS) this.byTag.delete(tag);
  }
}

/** The latest commands of one process, by number: numbers follow one another, so each has its place. */
class Slots {
  used = 0;
  private size = FIRST_SLOTS;
  private ids = new Float64Array(FIRST_SLOTS);
  private at = new Float64Array(FIRST_SLOTS);
  private by: string[] = new Array<string>(FIRST_SLOTS).fill('');
  private replies: Buffer[] = new Array<Buffer>(FIRST_SLOTS).fill(OK);

  get(id: number): Done | undefined {
    const i = id % this.size;
    return this.ids[i] === id ? { by: this.by[i], reply: this.replies[i] } : undefined;
  }

  drop(id: number): void {
    const i = id % this.size;
    if (this.ids[i] !== id) return;
    this.ids[i] = 0;
    this.replies[i] = OK;
  }

  put(id: number, by: string, reply: Buffer, now: number): void {
    this.used = now;
    let i = id % this.size;
    const held = this.ids[i];
    if (held !== 0 && held !== id && now - this.at[i] < REMEMBER_MS && this.size < MAX_SLOTS) {
      this.grow();
      i = id % this.size;
    }
    this.ids[i] = id;
    this.at[i] = now;
    this.by[i] = by;
    this.replies[i] = reply;
  }

  private grow(): void {
    const { ids, at, by, replies, size } = this;
    this.size = size * 2;
    this.ids = new Float64Array(this.size);
    this.at = new Float64Array(this.size);
    this.by = new Array<string>(this.size).fill('');
    this.replies = new Array<Buffer>(this.size).fill(OK);
    for (let k = 0; k < size; k++) {
      if (ids[k] === 0) continue;
      const i = ids[k] % this.size;
      this.ids[i] = ids[k];
      this.at[i] = at[k];
      this.by[i] = by[k];
      this.replies[i] = replies[k];
    }
  }
}
