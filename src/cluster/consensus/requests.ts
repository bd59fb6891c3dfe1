/**
 * Makes sure that a command forwarded to a key group takes effect at most once, however often it is sent
 * (docs/internals/CONSENSUS.md, "Repeating a command"). This is the coordinator's side;
 * `server/forwarding/group-requests.ts` is the sender's.
 *
 * A *request* is one attempt to send a command. It is a *repeat* if an earlier attempt may have run. A *receipt* is the
 * recorded reply of a command, which travels with its log entry. Three rules apply:
 *
 * 1. A request runs only under the ballot that it names. A delayed request therefore cannot run under a later ballot,
 *    in which its repeat may have run already.
 * 2. Within one ballot, a repeat cancels the earlier requests of its process that have not run yet.
 * 3. A repeat runs only if the receipt table proves that neither the command nor a later command of its connection has
 *    left an entry.
 *
 * A first attempt needs no lookup, so a gap in the table never affects a healthy group.
 */
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { GroupLog } from './log.ts';
import { bytesOfReceipts, type CommandId, type Receipt } from './protocol.ts';
import type { Missing, ReceiptTable } from './receipt-table.ts';

/** The size of the longest reply that a receipt records. It also limits the total size of the riders on one entry. */
export const MAX_RECEIPT_BYTES = tunable('group-receipt-bytes', 1024 * 1024, 16);
/**
 * The most riders that one connection may have. A *rider* is the receipt of a command that wrote nothing, which is
 * attached to the next log entry of the same connection.
 */
const MAX_RIDERS = tunable('group-riders', 4096, 1);

/**
 * The state of the group that a request is addressed to, as the sender knows it from the coordinator's announcement.
 */
export interface Position {
  readonly configuration: number;
  readonly ballot: number;
  /**
   * The index of an entry that was decided before the command was first sent. The command's own entry must come later.
   */
  readonly after: number;
}

export interface Request extends CommandId, Position {
  /**
   * A number that rises with each request that the forwarding process sends. It is 0 if the coordinator is the sender.
   */
  readonly number: number;
  /** True if an earlier attempt may have run. The coordinator clears the flag when it looks the command up. */
  isRepeat: boolean;
}

/**
 * The command's receipt, or what is known without one. `stale` means that the request names another ballot or was
 * cancelled by a repeat, and is returned to its sender.
 */
export type Verdict = Receipt | Missing | 'stale';

const connectionOf = ({ tag, connection }: CommandId) => `${tag}:${connection}`;

export class Requests {
  readonly table: ReceiptTable;
  private readonly log: GroupLog;
  /** For each forwarding process, by its tag: the `number` of its latest repeat under the present ballot. */
  private readonly latestRepeats = new Map<number, number>();
  /**
   * The receipts of commands that wrote nothing and are not confirmed yet, by connection. They are attached to the
   * connection's next entry, because such a command must not run again once that later write has taken effect.
   */
  private readonly riders = new Map<string, Receipt[]>();

  constructor(log: GroupLog, table: ReceiptTable) {
    this.table = table;
    this.log = log;
  }

  /** Decides what the serving coordinator does with a request. The command may run only if the verdict is `absent`. */
  judge(request: Request): Verdict {
    const { log, table } = this;
    const { tag, number, configuration, ballot, after } = request;
    if ((configuration !== log.head.configuration.n || ballot !== log.head.ballot) && !breaks.runsStaleRequests)
      return 'stale';
    if (number > 0 && number < (this.latestRepeats.get(tag) ?? 0) && !breaks.runsStaleRequests) return 'stale';
    if (!request.isRepeat) return 'absent';
    request.isRepeat = false;
    if (number > 0) this.latestRepeats.set(tag, number);
    if (breaks.repeatsBlindly) return 'absent';
    table.follow(log, log.last);
    const found = table.find(request, configuration, after);
    return found === 'overtaken' && breaks.repeatsOvertaken ? 'absent' : found;
  }

  /** Keeps the receipt of a command that has written nothing, until `onConfirmed` or its connection's next entry. */
  addRider(receipt: Receipt): void {
    if (receipt.connection === 0) return;
    const name = connectionOf(receipt);
    const riders = this.riders.get(name) ?? [];
    // If the command has run before under this ballot, its new result replaces the riders from that command on.
    while (riders.length > 0 && riders.at(-1)!.sequence >= receipt.sequence) riders.pop();
    if (!MAX_RIDERS.isReachedBy(riders.length)) riders.push(receipt);
    this.riders.set(name, riders);
  }

  /** Forgets the receipt of a command that wrote nothing, because its reply is now being sent. */
  onConfirmed(receipt: Receipt): void {
    const name = connectionOf(receipt);
    const riders = this.riders.get(name);
    if (riders?.[0] === receipt) riders.shift();
    if (riders?.length === 0) this.riders.delete(name);
  }

  /**
   * Returns the receipts to attach to a command's entry: as many of its connection's riders as fit, and then its own.
   */
  receiptsFor(own: Receipt): Receipt[] {
    if (this.riders.size === 0) return [own];
    const name = connectionOf(own);
    const riders = this.riders.get(name) ?? [];
    this.riders.delete(name);
    let bytes = 0;
    const fits = (rider: Receipt) => !MAX_RECEIPT_BYTES.isExceededBy((bytes += bytesOfReceipts([rider])));
    // Riders without a reply are left out. They would make a repeat report "it may have run" for a command that is
    // known to have changed nothing.
    return [...riders.filter((rider) => rider.sequence < own.sequence && rider.reply !== null && fits(rider)), own];
  }

  onBallotEnd(): void {
    this.table.dropUndecided();
    this.latestRepeats.clear();
    this.riders.clear();
  }
}
