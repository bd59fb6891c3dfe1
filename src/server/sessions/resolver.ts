/** Implements `DYNAMO RESOLVE`: fences a session on the members, and collects their reports for `verdicts.ts`. */

import { RetryableError } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Command } from '../../commands/core/table.ts';
import { reachOfScript, reachOfSource } from '../../commands/scripting/reach.ts';
import { EVERYTHING, sequenceOf } from '../../connection/stamp.ts';
import { ANY_KEY, type Reach } from '../../connection/transaction.ts';
import { until } from '../../ports/clock.ts';
import type { Verdict } from '../../services/context.ts';
import { KEEP_MS } from '../../services/pubsub/kept-messages.ts';
import type { Runner } from '../execution/runner.ts';
import type { Completion } from '../forwarding/completion.ts';
import { FENCE_MS } from '../forwarding/member-calls.ts';
import type { Question, Report, Reporter } from './reporter.ts';
import type { SessionName } from './tokens.ts';
import { type ScriptKnowledge, unitsOf } from './units.ts';
import { type Evidence, incompleteWrites, placesOf, verdictsOf } from './verdicts.ts';

const NO_MAJORITY = new RetryableError('TRYAGAIN this node can not fence the session at the moment; ask another node');
/** The longest wait for the election of a group's coordinator, in ms. */
const ELECTION_MS = 4000;
/** How long a gateway that seems healthy is waited for if its report might remove a doubt, in ms. */
const GATEWAY_MS = 250;
const POLL_MS = 5;

export class Resolver {
  private readonly runner: Runner;
  private readonly cluster: Cluster | null;
  private readonly reporter: Reporter;
  private readonly completion: Completion | null;
  private readonly ownTag: number;

  constructor(
    runner: Runner,
    cluster: Cluster | null,
    reporter: Reporter,
    completion: Completion | null,
    ownTag: number,
  ) {
    this.runner = runner;
    this.cluster = cluster;
    this.reporter = reporter;
    this.completion = completion;
    this.ownTag = ownTag;
  }

  /**
   * @param first the number of the first request
   * @param sentAt a monotonic time before which that request was not sent
   */
  async resolve(name: SessionName, first: number, sentAt: number, requests: readonly Buffer[]): Promise<Verdict[]> {
    const { cluster, runner } = this;
    const { tag, serial, gateway, coverage } = name;
    const units = unitsOf(runner.table, requests, this.knowledgeOfScripts());
    const question = { tag, serial, from: sequenceOf(first), sentAt };
    const members = cluster?.ring.members ?? [runner.server.nodeId];
    const owners = [...(cluster?.ring.owners ?? members)];
    const [nodes, groups] = [new Map<string, Report>(), new Map<string, Report>()];
    const isRecent = runner.clock.monotonic() - sentAt < KEEP_MS;
    const evidence: Evidence = {
      ...{ first, sentAt, gateway, coverage, members, owners, nodes, groups },
      completed: new Set(),
      mayRepublish: coverage === EVERYTHING && owners.length > 1 && isRecent,
      groupNames: cluster?.groups.all.map(({ name }) => name) ?? [],
      isAlone: owners.length === 1 && tag === this.ownTag,
      groupOf: (key) => cluster?.groups.at(runner.keys.groups.slotOf(key))?.name ?? '',
      minimumOf: (key) =>
        cluster!.routeOf(runner.keys.groups.slotOf(key), cluster!.majorityKeys.routesOf(key)).write.min,
    };
    const unanswered = new Set(owners);
    for (const id of owners)
      void this.reporter.ask(id, '', question).then(
        (report) => {
          if (report !== null) nodes.set(id, report);
          unanswered.delete(id);
        },
        () => unanswered.delete(id),
      );
    // The majority comes before the coordinators. A gateway that learns of a later ballot then also learns of the
    // fence.
    const hasMajority = () => 2 * members.filter((id) => nodes.has(id)).length > members.length;
    await this.until(() => hasMajority() || unanswered.size === 0, FENCE_MS);
    if (!hasMajority()) throw NO_MAJORITY;
    const places = new Set(units.flatMap((unit) => [...placesOf(unit, evidence)]));
    places.delete('');
    const asked = [...places].map((group) => this.askGroup(group, question, groups));
    if ((await Promise.all(asked)).includes(false)) throw NO_MAJORITY;
    const began = runner.clock.monotonic();
    const isAwaited = (id: string) =>
      id !== gateway || (cluster!.peers.isHealthy(id) && runner.clock.monotonic() - began < GATEWAY_MS);
    for (;;) {
      const { size } = unanswered;
      const verdicts = verdictsOf(units, evidence);
      if (!verdicts.includes('DOUBT') && !verdicts.includes('SKIPPED')) return verdicts;
      await this.until(() => unanswered.size < size || ![...unanswered].some(isAwaited), FENCE_MS);
      if (unanswered.size === size) break;
    }
    const completed = await this.completion?.complete({ lost: gateway, tag, serial }, incompleteWrites(evidence));
    const verdicts = verdictsOf(units, { ...evidence, completed: completed ?? evidence.completed });
    if (verdicts.includes('DOUBT')) {
      const kinds = [...nodes].map(
        ([id, { records }]) => `${id.slice(0, 8)}: ${records.map(({ id, kind }) => `${id}/${kind}`)}`,
      );
      runner.log.debug(
        { first, at: verdicts.indexOf('DOUBT'), records: kinds.join('; ') },
        'a request of a session is in doubt',
      );
    }
    return verdicts;
  }

  private knowledgeOfScripts(): ScriptKnowledge {
    const { table, server } = this.runner;
    const reaches = new Map<string, Reach>();
    const reachOf = ({ name }: Command, text: string): Reach => {
      if (name === 'eval' || name === 'eval_ro')
        return reaches.getOrInsertComputed(text, () => reachOfSource(text, table));
      const script = name.startsWith('evalsha') ? server.scripts.cache.get(text.toLowerCase()) : undefined;
      return script === undefined ? ANY_KEY : reachOfScript(script, table);
    };
    return {
      namesAllKeys: (command, argv) => reachOf(command, argv.str(1)) !== ANY_KEY,
      recordsKeyless: !this.cluster?.hasOlderMember,
    };
  }

  /** Asks each node that is the group's coordinator in turn. Resolves with true when one of them has reported. */
  private askGroup(name: string, question: Question, reports: Map<string, Report>): Promise<boolean> {
    const asked = new Set<string>();
    return this.until(() => {
      const id = this.cluster!.groups.named(name)?.holderId ?? '';
      if (reports.has(name) || id === '' || asked.has(id)) return reports.has(name);
      asked.add(id);
      void this.reporter.ask(id, name, question).then(
        (report) => {
          if (report === null) asked.delete(id);
          else reports.set(name, report);
        },
        () => {},
      );
      return false;
    }, ELECTION_MS);
  }

  private until(isDone: () => boolean, ms: number): Promise<boolean> {
    const { clock, timers } = this.runner;
    const end = clock.monotonic() + ms;
    return until(timers, isDone, { everyMs: POLL_MS, givesUp: () => clock.monotonic() >= end });
  }
}
