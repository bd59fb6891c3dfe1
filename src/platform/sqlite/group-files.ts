/**
 * The files of the groups' logs in a data directory (`store/log/group-logs.ts`). They exist only on a node that has peers
 * and key groups. Backups leave them out, because a restored node must not vote on the basis of outdated promises.
 *
 * If any step may be missing, all files are set aside, because that step may have held a promise.
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { GrammeError } from '../../base/errors.ts';
import type { LogStep } from '../../ports/engine.ts';
import { logFiles } from '../../store/log/format.ts';
import { GROUP_LOGS, GroupLogs } from '../../store/log/group-logs.ts';
import { DiskFolder } from '../os/log-folder.ts';
import { systemRandom } from '../os/system.ts';
import { asideName, type DataFiles, OLD_GROUPS } from './files.ts';

export class GroupFiles {
  readonly logs: GroupLogs;
  private readonly files: DataFiles;

  constructor(files: DataFiles) {
    this.files = files;
    this.logs = new GroupLogs(new DiskFolder(files.directory), systemRandom);
  }

  async read(): Promise<LogStep[]> {
    if (this.files.findings.length > 0) await this.setAside('the node has lost data');
    return this.logs.read().catch(async (error) => {
      if (!(error instanceof GrammeError) || error.code !== 'DATA_DAMAGED') throw error;
      await this.setAside(error.message);
      return this.logs.read();
    });
  }

  /** Sets the logs aside, in whichever schema they are. It does nothing if there are none. */
  async setAside(why: string): Promise<void> {
    const { files } = this;
    await this.logs.close();
    const present = fs.readdirSync(files.directory);
    const names = logFiles(GROUP_LOGS, present);
    if (names.length === 0 && !present.includes(OLD_GROUPS)) return;
    const suffix = asideName('');
    // The mark goes last, so that the next start notices an interruption.
    for (const name of names.slice(0, -1).reverse().concat(names.slice(-1)))
      fs.renameSync(path.join(files.directory, name), path.join(files.directory, name + suffix));
    if (names.length > 0) files.setAside.push(names[0] + suffix);
    files.moveAside(OLD_GROUPS);
    this.report(why);
  }

  report(why: string): void {
    this.files.log.error(
      { why },
      `${GROUP_LOGS} is set aside: this node has no vote until the other voters take it in again`,
    );
  }
}
