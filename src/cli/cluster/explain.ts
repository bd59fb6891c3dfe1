/**
 * `gramme explain`: shows where a key lives and what each replica holds of it. With `--json` it prints the fields of
 * `DYNAMO EXPLAIN` unchanged. Otherwise it describes each replica's causal context in words.
 */
import { msOfHlc } from '../../causality/clock.ts';
import { latestWriteOf } from '../../commands/cluster/agreement.ts';
import { shortId } from '../../status/health.ts';
import {
  databaseIn,
  type Fields,
  listOf,
  pairs,
  print,
  printLine,
  sayJson,
  type Target,
  withNode,
} from '../client/node-options.ts';
import { eventTime } from './events.ts';

/** The words for the roles of `DYNAMO EXPLAIN`. */
export const ROLES: Record<string, string> = {
  home: 'replica',
  'becomes home': 'future replica',
  'stands in': 'fallback',
};

export async function explain(key: string, target: Target): Promise<void> {
  await withNode(target, async (node) => {
    const db = databaseIn(target.url);
    if (db !== undefined) await node.call('SELECT', db);
    const { context, hinted, ...rest } = pairs(await node.call('DYNAMO', 'EXPLAIN', key));
    const [holders, hints] = [listOf(context), listOf(hinted)];
    if (target.json) {
      sayJson({ key, ...rest, context: holders, hinted: hints });
      return;
    }
    print(target, { key, ...rest });
    holderLines(holders, 'group' in rest).forEach(printLine);
    for (const hint of hints)
      printLine(`  ${shortId(String(hint['held-by']))} holds a hint for ${shortId(String(hint['owner']))}`);
  });
}

/** Returns a text that is equal for holders of the same state. The contexts of healthy voters of a group may differ. */
export function stateNameOf(holder: Fields, isInGroup: boolean): string {
  return `${isInGroup ? '' : holder['hash']} ${holder['checksum']}`;
}

/** Returns one line for each node. Nodes that hold the same state of the key get the same state number. */
function holderLines(holders: readonly Fields[], isInGroup: boolean): string[] {
  const stateOf = (holder: Fields) => stateNameOf(holder, isInGroup);
  const states = [...new Set(holders.filter((holder) => holder['context']).map(stateOf))];
  const holds = (holder: Fields) => {
    if (holder['context'] === null) return 'no answer';
    if (holder['context'] === '') return 'no copy';
    const siblings = Number(holder['siblings']);
    const latest = latestWriteOf(String(holder['context']));
    return [
      `state ${states.indexOf(stateOf(holder)) + 1}`,
      ...(siblings === 0 ? ['deleted or expired'] : siblings > 1 ? [`${siblings} siblings`] : []),
      `last written ${eventTime(msOfHlc(latest))}`,
    ].join(', ');
  };
  return holders.map((holder) => {
    const role = ROLES[String(holder['role'])] ?? holder['role'];
    return `  ${shortId(String(holder['node']))}  ${role}, ${holder['state']}: ${holds(holder)}`;
  });
}
