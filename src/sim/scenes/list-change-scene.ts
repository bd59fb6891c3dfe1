/** A simulated cluster whose list of groups is changed while clients work, for the scenes about such changes. */

import assert from 'node:assert/strict';
import type { ListChanges } from '../../cluster/list/list-changes.ts';
import { slotOf } from '../../ring/slots.ts';
import type { ClusterOptions, Machine } from '../cluster.ts';
import { GroupScene } from './group-scene.ts';

/** An ordinary key that has the slot which the group `jobs` needs. */
export const BYSTANDER = 'x{jobs}';
assert.equal(slotOf(BYSTANDER), slotOf('jobs'));

export class ListChangeScene extends GroupScene {
  constructor(nodes: number, options: Partial<ClusterOptions> = {}) {
    super(nodes, { settings: [], ...options });
  }

  changesAt(machine: Machine): ListChanges {
    return machine.server!.listChanges;
  }

  get running(): Machine[] {
    return this.members.filter((m) => m.state === 'up' && m.server !== null);
  }

  /** Waits until no running member has a change under way. */
  async ended(): Promise<void> {
    const isOver = () => this.running.every((m) => !this.changesAt(m).isUnderWay);
    await this.time.waitFor('the end of the change', isOver, 60_000, 10);
  }

  /** Changes the list, and waits for the end. Resolves with the ms that this took. */
  async change(...words: string[]): Promise<number> {
    const began = this.time.monotonic();
    assert.equal(await this.call(this.running[0], 'DYNAMO', 'GROUPS', ...words), 'OK');
    await this.ended();
    assert.equal(this.changesAt(this.running[0]).status.outcome?.why, null);
    return this.time.monotonic() - began;
  }

  /** Returns the list that all running members have, with any reserved slots. */
  get list(): string {
    const lists = new Set(this.running.map((m) => m.server!.keys.groups.stored));
    assert.equal(lists.size, 1, [...lists].join(' and '));
    return [...lists][0];
  }

  /** Increments each key in turn until the work is done. Resolves with the replies for each key. */
  async countDuring(keys: string[], at: () => Machine, work: () => Promise<unknown>): Promise<unknown[][]> {
    let isOver = false;
    const count = async (key: string) => {
      const replies: unknown[] = [];
      for (; !isOver; await this.time.sleep(20)) replies.push(await this.call(at(), 'INCR', key));
      return replies;
    };
    const counting = Promise.all(keys.map(count));
    await work().finally(() => (isOver = true));
    return counting;
  }
}
