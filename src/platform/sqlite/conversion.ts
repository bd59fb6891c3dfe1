/**
 * Converts the journal and the groups' logs of an earlier schema into plain logs, at the first start.
 *
 * One transaction commits the conversion: the one that raises the schema of `node.db`. Until then the old files hold the
 * data, the earlier release can still start on them, and an interrupted conversion begins again. They are deleted only
 * afterwards.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from '../../base/errors.ts';
import { isDiskFull, type LogStep } from '../../ports/engine.ts';
import { logFiles } from '../../store/log/format.ts';
import { GROUP_LOGS, partsOfStep } from '../../store/log/group-logs.ts';
import { LogBuilder } from '../../store/log/log-builder.ts';
import { DiskFolder } from '../os/log-folder.ts';
import { systemRandom } from '../os/system.ts';
import type { DiskRoom } from './disk-room.ts';
import { asideName, type DataFiles, hasLog, JOURNAL, longSuffixes, OLD_GROUPS, OLD_JOURNAL } from './files.ts';
import type { GroupFiles } from './group-files.ts';
import type { NodeFile } from './node-file.ts';
import { HIGH_WATER_SUFFIX, readOldGroupLogs, readOldJournal } from './old-logs.ts';
import { SYNCED_END_SUFFIX } from './synced-end.ts';

/** What may follow the name of a SQLite file in the names of the files that belong to it. */
export const SUFFIXES = ['-wal', '-shm', HIGH_WATER_SUFFIX, SYNCED_END_SUFFIX, ''];

export class Conversion {
  private readonly files: DataFiles;
  private readonly node: NodeFile;
  private readonly groups: GroupFiles;
  private readonly room: DiskRoom;
  private readonly folder: DiskFolder;

  constructor(files: DataFiles, node: NodeFile, groups: GroupFiles, room: DiskRoom) {
    this.files = files;
    this.node = node;
    this.groups = groups;
    this.room = room;
    this.folder = new DiskFolder(files.directory);
  }

  /** Brings the directory to the present schema. Afterwards it has a journal, even if that is empty. */
  async run(): Promise<void> {
    const { files, node, room } = this;
    const hasOldJournal = this.has(OLD_JOURNAL);
    if (!node.isOld) this.setLeftoversAside();
    try {
      if (node.isOld && hasOldJournal) await room.withReserve(() => this.convert());
      if (!hasLog(files.directory, JOURNAL)) await room.withReserve(() => this.build(JOURNAL, async () => 0));
      if (!node.isOld) return;
      await room.withReserve(() => node.raiseSchema());
    } catch (error) {
      if (!isDiskFull(error) || !node.isOld || !hasOldJournal) throw error;
      throw new GrammeError(
        'IO',
        `the disk of ${files.directory} has no room to convert the journal, which needs as much again as its files take; make room, or start the earlier release, whose files are unchanged`,
      );
    }
    for (const name of [OLD_GROUPS, OLD_JOURNAL])
      for (const suffix of [...longSuffixes(this.pathOf(name)), ...SUFFIXES]) await this.folder.remove(name + suffix);
    await this.folder.sync();
    if (hasOldJournal)
      files.log.info({}, 'the files have been converted, and earlier releases can no longer open them');
  }

  private pathOf(name: string): string {
    return path.join(this.files.directory, name);
  }

  private has(name: string): boolean {
    return fs.existsSync(this.pathOf(name));
  }

  /** Old files beside converted ones are usually left over from a crash. But somebody may also have put them there. */
  private setLeftoversAside(): void {
    for (const name of [OLD_GROUPS, OLD_JOURNAL].filter((old) => this.has(old))) {
      const aside = asideName(name, 'converted');
      for (const suffix of [...longSuffixes(this.pathOf(name)), ...SUFFIXES])
        if (this.has(name + suffix)) fs.renameSync(this.pathOf(name + suffix), this.pathOf(aside + suffix));
      this.files.log.warn({ file: aside }, 'a file of an earlier schema is not used any more; you may delete it');
    }
  }

  private async convert(): Promise<void> {
    await this.removeLogs();
    try {
      await this.build(JOURNAL, (log) => this.copyJournal(log));
      const steps = this.has(OLD_GROUPS) ? await this.readSteps() : [];
      if (steps.length > 0) await this.build(GROUP_LOGS, (log) => copySteps(steps, log));
    } catch (error) {
      await this.removeLogs();
      throw error;
    }
  }

  private async removeLogs(): Promise<void> {
    const names = await this.folder.list();
    for (const log of [JOURNAL, GROUP_LOGS]) for (const name of logFiles(log, names)) await this.folder.remove(name);
  }

  /** @param fill adds the records, and resolves with the number behind which the log goes on if there are none */
  private async build(name: string, fill: (log: LogBuilder) => Promise<number>): Promise<void> {
    const log = new LogBuilder(this.folder, name, systemRandom);
    try {
      await log.finish(await fill(log));
    } catch (error) {
      for (const file of log.names) await this.folder.remove(file);
      throw error;
    } finally {
      await log.close();
    }
  }

  private async copyJournal(log: LogBuilder): Promise<number> {
    const { files, node } = this;
    const reached = await readOldJournal(files, node.syncingOf(OLD_JOURNAL), ({ seq, bytes }) => log.add(seq, [bytes]));
    if (log.last !== null && log.last < reached)
      await files.note(`the files end at journal batch ${log.last}, and had reached ${reached}`);
    return reached;
  }

  private async readSteps(): Promise<LogStep[]> {
    const { files, node, groups } = this;
    return readOldGroupLogs(files, node.syncingOf(OLD_GROUPS)).catch(async (error) => {
      if (!(error instanceof GrammeError) || error.code !== 'DATA_DAMAGED') throw error;
      files.moveAside(OLD_GROUPS);
      groups.report(error.message);
      return [];
    });
  }
}

async function copySteps(steps: readonly LogStep[], log: LogBuilder): Promise<number> {
  for (const own of Map.groupBy(steps, ({ group }) => group).values())
    for (const step of own) await log.add((log.last ?? 0) + 1, partsOfStep(step, own[0].seq));
  return 0;
}
