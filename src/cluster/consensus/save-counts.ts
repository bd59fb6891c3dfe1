/**
 * Detects a voter whose disk was rolled back, for example to a snapshot of its volume. Such a voter has forgotten
 * promises and entries, so it must not vote. It can't tell a rollback from a crash, but its peers often can.
 *
 * A log's *save count* is the number of writes to its file so far (`log-file.ts`). The count only rises, and a node
 * announces it only after the fsync. Each message of a group carries the highest count that its sender knows for every
 * voter, and each save stores these counts. A crash therefore never takes a log below a count that another node knows,
 * so a lower count proves a rollback.
 */
import type { Configuration } from './protocol.ts';

/** States that the log with the id `disk` has been saved `saves` times. */
export interface SaveCount {
  readonly disk: number;
  /** A random number that names the process which has announced the count. */
  readonly run: number;
  readonly saves: number;
}

/** The save counts that accompany each message of a group. */
export interface CountReport {
  /** The random number that identifies the sender's process. */
  readonly run: number;
  /** The save count that the sender found on disk when its process started. */
  readonly savesAtStart: number;
  readonly counts: readonly SaveCount[];
}

export class SaveCounts {
  private readonly disk: number;
  private readonly run: number;
  private readonly savesAtStart: number;
  /**
   * This node's own count, or null until this process has saved something. The last saves of a killed process may be
   * only in the page cache, so the count is not announced until a later fsync has covered them.
   */
  private own: SaveCount | null = null;
  private readonly others = new Map<number, SaveCount>();
  /**
   * The counts that a higher count of another process has replaced in `others`. That process may have started from a
   * rolled-back disk and saved often since, so the replaced count is kept until the log's owner has been checked by it.
   */
  private readonly replaced = new Map<number, SaveCount>();

  /** @param stored the other voters' counts, as found in the log's last save */
  constructor(disk: number, run: number, savesAtStart: number, stored: readonly SaveCount[]) {
    this.disk = disk;
    this.run = run;
    this.savesAtStart = savesAtStart;
    for (const count of stored) this.keep(count);
  }

  /** The counts of other voters, which the next save stores. */
  get ofOthers(): SaveCount[] {
    return [...this.replaced.values(), ...this.others.values()];
  }

  get report(): CountReport {
    const counts = this.ofOthers;
    if (this.own !== null) counts.push(this.own);
    return { run: this.run, savesAtStart: this.savesAtStart, counts };
  }

  /** Records this node's new save count, after the save has been fsynced. */
  onSaved(saves: number): void {
    this.own = { disk: this.disk, run: this.run, saves };
  }

  /**
   * Returns true if a peer knows of saves that this node's log has lost. A count from an earlier process is compared
   * with the count at startup, so that the saves of this process can't hide a rollback.
   */
  isRolledBack({ counts }: CountReport): boolean {
    const savesOf = (run: number) => (run === this.run && this.own !== null ? this.own.saves : this.savesAtStart);
    return counts.some(({ disk, run, saves }) => disk === this.disk && saves > savesOf(run));
  }

  /**
   * Returns true if the report's sender started with a lower save count than this node knows from an earlier process.
   */
  isSenderRolledBack(disk: number, { run, savesAtStart }: CountReport): boolean {
    const proves = (known?: SaveCount) => known !== undefined && known.run !== run && known.saves > savesAtStart;
    if (proves(this.replaced.get(disk))) return true;
    this.replaced.delete(disk);
    return proves(this.others.get(disk));
  }

  private keep(count: SaveCount): void {
    const known = this.others.get(count.disk);
    if (count.disk === this.disk || count.saves <= (known?.saves ?? 0)) return;
    if (known !== undefined && known.run !== count.run && !this.replaced.has(count.disk))
      this.replaced.set(count.disk, known);
    this.others.set(count.disk, count);
  }

  /** Keeps the highest known count of each other voter in the configuration, and drops the counts of all other logs. */
  learn({ counts }: CountReport, { voters }: Configuration): void {
    for (const count of counts) this.keep(count);
    for (const disk of this.others.keys()) {
      if (voters.some((voter) => voter.disk === disk)) continue;
      this.others.delete(disk);
      this.replaced.delete(disk);
    }
  }
}
