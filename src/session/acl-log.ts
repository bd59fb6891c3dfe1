/** `ACL LOG`: commands that were refused lately, and logins that failed. Repetitions are counted. */
import type { Config } from '../config/config.ts';

export type Reason = 'command' | 'key' | 'channel' | 'auth';
/** A certificate that logs nobody in is listed too. */
type LoggedReason = Reason | 'tls-cert';
export type Context = 'toplevel' | 'multi' | 'lua';

interface Refusal {
  readonly reason: LoggedReason;
  readonly context: Context;
  /** The command, the key or the channel. */
  readonly object: string;
  readonly user: string;
  /** As `CLIENT LIST` shows it. */
  readonly client: string;
}

export interface Entry extends Refusal {
  readonly id: number;
  count: number;
  /** Wall-clock ms of the first time, and of the last. */
  readonly firstAt: number;
  at: number;
}

/** The same event within this time is the same entry, in ms; and the number of entries that are searched for it. */
const SAME_MS = 60_000;
const LOOKED_AT = 10;

export class AclLog {
  /** The latest comes first. */
  entries: Entry[] = [];
  /** All refusals, also those that have left the log. */
  readonly counts: Record<LoggedReason, number> = { auth: 0, command: 0, key: 0, channel: 0, 'tls-cert': 0 };
  private nextId = 0;
  private readonly config: Config;

  constructor(config: Config) {
    this.config = config;
  }

  add(refusal: Refusal, now: number): void {
    const { entries } = this;
    const same = entries
      .slice(0, LOOKED_AT)
      .findIndex(
        (e) =>
          e.reason === refusal.reason &&
          e.context === refusal.context &&
          e.object === refusal.object &&
          e.user === refusal.user &&
          now - e.at <= SAME_MS,
      );
    const { id, count, firstAt } =
      same < 0 ? { id: this.nextId++, count: 0, firstAt: now } : entries.splice(same, 1)[0];
    entries.unshift({ ...refusal, id, count: count + 1, firstAt, at: now });
    this.counts[refusal.reason]++;
    const most = this.config.num('acllog-max-len');
    if (entries.length > most) entries.length = most;
  }

  resetCounts(): void {
    const { counts } = this;
    counts.auth = counts.command = counts.key = counts.channel = counts['tls-cert'] = 0;
  }
}
