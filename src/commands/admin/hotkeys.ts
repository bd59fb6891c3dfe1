/**
 * Implements `HOTKEYS` as in Redis 8.6. It finds the keys that cause the most CPU time and network traffic at this node
 * (docs/MONITORING.md).
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import type { Argv } from '../../resp/argv.ts';
import { SLOTS } from '../../ring/slots.ts';
import { BYTES, type HotKeysSession, MICROSECONDS } from '../../services/stats/hot-keys.ts';
import { integerWithin } from '../core/args.ts';
import { type CommandContext, type CommandSpec, family } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { replyValue } from '../core/reply-values.ts';

/** The upper limits of the options, which are the same as in Redis. */
const MAX_SHOWN = 64;
const MAX_SECONDS = 1_000_000;
const MAX_SAMPLE = 2 ** 31 - 1;

const fail = (text: string) => new ReplyError(`ERR ${text}`);
const between = (argv: Argv, i: number, what: string, most: number) =>
  integerWithin(argv, i, 1, most, `ERR ${what} must be between 1 and ${most}`);

/** Parses the list of metrics. As in Redis, an unknown metric is skipped. */
function readMetrics(argv: Argv): { hasCpu: boolean; hasNet: boolean; end: number } {
  if (argv.argc < 4 || !argv.is(2, 'METRICS')) throw fail('METRICS parameter is required');
  const end = 4 + integerWithin(argv, 3, 1, 2, 'ERR METRICS count must be > 0 and <= 2');
  if (end > argv.argc) throw fail('METRICS count does not match number of metric types provided');
  const [hasCpu, hasNet] = ['CPU', 'NET'].map((metric) => {
    const times = argv.strings(4, end).filter((word) => word.toUpperCase() === metric).length;
    if (times > 1) throw fail(`METRICS ${metric} defined more than once!`);
    return times === 1;
  });
  if (!hasCpu && !hasNet) throw fail('METRICS no valid metrics passed. Supported: CPU|NET');
  return { hasCpu, hasNet, end };
}

/**
 * Parses the list of slots. Any slot may be named, because the node that runs a slot's commands can change.
 * @param at the position of the number of slots
 */
function readSlots(argv: Argv, at: number): Set<number> {
  const count = between(argv, at, 'SLOTS count', SLOTS);
  if (at + count >= argv.argc) throw fail('not enough slot numbers provided');
  const slots = new Set<number>();
  for (let i = 1; i <= count; i++)
    slots.add(integerWithin(argv, at + i, 0, SLOTS - 1, 'ERR Invalid or out of range slot'));
  if (slots.size < count) throw fail('duplicate slot number');
  return slots;
}

function start({ argv, out, server }: CommandContext): void {
  const { hotKeys } = server;
  if (hotKeys.session?.count.isActive) throw fail('hotkey tracking session already in progress');
  const { hasCpu, hasNet, end } = readMetrics(argv);
  let [shown, durationMs, sample] = [10, 0, 1];
  let slots: Set<number> | null = null;
  for (let i = end; i < argv.argc; i += 2) {
    if (i + 1 === argv.argc) throw SYNTAX_ERROR;
    if (argv.is(i, 'COUNT')) shown = between(argv, i + 1, 'COUNT', MAX_SHOWN);
    else if (argv.is(i, 'DURATION')) durationMs = 1000 * between(argv, i + 1, 'DURATION', MAX_SECONDS);
    else if (argv.is(i, 'SAMPLE'))
      sample = integerWithin(argv, i + 1, 1, MAX_SAMPLE, 'ERR SAMPLE ratio must be positive');
    else if (argv.is(i, 'SLOTS')) {
      if (server.routing === null) throw fail('SLOTS parameter cannot be used in non-cluster mode');
      if (slots !== null) throw fail('SLOTS parameter already specified');
      slots = readSlots(argv, i + 1);
      i += slots.size;
    } else throw SYNTAX_ERROR;
  }
  hotKeys.session = { count: hotKeys.start({ durationMs, sample, slots, byDatabase: false }), shown, hasCpu, hasNet };
  out.ok();
}

function stop({ out, server: { hotKeys } }: CommandContext): void {
  if (hotKeys.session?.count.isActive) {
    hotKeys.stop(hotKeys.session.count);
    out.ok();
  } else out.nil();
}

function reset({ out, server: { hotKeys } }: CommandContext): void {
  if (hotKeys.session?.count.isActive) throw fail('hotkey tracking session in progress, stop tracking first');
  hotKeys.session = null;
  out.ok();
}

/** Returns the slots as ranges `[first, last]`. A range of a single slot is `[slot]`, and null means all slots. */
function rangesOf(slots: ReadonlySet<number> | null): number[][] {
  if (slots === null) return [[0, SLOTS - 1]];
  const ranges: number[][] = [];
  for (const slot of [...slots].sort((a, b) => a - b))
    if (slots.has(slot - 1)) ranges[ranges.length - 1][1] = slot;
    else ranges.push([slot]);
  return ranges;
}

function reportOf({ count, shown, hasCpu, hasNet }: HotKeysSession) {
  const { keys, all, inSlots, elapsed } = count;
  const { sample, slots } = count.options;
  const [hasSlots, isSampled] = [slots !== null, slots !== null && sample > 1];
  const whole = Math.round;
  const list = (column: number) => keys.top(column, shown).flatMap(([key, sums]) => [key, whole(sums[column]) || 1]);
  return {
    'tracking-active': Number(count.isActive),
    'sample-ratio': sample,
    'selected-slots': rangesOf(slots),
    ...(isSampled && { 'sampled-commands-selected-slots-us': whole(keys.totals[MICROSECONDS]) }),
    ...(hasSlots && { 'all-commands-selected-slots-us': whole(inSlots[MICROSECONDS]) }),
    'all-commands-all-slots-us': whole(all[MICROSECONDS]),
    ...(isSampled && { 'net-bytes-sampled-commands-selected-slots': whole(keys.totals[BYTES]) }),
    ...(hasSlots && { 'net-bytes-all-commands-selected-slots': whole(inSlots[BYTES]) }),
    'net-bytes-all-commands-all-slots': whole(all[BYTES]),
    'collection-start-time-unix-ms': whole(count.startedAt),
    'collection-duration-ms': whole(elapsed.ms),
    ...(hasCpu && {
      'total-cpu-time-user-ms': whole(elapsed.userMs),
      'total-cpu-time-sys-ms': whole(elapsed.systemMs),
    }),
    ...(hasNet && { 'total-net-bytes': whole(keys.totals[BYTES]) }),
    ...(hasCpu && { 'by-cpu-time-us': list(MICROSECONDS) }),
    ...(hasNet && { 'by-net-bytes': list(BYTES) }),
  };
}

function get({ out, server: { hotKeys } }: CommandContext): void {
  replyValue(out, hotKeys.session === null ? null : [reportOf(hotKeys.session)]);
}

const COMMON = {
  arity: 2,
  flags: ['admin', 'noscript'],
  follows: true,
  tips: ['request_policy:special'],
  since: '8.6.0',
  group: 'server',
} as const;

export const hotkeysCommands: CommandSpec[] = [
  container('hotkeys', 'server', '8.6.0', 'Finds the keys that take most processor time and traffic at this node.', [
    ...family(COMMON, [
      {
        name: 'start',
        arity: -2,
        summary: 'Begins to count, and forgets the last result.',
        syntax:
          'METRICS count [CPU] [NET] [COUNT k:integer] [DURATION seconds] [SAMPLE ratio:integer] [SLOTS count slot [slot ...]]',
        handler: start,
      },
      { name: 'stop', summary: 'Ends the counting, and keeps its result.', handler: stop },
      {
        name: 'get',
        tips: ['nondeterministic_output', 'request_policy:special', 'response_policy:special'],
        summary: 'Gives the result so far.',
        complexity: 'O(K) where K is the number of keys that it gives.',
        handler: get,
      },
      { name: 'reset', summary: 'Forgets the result of a counting that has ended.', handler: reset },
    ]),
    helpCommand('server', '8.6.1'),
  ]),
];
