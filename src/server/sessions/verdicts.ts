/**
 * Decides from the members' reports what has become of each unanswered request of a session. These functions only read.
 *
 * Invariant: a request that may write gets `AGAIN` or `SKIPPED` only if every node that could know of its write has
 * reported, has forgotten nothing since the request was sent, and accepts no write of the session any more.
 */
import { assert } from '../../base/assert.ts';
import { hash32 } from '../../base/hash.ts';
import { pushAt } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import {
  CLOSED,
  EMPTY_HANDED,
  FINAL,
  NOTED,
  provenReply,
  READ,
  type Recorded,
  SPREAD,
  TAKEN,
} from '../../cluster/replication/reply-cache.ts';
import { splitDeadline } from '../../commands/collections/undelivered-pops.ts';
import { EVERYTHING, sequenceOf } from '../../connection/stamp.ts';
import type { Verdict } from '../../services/context.ts';
import { splitReads } from '../forwarding/backup-reply.ts';
import type { Report } from './reporter.ts';
import type { Unit } from './units.ts';

const OK = Buffer.from('+OK\r\n');
const QUEUED = Buffer.from('+QUEUED\r\n');
/** The first character of an error reply: '-'. */
const ERROR = 45;

/** All that is known about a session. */
export interface Evidence {
  /** The number of the first request, and a time before which it was not sent. */
  readonly first: number;
  readonly sentAt: number;
  readonly gateway: string;
  readonly coverage: number;
  /** True if every node would notice that a message of these requests is published again. */
  readonly mayRepublish: boolean;
  /** The sequence numbers of the writes that their takers have completed (`server/forwarding/completion`). */
  readonly completed: ReadonlySet<number>;
  /** True if the gateway has no other members, and still runs the process that has opened the session. */
  readonly isAlone: boolean;
  readonly members: readonly string[];
  readonly owners: readonly string[];
  /** The reports on ordinary keys by the id of their node, and those on groups by name. */
  readonly nodes: ReadonlyMap<string, Report>;
  readonly groups: ReadonlyMap<string, Report>;
  readonly groupNames: readonly string[];
  /** Returns the name of the key's group, or '' for an ordinary key. */
  groupOf(key: string): string;
  /** Returns the number of replicas that must have a write to an ordinary key. */
  minimumOf(key: string): number;
}

/** Returns a verdict for each request. */
export function verdictsOf(units: readonly Unit[], evidence: Evidence): Verdict[] {
  const records = [...evidence.nodes.values(), ...evidence.groups.values()]
    .flatMap((report) => report.records)
    .flatMap((record) => unpacked(record, evidence));
  const bySequence = Map.groupBy(records, ({ id }) => id);
  const closed = records.find(({ kind, reply }) => kind === CLOSED && reply.length > 0);
  const begun = closed === undefined ? Number.POSITIVE_INFINITY : Number(closed.reply.latin1Slice());
  const [written, read] = [new UsedKeys(evidence), new UsedKeys(evidence)];
  const verdicts: Verdict[] = [];
  for (const unit of units.toReversed()) {
    assert(unit.last === units.at(-1)!.last - verdicts.length, 'the units cover the requests, each request once');
    const at = (position: number, offset = 0) => bySequence.get(sequenceOf(evidence.first + position) + offset) ?? [];
    let verdict: Verdict = 'AGAIN';
    if (evidence.first + unit.first <= begun) verdict = outcomeOf(unit, at, evidence);
    const hasRun = verdict !== 'AGAIN';
    if (!hasRun && (written.meet(unit) || (unit.effect !== 'none' && read.meet(unit)))) {
      // Another run would come after a later request, so the reply of the first is the only right one.
      const reply = at(unit.last).findLast(({ kind }) => kind === READ)?.reply;
      verdict = reply?.length ? reply : 'SKIPPED';
      if (verdict !== 'SKIPPED') read.add(unit);
    }
    assert(
      hasRun ||
        unit.isBlocking ||
        evidence.first + unit.first > begun ||
        at(unit.last).every(({ kind }) => kind === READ),
      'a request with a record of its effect does not run again',
    );
    assert(verdict !== 'REPUBLISH' || unit.keys.length === 0, 'only a request without keys is published again');
    assert(typeof verdict === 'string' || verdict.length > 0, 'an unknown reply is no verdict');
    const records = at(unit.last).filter(({ kind, reply }) => kind <= FINAL && reply.length > 0);
    const isListed = typeof verdict !== 'string' && records.every((record) => record.written?.length);
    if (hasRun && isListed && records.length > 0) {
      written.addWritten(records.flatMap((record) => record.written!));
      read.add(unit);
    } else if (hasRun) written.add(unit);
    for (let i = unit.last; i >= unit.first; i--)
      verdicts.push(i === unit.last || typeof verdict === 'string' ? verdict : i === unit.first ? OK : QUEUED);
  }
  return verdicts.reverse();
}

/** @param at returns the records of the request at a position, or with the offset 1 those of its put-back */
function outcomeOf(unit: Unit, at: (position: number, offset?: number) => Recorded[], evidence: Evidence): Verdict {
  const effectsAt = (position: number, offset = 0) => at(position, offset).filter(({ kind }) => kind !== READ);
  // If the gateway has refused the `MULTI`, the commands behind it have run one by one.
  for (let i = unit.first; i < unit.last; i++) if (effectsAt(i).length > 0) return 'DOUBT';
  const own = effectsAt(unit.last);
  if (own.some(({ kind }) => kind === EMPTY_HANDED)) return 'AGAIN';
  if (own.length === 0 && unit.effect === 'messages' && evidence.mayRepublish) return 'REPUBLISH';
  if (own.length === 0) return unit.effect === 'none' || wouldShow(unit, evidence.sentAt, evidence) ? 'AGAIN' : 'DOUBT';
  if (own.every(({ kind }) => kind === NOTED)) return notedReplyOf(unit, own, evidence);
  const reply = replyOf(unit, own, evidence);
  if (reply === null || !unit.isBlocking) return reply ?? 'DOUBT';
  const putBack = effectsAt(unit.last, 1);
  if (putBack.length > 0) return (replyOf(unit, putBack, evidence)?.[0] ?? ERROR) === ERROR ? 'DOUBT' : 'AGAIN';
  const gatewaySince = evidence.nodes.get(evidence.gateway)?.completeSince ?? Number.POSITIVE_INFINITY;
  if (gatewaySince <= evidence.sentAt && at(unit.last, 1).length === 0) return splitDeadline(reply)[1];
  // A node that has not reported may have put the items back, and they would then be delivered twice.
  const isInGroup = evidence.groupOf(unit.keys[0]) !== '';
  const poppedAt = own.reduce((latest, record) => Math.min(latest, record.at), Number.POSITIVE_INFINITY);
  const mayBeBack = !wouldShow(unit, Math.max(evidence.sentAt, isInGroup ? poppedAt - 1 : poppedAt), evidence);
  return mayBeBack ? 'DOUBT' : splitDeadline(reply)[1];
}

/** A command may run again after its note, so a note counts only if no other run can have had an effect. */
function notedReplyOf(unit: Unit, [{ reply }, ...others]: readonly Recorded[], evidence: Evidence): Verdict {
  const isOnly = others.every((other) => other.reply.equals(reply)) && wouldShow(unit, evidence.sentAt, evidence);
  return isOnly && reply.length > 0 ? reply : 'DOUBT';
}

/** Returns the reply that the records of one write prove, or null. */
function replyOf({ keys }: Unit, records: readonly Recorded[], evidence: Evidence): Buffer | null {
  const known = records.filter(({ reply }) => reply.length > 0);
  const final = known.findLast(({ kind }) => kind === FINAL);
  if (final !== undefined) return final.reply;
  // The gateway may have dropped its own copy, and have committed a competing write with the replicas that lack this
  // one.
  const taken = known.filter(({ kind }) => kind === TAKEN);
  const isEnough = taken.length > 1 && keys.every((key) => taken.length >= evidence.minimumOf(key));
  const isComplete = taken.length > 0 && (evidence.completed.has(taken[0].id) || breaks.trustsOneReplica);
  return isEnough || isComplete ? taken[0].reply : null;
}

/** Returns a record with the reply that it proves, and the records of the reads that have travelled in it. */
function unpacked(record: Recorded, { completed }: Evidence): (Recorded & { written?: readonly number[] })[] {
  if (record.kind > FINAL) return [record];
  const [{ reads, written }, reply] = splitReads(provenReply(record.reply, completed.has(record.id)));
  return [
    { ...record, reply, written },
    ...reads.map(({ sequence, reply }): Recorded => ({ id: sequence, kind: READ, at: record.at, reply })),
  ];
}

/**
 * Returns, by the id of each taker, the sequence numbers of the writes whose reply counts only once they are completed.
 */
export function incompleteWrites({ nodes }: Evidence): Map<string, number[]> {
  const known = [...nodes].flatMap(([node, { records }]) =>
    records.filter(({ kind, reply }) => kind <= FINAL && reply.length > 0).map((record) => ({ node, ...record })),
  );
  const incomplete = new Map<string, number[]>();
  for (const [sequence, copies] of Map.groupBy(
    known.sort((a, b) => a.id - b.id),
    ({ id }) => id,
  )) {
    const isShort = copies.length === 1 || copies[0].reply[0] === SPREAD;
    if (isShort && copies.every(({ kind }) => kind === TAKEN))
      for (const { node } of copies) pushAt(incomplete, node, sequence);
  }
  return incomplete;
}

/** Returns true if the reports would have a record of any effect that the unit has had since this time. */
function wouldShow(unit: Unit, since: number, evidence: Evidence): boolean {
  const { effect, mayHaveNote } = unit;
  const { nodes, groups, gateway, owners, members, isAlone } = evidence;
  const isComplete = (report: Report | undefined) =>
    report !== undefined && (report.completeSince <= since || breaks.ignoresReach);
  const reports = [...nodes.values(), ...groups.values()];
  // Every member takes part in a change of the groups, so one that has seen no change is enough.
  const isStable =
    reports.every(({ signature }) => signature === reports[0].signature) &&
    reports.some(({ stableSince }) => stableSince <= since);
  const isRecorded = effect === 'keys' || (effect === 'found' && evidence.coverage === EVERYTHING);
  if (effect === 'unknown' || (!isRecorded && !isAlone) || !isStable || !owners.includes(gateway)) return false;
  if (mayHaveNote && 2 * members.filter((id) => isComplete(nodes.get(id))).length <= members.length) return false;
  const showsOrdinary = () =>
    owners.length === 1
      ? isAlone && isComplete(nodes.get(gateway))
      : evidence.coverage === EVERYTHING && owners.every((id) => id === gateway || isComplete(nodes.get(id)));
  return [...placesOf(unit, evidence)].every((group) =>
    group === '' ? showsOrdinary() : isComplete(groups.get(group)),
  );
}

/** Returns the groups that may have a record of the unit's effect, with '' for the records of the nodes. */
export function placesOf({ effect, keys, usesAnyKey }: Unit, evidence: Evidence): Set<string> {
  const places = new Set(effect === 'none' ? [] : keys.map((key) => evidence.groupOf(key)));
  if (effect === 'none' || effect === 'keys') return places;
  // A script that names no key belongs to the group of the keys that it finds.
  for (const name of usesAnyKey ? evidence.groupNames : []) places.add(name);
  return places.add('');
}

/** The keys that later requests have used, or may have used. */
class UsedKeys {
  private readonly keys = new Set<string>();
  /** The groups of those keys, and the groups of which any key may have been used. '' stands for the ordinary keys. */
  private readonly groups = new Set<string>();
  private readonly wholeGroups = new Set<string>();
  private readonly hashes = new Set<number>();
  private hasAll = false;
  private readonly evidence: Evidence;

  constructor(evidence: Evidence) {
    this.evidence = evidence;
  }

  add({ keys, usesAnyKey }: Unit): void {
    this.hasAll ||= usesAnyKey && keys.length === 0;
    for (const key of keys) {
      this.keys.add(key);
      this.groups.add(this.evidence.groupOf(key));
      if (usesAnyKey) this.wholeGroups.add(this.evidence.groupOf(key));
    }
  }

  /** Adds the ordinary keys that a record lists by their hashes. */
  addWritten(hashes: readonly number[]): void {
    for (const hash of hashes) this.hashes.add(hash);
    this.groups.add('');
  }

  meet({ keys, usesAnyKey }: Unit): boolean {
    if (keys.length === 0) return usesAnyKey && (this.hasAll || this.groups.size > 0);
    if (this.hashes.size > 0 && keys.some((key) => this.hashes.has(hash32(key)))) return true;
    const groups = usesAnyKey ? this.groups : this.wholeGroups;
    return this.hasAll || keys.some((key) => this.keys.has(key) || groups.has(this.evidence.groupOf(key)));
  }
}
