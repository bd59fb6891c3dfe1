/**
 * Prevents keys from expiring too early while an import replays old commands.
 *
 * An expiry time (deadline) in a snapshot or command may have passed, although a later command extends or removes it.
 * The target would then drop the key too early. Expiry times that are near or past are therefore shifted by 2,100
 * years, and shifted back when the import has caught up. Keys that really expired in between are deleted by the
 * replayed commands.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isTemporary, type ToolConnection } from '../client/connection.ts';
import { KeyReader } from './key-reader.ts';
import type { Pipeline } from './pipeline.ts';

/** The shift leads to years that nobody chooses for a TTL, and in which a hash field's TTL may still end. */
export const SHIFT_MS = 2100 * 365 * 86_400_000;
/** Only deadlines within this many ms are shifted, because no import is expected to take longer. */
const NEAR_MS = 6 * 3_600_000;
/** After a temporary error of the target, `moveBack` pauses for this many ms and begins again, up to `MAX_TRIES` times. */
const PAUSE_MS = 500;
const MAX_TRIES = 60;

/**
 * The common part of the scripts below. A script reads and sets a deadline atomically, because changes keep arriving.
 * ARGV[1] is the highest shifted deadline.
 */
const REAL = `local function real(at)
  return at > ${SHIFT_MS} and at <= tonumber(ARGV[1]) and at - ${SHIFT_MS} or at
end
local key = KEYS[1]
local function ofField(field) return redis.call('HPEXPIRETIME', key, 'FIELDS', 1, field)[1] end`;

const MOVE_BACK = `${REAL}
if ARGV[2] == 'true' and redis.call('TYPE', key).ok == 'hash' then
  for _, field in ipairs(redis.call('HKEYS', key)) do
    local at = ofField(field)
    if real(at) ~= at then redis.call('HPEXPIREAT', key, real(at), 'FIELDS', 1, field) end
  end
end
local at = redis.call('PEXPIRETIME', key)
if real(at) ~= at then redis.call('PEXPIREAT', key, real(at)) end`;

/** The script that replaces `HPEXPIREAT` with `GT` or `LT`, which must compare the real deadlines. */
const COMPARE_FIELDS = `${REAL}
local new = real(tonumber(ARGV[2]))
for i = 6, #ARGV do
  local old = real(ofField(ARGV[i]))
  if old == -1 then old = math.huge end
  if old ~= new and (new > old) == (ARGV[3]:upper() == 'GT') then
    redis.call('HPEXPIREAT', key, ARGV[2], 'FIELDS', 1, ARGV[i])
  end
end`;

/** Returns the position of the deadline in a replicated command, or 0 if the command has none. */
export function deadlineIn(name: string, args: readonly string[]): number {
  const behind = (word: RegExp, from: number) => args.findIndex((arg, i) => i >= from && word.test(arg)) + 1;
  switch (name) {
    case 'pexpireat':
    case 'hpexpireat':
      return 2;
    case 'restore':
      return behind(/^absttl$/i, 4) > 0 ? 2 : 0;
    case 'set':
      return behind(/^pxat$/i, 3);
    case 'msetex':
      return behind(/^pxat$/i, 2 + 2 * Number(args[1]));
    case 'hsetex': {
      // The options may come before the fields or after them.
      const count = behind(/^fields$/i, 2);
      const at = behind(/^pxat$/i, 2);
      return at < count ? at : behind(/^pxat$/i, count + 1 + 2 * Number(args[count]));
    }
    default:
      return 0;
  }
}

type Server = Pick<ToolConnection, 'call'>;

export class TtlShift {
  /** The time up to which deadlines are shifted, or 0 while none are shifted. */
  private until = 0;
  /** The highest shifted deadline, or 0 if there is none. */
  private highest = 0;
  private hasFields = false;
  /** True if databases were swapped during the scan of `moveBack`, which may therefore have missed keys. */
  private hasSwapped = false;

  get isOn(): boolean {
    return this.until > 0;
  }

  /** Starts shifting deadlines, because old data is about to be replayed. */
  begin(): void {
    this.until = Date.now() + NEAR_MS;
  }

  /** Stops shifting deadlines, because the import has caught up. */
  end(): void {
    this.until = 0;
  }

  /** Returns the deadline to write in place of this one. A deadline of 0 means none, and stays 0. */
  of(deadline: number, isField = false): number {
    // A real deadline among the shifted ones would be moved into the past, so it ends just before them.
    if (deadline > SHIFT_MS && deadline <= Math.max(this.highest, SHIFT_MS + this.until)) return SHIFT_MS;
    if (!(deadline > 0 && deadline <= this.until)) return deadline;
    this.hasFields ||= isField;
    this.highest = Math.max(this.highest, deadline + SHIFT_MS);
    return deadline + SHIFT_MS;
  }

  /** Returns the commands to send in place of this one. */
  commands(given: string[]): string[][] {
    const name = given[0].toLowerCase();
    this.hasSwapped ||= name === 'swapdb';
    // A key gets its real deadlines before it moves, because the scan of `moveBack` may have passed its new place.
    if (!this.isOn && this.highest > 0 && /^(rename|renamenx|copy|move)$/.test(name))
      return [['EVAL', MOVE_BACK, '1', given[1], String(this.highest), String(this.hasFields)], given];
    return [this.shifted(name, given)];
  }

  private shifted(name: string, given: string[]): string[] {
    const at = deadlineIn(name, given);
    if (at === 0) return given;
    const moved = this.of(Number(given[at]), name.startsWith('h'));
    const args = moved >= SHIFT_MS && moved !== Number(given[at]) ? given.with(at, String(moved)) : given;
    if (this.highest === 0) return args;
    // The condition is dropped, because it was met at the source, and would compare shifted deadlines here.
    if (name === 'pexpireat') return args.slice(0, 3);
    if (name !== 'hpexpireat' || !/^[gl]t$/i.test(args[3])) return args;
    return ['EVAL', COMPARE_FIELDS, '1', args[1], String(this.highest), ...args.slice(2)];
  }

  /**
   * Restores the real expiry times of the keys. All commands from before `end` must have been answered.
   * @param server a connection that nobody else uses meanwhile
   * @param isOwn returns true for the keys of this import
   * @param replay the pipeline that goes on replaying commands
   */
  async moveBack(server: Server, isOwn: (key: string) => boolean, replay: Pick<Pipeline, 'answered'>): Promise<void> {
    for (let tries = 1; this.highest > 0; tries++)
      try {
        await this.moveAllBack(server, isOwn, replay);
      } catch (error) {
        // A real deadline is never moved, so a repeat does no harm, even after a write in doubt.
        if (!isTemporary(error) || tries === MAX_TRIES) throw error;
        await sleep(PAUSE_MS);
      }
  }

  private async moveAllBack(server: Server, isOwn: (key: string) => boolean, replay: Pick<Pipeline, 'answered'>) {
    const sha = String(await server.call('SCRIPT', 'LOAD', MOVE_BACK));
    const move = async (key: string) => {
      if (!this.hasFields && Number(await server.call('PEXPIRETIME', key)) <= SHIFT_MS) return;
      await server.call('EVALSHA', sha, '1', key, String(this.highest), String(this.hasFields));
    };
    const reader = new KeyReader(server);
    do {
      this.hasSwapped = false;
      await replay.answered;
      for (const db of await reader.databases())
        for await (const names of reader.names(db)) await Promise.all(names.filter(isOwn).map(move));
    } while (this.hasSwapped);
    this.highest = 0;
    this.hasFields = false;
  }
}
