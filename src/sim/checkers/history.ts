/**
 * The history of a run: the operations that clients sent and the replies that they got. Apart from the replicas' final
 * states, the checkers know nothing else about a run.
 */

export type OpName =
  | 'set'
  | 'get'
  | 'incr'
  | 'setnx'
  | 'del'
  | 'getdel'
  | 'append'
  | 'push'
  | 'pop'
  | 'move'
  | 'deliver'
  | 'ack'
  // the last reads of a queue or a stream: its content, and what its group has pending
  | 'rest'
  | 'pending'
  | 'pexpire'
  | 'dget'
  | 'dset'
  | 'ddel';

/** One operation on one key. A command on several keys is several operations with the same times. */
export interface Op {
  id: number;
  client: number;
  /** The node that was asked. */
  node: number;
  key: string;
  name: OpName;
  /** What is written or appended. */
  value: string | null;
  /** Virtual ms of the world: sent, and answered. An answer that never came is at infinity. */
  invokeMs: number;
  respondMs: number;
  result: 'ok' | 'error' | 'unknown';
  /**
   * What was answered, when `ok`: text, a number's text, or null. For DGET the values; of a stream, entries as
   * `id=value`.
   */
  reply: string | null;
  values: string[] | null;
  /** DGET, DSET, DDEL: the context that was given back. */
  token: string | null;
  /** SET with PX, and PEXPIRE. */
  ttlMs: number | null;
  /** DSET, DDEL: the operation whose context was given; null for a blind one. */
  seenOp: number | null;
}

/** A command on a family: keys of different coordinators that are judged together (`checkers/isolation`). */
export interface FamilyOp {
  id: number;
  client: number;
  node: number;
  family: string;
  /** The command in small letters, and its arguments; keys are named by their places in the family. */
  args: readonly string[];
  invokeMs: number;
  respondMs: number;
  result: 'ok' | 'error' | 'unknown';
  reply: string | null;
}

/** A message about a number that was written to a key (`messages`). */
export interface Told {
  id: number;
  client: number;
  /** Of the client's connections, in which order. */
  connection: number;
  node: number;
  key: string;
  number: number;
  /** False where the write was refused, or may have been. */
  isWritten: boolean;
  invokeMs: number;
  respondMs: number;
  result: 'ok' | 'error' | 'unknown';
}

/** A message that a subscriber received at a node, and what a read at `readAt` then found (null without a reply). */
export interface Heard {
  id: number;
  node: number;
  atMs: number;
  readAt: number;
  doneMs: number;
  found: number | null;
}

/** A period in which a subscriber was connected to a node without interruption. */
export interface Listening {
  node: number;
  fromMs: number;
  toMs: number;
}

export const WRITES: ReadonlySet<OpName> = new Set<OpName>([
  'set',
  'incr',
  'setnx',
  'del',
  'getdel',
  'append',
  'pexpire',
  'dset',
  'ddel',
]);

/** Creates an operation with defaults for all fields that are not given, for tests and tools. */
export function op(fields: Partial<Op> & Pick<Op, 'id' | 'name'>): Op {
  const result = fields.result ?? 'ok';
  const invokeMs = fields.invokeMs ?? 0;
  return {
    client: 0,
    node: 0,
    key: 'k',
    value: null,
    reply: null,
    values: null,
    token: null,
    ttlMs: null,
    seenOp: null,
    ...fields,
    result,
    invokeMs,
    respondMs: result === 'unknown' ? Number.POSITIVE_INFINITY : (fields.respondMs ?? invokeMs + 1),
  };
}

export function byKey(history: readonly Op[]): Map<string, Op[]> {
  const keys = new Map<string, Op[]>();
  for (const o of history) {
    keys.getOrInsertComputed(o.key, () => []).push(o);
  }
  return keys;
}

/** One operation in one line. */
export function show(o: Op): string {
  const end = Number.isFinite(o.respondMs) ? o.respondMs.toFixed(1) : '...';
  const said = o.values !== null ? `[${o.values.join(' ')}]` : o.reply === null ? 'nil' : o.reply;
  const seen = o.seenOp === null ? '' : ` seen #${o.seenOp}`;
  const value = o.value === null ? '' : ` ${o.value}`;
  return `#${o.id} c${o.client}@n${o.node} ${o.name} ${o.key}${value}${seen} (${o.invokeMs.toFixed(1)} to ${end}) ${o.result === 'ok' ? said : o.result}`;
}
