/**
 * Remembers the key groups in which this node has seen that acknowledged writes may have been lost, after a rollback
 * that was detected too late (docs/GROUPS.md, "Restoring a volume"). The groups go on serving. The record is stored on
 * disk, and ends only when an operator accepts the loss.
 */
import type { GroupDeps } from './deps.ts';

/** The name of the stored value that lists the groups. */
const STORED = 'group-losses';

export class LostWrites {
  private names = new Set<string>();
  private readonly deps: Pick<GroupDeps, 'store' | 'log'>;

  constructor(deps: Pick<GroupDeps, 'store' | 'log'>) {
    this.deps = deps;
  }

  async open(): Promise<void> {
    const stored = await this.deps.store.engine.getMeta(STORED);
    if (stored !== null) this.names = new Set(JSON.parse(stored.toString()));
  }

  get isOpen(): boolean {
    return this.names.size > 0;
  }

  has(group: string): boolean {
    return this.names.has(group);
  }

  /** @param finding what shows the loss */
  note(group: string, finding: string): void {
    const { log } = this.deps;
    log.error(
      { group, finding },
      "a key group may have lost acknowledged writes, because a voter's disk was rolled back while no node that could detect that was reachable. Check the group's keys, and then run DYNAMO ACCEPT-LOSS at this node",
    );
    this.store([...this.names.add(group)]).catch((error) =>
      log.warn(
        { group, error: String(error) },
        'the loss could not be recorded, so this node will not report it after a restart. Check the disk',
      ),
    );
  }

  /** Ends the record. Resolves when that is on disk. */
  async accept(): Promise<void> {
    const groups = [...this.names];
    if (groups.length === 0) return;
    await this.store([]);
    for (const group of groups) this.names.delete(group);
    this.deps.log.warn({ groups }, 'an operator has accepted that key groups may have lost writes');
  }

  private store(names: readonly string[]): Promise<void> {
    return this.deps.store.engine.setMeta(STORED, Buffer.from(JSON.stringify(names)));
  }
}
