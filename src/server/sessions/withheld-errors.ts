/**
 * Keeps the errors of a failing gateway from the client of a session, for as long as another node may do better.
 *
 * - While the gateway can't validate its sessions, it may be the one that is cut off. The error waits, and the client
 *   can leave.
 * - If the gateway is validated and `DYNAMO RESOLVE` could settle every unanswered request, the connection is closed
 *   instead.
 * - Otherwise the client gets the error, as it would without a session.
 */

import { forClients } from '../../base/error-codes.ts';
import * as errors from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { ReplyPlaceholder } from '../../connection/client.ts';
import type { Session, Stamp } from '../../connection/stamp.ts';
import { reaches } from '../../services/failover/standing.ts';
import type { Runner } from '../execution/runner.ts';
import { HOLD_MS, type Validation } from './validation.ts';

const textsOf = (...list: errors.ReplyError[]) =>
  new Set(list.map((error) => forClients(errors.errorBytes(error).latin1Slice())));
const DOUBTS = textsOf(errors.MAY_HAVE_RUN, errors.TOO_FEW_COPIES);
const TOO_FEW = textsOf(errors.NO_HOMES_TO_READ, errors.NO_HOMES_TO_WRITE);
/** These say that nothing was changed. */
const REFUSALS = textsOf(
  errors.NO_GROUP_COORDINATOR,
  errors.NO_COORDINATOR,
  errors.NO_HOMES_TO_READ,
  errors.NO_HOMES_TO_WRITE,
  errors.REPLY_OVERTAKEN,
  errors.SESSION_OVER,
);
/** None of those errors is longer. */
const MAX_ERROR_BYTES = 256;

interface Withheld {
  readonly placeholder: ReplyPlaceholder;
  readonly error: Buffer;
  /** True if a verdict would be better than the error. */
  readonly wantsVerdict: boolean;
  readonly at: number;
}

export class WithheldErrors {
  private withheld: Withheld[] = [];
  private readonly runner: Pick<Runner, 'output' | 'clock' | 'timers'>;
  private readonly cluster: Cluster;
  private readonly validation: Validation;
  private readonly close: (session: Session) => void;

  /** @param close ends the session's connection */
  constructor(
    runner: Pick<Runner, 'output' | 'clock' | 'timers'>,
    cluster: Cluster,
    validation: Validation,
    close: (session: Session) => void,
  ) {
    this.runner = runner;
    this.cluster = cluster;
    this.validation = validation;
    this.close = close;
    runner.output.withholds = (placeholder, error) => this.withholds(placeholder, error);
  }

  private withholds(placeholder: ReplyPlaceholder, error: Buffer): boolean {
    const { session, sequence, isCovered, isPart, wasWithheld } = placeholder.stamp!;
    if (session === null || error.length > MAX_ERROR_BYTES) return false;
    const text = forClients(error.latin1Slice());
    if (!DOUBTS.has(text) && !REFUSALS.has(text)) return false;
    session.hasUnseenFailure ||= !isOpen(session);
    // A command that writes nothing, such as `WATCH`, can be sent again without a record.
    const mayBeInDoubt = !isCovered && session.lastUncovered >= sequence;
    if (mayBeInDoubt || isPart || wasWithheld || !isOpen(session) || this.validation.isIsolated) return false;
    // A read that has failed only because this node has lost its ballot succeeds when it is sent again.
    const isLostRead = placeholder.replaces === 'read' && text.includes(errors.NO_GROUP_COORDINATOR.message);
    // So does a command whose coordinator has just returned, and still takes the other replicas for dead.
    const isOutdated = TOO_FEW.has(text) && this.reachesAll;
    placeholder.isWithheld = placeholder.stamp!.wasWithheld = true;
    const at = this.runner.clock.monotonic();
    this.withheld.push({ placeholder, error, wantsVerdict: DOUBTS.has(text) || isLostRead || isOutdated, at });
    this.validation.expire();
    this.runner.timers.stir?.();
    return true;
  }

  sweep(): void {
    if (this.withheld.length === 0) return;
    const { output, clock, timers } = this.runner;
    const [now, { isIsolated, isCurrent }] = [clock.monotonic(), this.validation];
    const outages = this.cluster.groups.all.flatMap(({ unservedMs }) => unservedMs ?? []);
    const isElecting = outages.some((ms) => ms < HOLD_MS);
    for (const entry of this.withheld.splice(0)) {
      const { placeholder, error, wantsVerdict, at } = entry;
      const stamp = placeholder.stamp!;
      const mayHope = isOpen(stamp.session!) && !isIsolated && now - at < HOLD_MS;
      if (mayHope && (!isCurrent || (wantsVerdict && isElecting))) this.withheld.push(entry);
      else {
        if (mayHope && wantsVerdict && outages.length === 0 && this.canBeSettled(stamp)) this.close(stamp.session!);
        placeholder.isWithheld = false;
        output.fill(placeholder, error);
      }
    }
    timers.stir?.();
  }

  /** Returns true if the loss of the connection would leave neither this request nor a later one in doubt. */
  private canBeSettled({ sequence, session }: Stamp): boolean {
    if (session!.lastUncovered >= sequence) return false;
    return session!.lastOrdinary < sequence || this.reachesAll;
  }

  private get reachesAll(): boolean {
    return [...this.cluster.ring.owners].every((id) => reaches(this.cluster, id));
  }
}

const isOpen = ({ closedAt }: Session) => closedAt === Number.POSITIVE_INFINITY;
