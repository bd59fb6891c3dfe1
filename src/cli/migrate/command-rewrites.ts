/**
 * Commands on streams that servers pass on in forms that only a master may use, as commands that leave the same
 * entries. The names of idempotent messages are left out.
 */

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
function withoutExactLimit(args: string[]): string[] {
  let isApproximate = false;
  const limits: number[] = [];
  for (let i = 2; i < args.length && !/^[\d*]/.test(args[i]); i += wordsOfOption(args, i)) {
    if (/^limit$/i.test(args[i])) limits.push(i, i + 1);
    else if (/^(maxlen|minid)$/i.test(args[i])) isApproximate = args[i + 1] === '~';
  }
  return isApproximate || limits.length === 0 ? args : args.filter((_, i) => !limits.includes(i));
}

/** The command that a client sends in place of this one; null for none. */
export function forClients(args: string[]): string[] | null {
  if (/^xadd$/i.test(args[0])) return plainAdd(withoutExactLimit(args));
  return /^xtrim$/i.test(args[0]) ? withoutExactLimit(args) : args;
}
