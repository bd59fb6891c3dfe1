/**
 * Passes the keys of some commands to `cluster/colocation`, which finds the keys that are used together. A command is
 * sampled at the node that runs it, because only that node learns of the keys which a script has not named.
 */
import { MAX_SAMPLED_KEYS, type PrefixCounts, type Sampler } from '../../cluster/colocation/prefix-counts.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Runner } from '../execution/runner.ts';

type RunnerView = Pick<Runner, 'keys' | 'table'>;

export class KeySampling {
  /** The keys of the latest command, if it was chosen. They are counted when the next command begins. */
  private keys: string[] | null = null;
  private sampler: Sampler;
  private readonly runner: RunnerView;
  private readonly counts: PrefixCounts;

  constructor(runner: RunnerView, counts: PrefixCounts) {
    this.runner = runner;
    this.counts = counts;
    this.sampler = counts.ofOthers;
  }

  /** Called before each handler. This is on the hot path. */
  onRun(command: Command, argv: Argv): void {
    const { counts, runner } = this;
    if (this.keys !== null) {
      counts.count(this.keys, this.sampler, runner.keys.groups);
      this.keys = null;
    }
    if (!command.keyed) return;
    const needsNoLeases = command.onlyKey > 0 || command.isSplitRead || command.isReadPart;
    const sampler = needsNoLeases ? counts.ofOthers : counts.ofJoint;
    if (!sampler.isDue()) return;
    const positions = runner.table.keyPositions(command.spec, argv) ?? [];
    this.keys = positions.slice(0, MAX_SAMPLED_KEYS).map((i) => argv.str(i));
    this.sampler = sampler;
  }

  onUnnamedKey(key: string): void {
    if (this.keys !== null && this.keys.length < MAX_SAMPLED_KEYS) this.keys.push(key);
  }
}
