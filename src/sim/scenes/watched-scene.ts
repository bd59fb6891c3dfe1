/** A scene in which the list of groups changes, and which the checkers of random runs with such changes judge too. */
import assert from 'node:assert/strict';
import { hasReached, type Step } from '../../cluster/list/list-members.ts';
import { problemsOf } from '../checkers/verdict.ts';
import type { ClusterOptions, Machine } from '../cluster.ts';
import { Scene } from '../scene.ts';
import { ListWatch } from '../watches/list-watch.ts';
import { auditStores } from '../watches/store-audit.ts';
import { FAST_DISK } from '../world/disk.ts';

/** The suffix spreads these keys over the partitions. */
const COUNTERS = Array.from({ length: 12 }, (_, i) => `c${i}:n`);
const END_MS = 20_000;

export class WatchedScene extends Scene {
  /** Plays a scene on three nodes, unless the options say otherwise. Rejects with the complaints of the checkers. */
  static play(options: Partial<ClusterOptions>, story: (s: WatchedScene) => Promise<void>): Promise<void> {
    const s = new WatchedScene({ seed: 1, nodes: 3, appendfsync: 'always', ...options });
    const { cluster } = s;
    return s.play(async () => {
      const watch = new ListWatch(cluster);
      watch.start();
      await story(s);
      cluster.network.healAll();
      for (const m of cluster.members) {
        m.disk.times = FAST_DISK;
        m.disk.endHang();
        if (m.state === 'down') void cluster.start(m);
      }
      await watch.awaitEnd(END_MS);
      const problems = problemsOf(watch.verdicts([]));
      if (problems.length === 0) problems.push(...(await auditStores(cluster)).problems);
      if (problems.length > 0) throw new Error(problems.join('\n'));
    });
  }

  get machines(): Machine[] {
    return this.cluster.machines;
  }

  /** Returns the first replica that a group with this name has, or would have. */
  homeOfGroup(name: string): Machine {
    return this.cluster.homes(`{${name}}`)[0];
  }

  /** Asks for a change. Resolves with true if it has begun. */
  async request(at: Machine, words: readonly string[]): Promise<boolean> {
    return (await this.cluster.client().call(at.address, ['DYNAMO', 'GROUPS', ...words], END_MS)).kind === 'ok';
  }

  /** Asks for a change, and waits for its end. */
  async change(at: Machine, words: readonly string[]): Promise<void> {
    assert.ok(await this.request(at, words), words.join(' '));
    await this.until('the end of the change', () => !this.machines.some((m) => m.server?.listChanges.isUnderWay));
  }

  /** Resolves as soon as the node has sent its peers a report with this step of a move into or out of a group. */
  whenReports(machine: Machine, step: Step): Promise<void> {
    const { listPeers, listChanges, peers } = this.parts(machine);
    const send = listPeers.send.bind(listPeers);
    return new Promise((resolve) => {
      listPeers.send = (report, to) => {
        send(report, to);
        peers.flush();
        if (listChanges.move?.onlyMakesRoom === false && hasReached(report.attempt!.step, step)) resolve();
      };
    });
  }

  /** Increments each counter once, at the members in turn. */
  async count(): Promise<void> {
    const { members } = this.cluster;
    await Promise.all(COUNTERS.map((key, i) => this.ask(members[i % members.length], 'incr', ['INCR', key])));
  }
}
