/** What the tests of search share: one connection to a simulated node. */
import assert from 'node:assert/strict';
import { type ClusterOptions, type Machine, SimCluster } from '../cluster.ts';
import type { Reply, SimClient } from '../world/client.ts';

const ANSWER_MS = 90_000;

/** Texts are sent as UTF-8. A command in one text has blanks between its words. */
export type Line = string | readonly (string | Buffer)[];

export class SearchClient {
  private readonly client: SimClient;
  private readonly machine: Machine;

  constructor(cluster: SimCluster, machine = cluster.machines[0]) {
    this.client = cluster.client();
    this.machine = machine;
  }

  /** An error is its text behind a '-'. */
  async pipeline(...lines: Line[]): Promise<Reply[]> {
    const commands = lines.map((line) =>
      (typeof line === 'string' ? line.split(' ') : line).map((word) => Buffer.from(word).latin1Slice()),
    );
    const outcomes = await this.client.pipeline(this.machine.address, commands, ANSWER_MS);
    return outcomes.map((outcome) => (outcome.kind === 'ok' ? outcome.reply : `-${outcome.message}`));
  }

  /** Sends them at once, and gives the last reply. None may fail. */
  async run(...lines: Line[]): Promise<Reply> {
    const replies = await this.pipeline(...lines);
    for (const [i, reply] of replies.entries())
      if (typeof reply === 'string') assert.doesNotMatch(reply, /^-/, `${lines[i]}: ${reply}`);
    return replies[replies.length - 1];
  }

  async fails(line: Line, why: RegExp): Promise<void> {
    assert.match(String((await this.pipeline(line))[0]), why);
  }

  /** Checks all matches in the index `i`, in a pipeline behind these commands. */
  async finds(query: string, keys: string, ...before: Line[]): Promise<void> {
    const list = keys === '' ? [] : keys.split(' ');
    const found = await this.run(...before, ['FT.SEARCH', 'i', query, 'NOCONTENT', 'LIMIT', '0', '10000']);
    assert.deepEqual({ query, before, found }, { query, before, found: [list.length, ...list] });
  }
}

export function playSearch(
  options: Partial<ClusterOptions>,
  story: (client: SearchClient, cluster: SimCluster) => Promise<void>,
): Promise<void> {
  const cluster = new SimCluster({ seed: 1, nodes: 1, partitions: 16, settings: [['databases', '2']], ...options });
  return cluster.play(() => story(new SearchClient(cluster), cluster).then(() => cluster.stopAll()));
}
