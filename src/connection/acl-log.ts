/** The entries of `ACL LOG`: recently denied commands and failed logins. Repeated events share one entry. */
import { loggedText } from '../base/logged-text.ts';
import type { Config } from '../config/config.ts';

export type Reason = 'command' | 'key' | 'channel' | 'auth';
/** The log also lists client certificates that match no user (`tls-cert`). */
type LoggedReason = Reason | 'tls-cert';
export type Context = 'toplevel' | 'multi' | 'lua';

interface Refusal {
  readonly reason: LoggedReason;
  readonly context: Context;
  /** The command, key or channel that was denied. */
  readonly object: string;
  readonly user: string;
  /** The client's description, as `CLIENT LIST` shows it. */
  readonly client: string;
}

export interface Entry extends Refusal {
  readonly id: number;
  count: number;
  /** The wall-clock times of the first and the latest occurrence, in ms. */
  readonly firstAt: number;
  at: number;
}

/** An event joins an equal entry that is at most `SAME_MS` old and among the latest `LOOKED_AT` entries. */
const SAME_MS = 60_000;
const LOOKED_AT = 10;

export class AclLog {
  /** The entries, newest first. */
  entries: Entry[] = [];
  /** The total number of denials for each reason, including those that have left the log. */
  readonly counts: Record<LoggedReason, number> = { auth: 0, command: 0, key: 0, channel: 0, 'tls-cert': 0 };
  private nextId = 0;
  private readonly config: Config;

  constructor(config: Config) {
    this.config = config;
  }

  add(whole: Refusal, now: number): void {
    const { object, user, client } = whole;
    const refusal = { ...whole, object: loggedText(object), user: loggedText(user), client: loggedText(client) };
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
