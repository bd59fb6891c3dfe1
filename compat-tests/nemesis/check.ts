/** Checks a cluster after the faults: it must hold values that the ledger allows. */
import { connected, connectTo } from '../harness/clients.ts';
import type { TestCluster } from '../harness/cluster.ts';
import type { TestNode } from '../harness/node.ts';
import { CollectionsCheck } from './collections-check.ts';
import { itemsOf, type Ledger, type Versions } from './ledger.ts';

const REPLICAS = 3;
const BATCH = 200;

/** A few keys of the ledger that differ between nodes, with both values, for a report. */
export async function differingKeys(ledger: Ledger, cluster: TestCluster, most = 5): Promise<string[]> {
  const { singles, counters, races, blind, baskets, rising } = ledger;
  const keys = [counters, rising, baskets, blind, races, singles].flatMap((map: Map<string, unknown>) => [
    ...map.keys(),
  ]);
  const found: string[] = [];
  for (let at = 0; at < keys.length && found.length < most; at += BATCH) {
    const part = keys.slice(at, at + BATCH);
    const shown = await Promise.all(
      cluster.nodes.map(async (m) => {
        const redis = connectTo(m.port);
        try {
          await connected(redis);
          const pipeline = redis.pipeline();
          for (const key of part) pipeline.call('DYNAMO', 'PEEK', key);
          const answers = (await pipeline.exec()) ?? [];
          // contexts are sealed anew for each reader, so their content is compared
          return answers.map(([error, reply]) => (error === null ? String((reply as unknown[])[1]) : error.message));
        } finally {
          redis.disconnect();
        }
      }),
    );
    part.forEach((key, i) => {
      const each = shown.map((s) => s[i]);
      // with five nodes some don't hold the key, and show nothing
      const held = cluster.nodes.length > REPLICAS ? each.filter((s) => s !== '') : each;
      if (new Set(held).size > 1 && found.length < most)
        found.push(`${key}: ${each.map((s, n) => `${cluster.nodes[n].name} has [${s}]`).join(', ')}`);
    });
  }
  return found;
}

/** Reads many keys, through all nodes in turn. */
async function ask<T>(
  nodes: readonly TestNode[],
  keys: readonly string[],
  command: readonly string[],
  each: (key: string, reply: T) => void,
): Promise<void> {
  const connections = nodes.map((m) => connectTo(m.port));
  try {
    for (let at = 0; at < keys.length; at += BATCH) {
      const redis = connections[(at / BATCH) % connections.length];
      await connected(redis);
      const part = keys.slice(at, at + BATCH);
      const pipeline = redis.pipeline();
      for (const key of part) pipeline.call(command[0], key, ...command.slice(1));
      const answers = (await pipeline.exec()) ?? [];
      part.forEach((key, i) => {
        const [error, reply] = answers[i];
        if (error !== null) throw new Error(`${command[0]} ${key}: ${error.message}`);
        each(key, reply as T);
      });
    }
  } finally {
    for (const redis of connections) redis.disconnect();
  }
}

function checkVersions(key: string, { writes }: Versions, values: readonly string[], wrong: (text: string) => void) {
  for (const value of values) if (!writes.has(value)) wrong(`${key} has a sibling that nobody wrote: ${value}`);
  if (new Set(values).size < values.length) wrong(`${key} has a sibling twice: ${values.join(' ')}`);
  for (const [value, { outcome, covers }] of writes) {
    if (outcome !== 'acked') continue;
    for (const old of covers)
      if (values.includes(old)) wrong(`${key}: ${old} is there, though ${value} had replaced it`);
  }
}

/**
 * Finds values that contradict the replies that clients got.
 * @param strict no links were cut and no two nodes were away at once, so all replies must be as from a single server
 */
export async function violations(ledger: Ledger, cluster: TestCluster, strict: boolean): Promise<string[]> {
  const found: string[] = strict ? [...ledger.surprises] : [];
  const wrong = (text: string) => found.push(text);
  const nodes = cluster.up;

  await ask<string | null>(nodes, [...ledger.singles.keys()], ['GET'], (key, value) => {
    const { value: written, set, deleted } = ledger.singles.get(key)!;
    if (value !== null && value !== written) wrong(`${key} is ${value}, which nobody wrote`);
    if (value === null && set === 'acked' && deleted === 'no') wrong(`${key} is lost`);
    if (value !== null && deleted === 'acked') wrong(`${key} is there again, though it was deleted`);
  });
  await ask<string | null>(nodes, [...ledger.counters.keys()], ['GET'], (key, value) => {
    const { acked, unknown } = ledger.counters.get(key)!;
    const n = Number(value);
    if (n < acked || n > acked + unknown) wrong(`${key} is ${n}: ${acked} acknowledged, ${unknown} unknown`);
  });
  await ask<string | null>(nodes, [...ledger.rising.keys()], ['GET'], (key, value) => {
    const { acked, unknown } = ledger.rising.get(key)!;
    const n = Number(value);
    if (n !== acked && !unknown.has(n)) wrong(`${key} is ${n}, and ${acked} was acknowledged last`);
  });
  await ask<string | null>(nodes, [...ledger.races.keys()], ['GET'], (key, value) => {
    const { winners, unknown, losers } = ledger.races.get(key)!;
    if (strict && winners.length > 1) wrong(`${key} was won by ${winners.join(' and ')}`);
    if (value === null) {
      if (winners.length > 0) wrong(`${key} is lost, though ${winners.join(' and ')} had won`);
      // on two sides of a cut both may lose
      else if (strict && losers > 0) wrong(`${key} was won by nobody, though ${losers} were told that it was`);
    } else if (![...winners, ...unknown].includes(value)) wrong(`${key} is ${value}, won by ${winners.join()}`);
  });
  await ask<[string, string[]]>(nodes, [...ledger.blind.keys()], ['DGET'], (key, [, values]) => {
    const versions = ledger.blind.get(key)!;
    checkVersions(key, versions, values, wrong);
    for (const [value, { outcome }] of versions.writes)
      if (outcome === 'acked' && !values.includes(value)) wrong(`${key} has lost the sibling ${value}`);
  });
  await ask<[string, string[]]>(nodes, [...ledger.baskets.keys()], ['DGET'], (key, [, values]) => {
    const versions = ledger.baskets.get(key)!;
    checkVersions(key, versions, values, wrong);
    const items = new Set(values.flatMap(itemsOf));
    for (const [value, { outcome }] of versions.writes) {
      // the last item of each version was added by its writer
      const own = itemsOf(value).at(-1)!;
      if (outcome === 'acked' && !items.has(own)) wrong(`${key} has lost the item ${own}`);
    }
  });
  await new CollectionsCheck(ledger, nodes, wrong).run();
  return found;
}
