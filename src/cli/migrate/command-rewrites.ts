/**
 * Commands on streams that servers pass on and can't be sent as they are, as commands that leave the same entries and
 * groups: forms that only a master may use, and what Redis has since 8.6 and Gramme does not. Nothing is kept of
 * idempotent producers, as in snapshots.
 */

/** XNACK: the entries stay pending, for a consumer without a name, and can be claimed at once. */
const GIVE_BACK = `local group, mode = ARGV[1], ARGV[2]:upper()
local ids, given, force, i = {}, nil, false, 3
while ARGV[i] do
  local option = ARGV[i]:upper()
  if option == 'FORCE' then force, i = true, i + 1
  elseif option == 'RETRYCOUNT' then given, i = ARGV[i + 1], i + 2
  else
    for k = 1, tonumber(ARGV[i + 1]) do ids[k] = ARGV[i + 1 + k] end
    i = i + 2 + #ids
  end
end
for _, id in ipairs(ids) do
  local pending = redis.call('XPENDING', KEYS[1], group, id, id, 1)[1]
  if pending or force then
    local old = math.min(pending and pending[4] or 0, 2^53 - 1)
    local count = given or ({ SILENT = math.max(old - 1, 0), FAIL = old, FATAL = 2^53 - 1 })[mode]
    redis.call('XCLAIM', KEYS[1], group, '', 0, id, 'TIME', 0, 'RETRYCOUNT', count, 'FORCE', 'JUSTID')
  end
end`;

/** The length of the option of XADD or XTRIM that begins at `i`. */
function wordsOfOption(args: readonly string[], i: number): number {
  if (/^(maxlen|minid)$/i.test(args[i])) return /^[=~]$/.test(args[i + 1]) ? 3 : 2;
  return /^idmp$/i.test(args[i]) ? 3 : /^(limit|idmpauto)$/i.test(args[i]) ? 2 : 1;
}

/** XADD without the options of idempotent producers. A duplicate has added nothing, and is passed on without an id. */
function plainAdd(args: string[]): string[] | null {
  let plain = args;
  let i = 2;
  while (i < plain.length && !/^[\d*]/.test(plain[i])) {
    if (/^idmp(auto)?$/i.test(plain[i])) plain = plain.toSpliced(i, wordsOfOption(plain, i));
    else i += wordsOfOption(plain, i);
  }
  return plain !== args && plain[i] === '*' ? null : plain;
}

/**
 * Redis passes `MAXLEN ~ n LIMIT m` on as `MAXLEN = n LIMIT m`, with the length that was left. It ignores that limit,
 * and refuses it from clients.
 */
export function forClients(args: string[]): string[] {
  if (!/^x(add|trim)$/i.test(args[0])) return args;
  let isApproximate = false;
  const limits: number[] = [];
  for (let i = 2; i < args.length && !/^[\d*]/.test(args[i]); i += wordsOfOption(args, i)) {
    if (/^limit$/i.test(args[i])) limits.push(i, i + 1);
    else if (/^(maxlen|minid)$/i.test(args[i])) isApproximate = args[i + 1] === '~';
  }
  return isApproximate || limits.length === 0 ? args : args.filter((_, i) => !limits.includes(i));
}

/** The command to send to Gramme in place of this one; null for none. */
export function rewriteCommand(args: string[]): string[] | null {
  switch (args[0].toLowerCase()) {
    case 'xadd':
      return plainAdd(args);
    case 'xnack':
      return ['EVAL', GIVE_BACK, '1', ...args.slice(1)];
    case 'xcfgset':
    case 'xidmprecord':
      return null;
    default:
      return args;
  }
}
