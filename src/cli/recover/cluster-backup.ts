/**
 * Implements `gramme backup` for a cluster. It downloads a backup of every member over client connections
 * (docs/BACKUP.md).
 *
 * All members are needed, because no single node is certain to have a given write. The members first copy their rows,
 * and then seal their backups together, so that the backups show nearly the same moment. A write that is moving from
 * one node to another could be missed at both. So during the sealing no partition may move, and no fallback node may
 * hand over the writes that it held when the backup began.
 *
 * Each member gets these subcommands of `DYNAMO DOWNLOAD`, on one connection:
 *
 * 1. `BEGIN` starts to copy the rows into `backup-to-download-*` in the data directory.
 * 2. `STATUS` replies `copying`, `copied`, `sealing`, `sealed`, or an error. The tool waits until all reply `copied`.
 * 3. `SEAL` adds the journal up to this moment, and the checksums. The tool then waits for `sealed`.
 * 4. `READ file offset` returns a piece of `gramme-backup.sha256`, or of a file that is listed there. At the end of the
 *    file it returns nothing.
 * 5. `END` removes the copy.
 */
import { createHash, type Hash } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { CHECKSUMS, checksumOf, checksumsIn } from '../../platform/os/backup-checksums.ts';
import { makePrivateDirectory, PRIVATE_FILE_MODE } from '../../platform/os/backup-permissions.ts';
import { replaceFile, syncDirectory } from '../../platform/os/replace-file.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { connectTo, infoFields, listOf, pairs, type Target } from '../client/node-options.ts';
import { owedPartitions } from '../cluster/stop-reasons.ts';
import { CLUSTER_LIST, type ClusterList, LIST_FORMAT, NODE_ID } from './backup-directory.ts';

/** The timeout for a node's reply, and the pause between two polls of a step's progress, in ms. */
const ANSWER_MS = 60_000;
const POLL_MS = 50;
/** How long the backup waits for nodes to hand over the keys that they hold for other nodes, in ms. */
const HAND_OVER_MS = 10_000;

export interface ClusterView {
  self: string;
  /** The version of the layout, which is 0 before the node has joined a cluster. */
  layout: number;
  moving: number;
  members: { id: string; address: string }[];
}

export async function clusterViewOf(node: ToolConnection): Promise<ClusterView> {
  const ring = pairs(await node.ask(ANSWER_MS, 'DYNAMO', 'RING'));
  const nodes = listOf(ring['nodes']);
  return {
    self: String(nodes.find((n) => n['state'] === 'self')?.['id']),
    layout: Number(ring['layout']),
    moving: Number(ring['moving']),
    members: nodes
      .filter((n) => n['member'] === 1)
      .map((n) => ({ id: String(n['id']), address: String(n['address']) })),
  };
}

const layoutIn = ({ layout, members }: ClusterView) => `${layout} ${members.map(({ id }) => id).sort()}`;

/** One member, and the backup that it makes. */
class BackupSource {
  readonly id: string;
  readonly address: string;
  node: ToolConnection | null;
  bytes = 0;
  private hasHandedOver = false;
  private dropped = 0;

  constructor({ id, address }: ClusterView['members'][number], node: ToolConnection | null) {
    this.id = id;
    this.address = address;
    this.node = node;
  }

  async step(...args: string[]): Promise<Reply> {
    return this.node!.ask(ANSWER_MS, 'DYNAMO', 'DOWNLOAD', ...args).catch((error: Error) => {
      // The connection is binary, so the error's text must be decoded as UTF-8.
      throw new Error(Buffer.from(error.message, 'latin1').toString());
    });
  }

  async expectCalm(first: ClusterView): Promise<void> {
    const view = await clusterViewOf(this.node!);
    if (view.self !== this.id) throw new Error('another node answers at its address');
    if (layoutIn(view) !== layoutIn(first)) throw new Error('the layout is changing; try again when that is over');
    if (view.moving > 0) throw new Error(`${view.moving} partitions are moving; try again when that is over`);
  }

  /**
   * Returns how many hints and stray partitions the node holds, and how many stray keys it has handed over and dropped.
   */
  private async strays(): Promise<{ held: number; dropped: number }> {
    const info = infoFields(String(await this.node!.ask(ANSWER_MS, 'INFO', 'dynamo')));
    const count = (name: string) => Number(info[name] ?? 0);
    return { held: count('hints_held') + owedPartitions(info), dropped: count('strays_handed_over') };
  }

  /**
   * Waits a while for the node to hold nothing for others. Whatever it hands over after that was written after the
   * backup began.
   */
  async awaitHandOver(): Promise<void> {
    for (const until = performance.now() + HAND_OVER_MS; ; await sleep(POLL_MS)) {
      this.hasHandedOver = (await this.strays()).held === 0;
      if (this.hasHandedOver || performance.now() > until) return;
    }
  }

  async noteStrays(): Promise<void> {
    const { held, dropped } = await this.strays();
    this.hasHandedOver ||= held === 0;
    this.dropped = dropped;
  }

  async expectNoneDropped(): Promise<void> {
    if (!this.hasHandedOver && (await this.strays()).dropped !== this.dropped)
      throw new Error('it is handing over keys that it holds for other nodes; try again when that is over');
  }

  /** Yields the bytes of a file of the backup, and adds them to `hash`. */
  private async *pieces(name: string, hash?: Hash): AsyncGenerator<Buffer> {
    for (let at = 0; ;) {
      const piece = Buffer.from(String(await this.step('READ', name, String(at))), 'latin1');
      if (piece.length === 0) return;
      at += piece.length;
      hash?.update(piece);
      yield piece;
    }
  }

  async download(directory: string): Promise<void> {
    let list = '';
    for await (const piece of this.pieces(CHECKSUMS)) list += piece.latin1Slice();
    const checksums = checksumsIn(list);
    if (checksums === null) throw new Error("its list of files can't be read");
    await fs.promises.writeFile(path.join(directory, CHECKSUMS), '', { flush: true, mode: PRIVATE_FILE_MODE });
    for (const [name, checksum] of checksums) {
      const file = path.join(directory, name);
      const hash = createHash('sha256');
      await fs.promises.writeFile(file, this.pieces(name, hash), { flag: 'wx', flush: true, mode: PRIVATE_FILE_MODE });
      if (hash.digest('hex') !== checksum) throw new Error(`${name} was damaged in transfer`);
      this.bytes += fs.statSync(file).size;
    }
    await replaceFile(path.join(directory, CHECKSUMS), list);
    await this.step('END');
  }
}

/** Runs `work` for all members at once. If any fail, the error names each of them. */
async function onAllMembers<T>(
  sources: readonly BackupSource[],
  work: (source: BackupSource) => Promise<T>,
): Promise<T[]> {
  const results = await Promise.allSettled(sources.map(work));
  const failures = results.flatMap((result, i) => {
    const { address, id } = sources[i];
    return result.status === 'rejected' ? [`\n  ${address} (${id.slice(0, 8)}): ${result.reason.message}`] : [];
  });
  const advice = sources.length > 1 ? '\nWhile a member is down, back up each of the others with --node' : '';
  if (failures.length > 0)
    throw new Error(`no backup was made, for it needs every member:${failures.join('')}${advice}`);
  return results.map((result) => (result as PromiseFulfilledResult<T>).value);
}

/**
 * Starts a step on all members, and waits for its end. Members that are done are polled too, so that they keep waiting.
 */
async function runStepOnAll(sources: readonly BackupSource[], step: string, done: string): Promise<void> {
  let states = await onAllMembers(sources, (source) => source.step(step));
  while (states.some((state) => state !== done)) {
    await sleep(POLL_MS);
    states = await onAllMembers(sources, (source) => source.step('STATUS'));
  }
}

/**
 * Backs up the cluster, and returns the number of nodes and of bytes. After a failure the partial backup is removed.
 */
export async function backUpCluster(directory: string, target: Target): Promise<{ nodes: number; bytes: number }> {
  const began = new Date().toISOString();
  // The root directory of a volume may contain `lost+found`, and still counts as empty.
  if (fs.existsSync(directory) && fs.readdirSync(directory).some((name) => name !== 'lost+found'))
    throw new Error(`${directory} is not empty`);
  const first = await connectTo(target, undefined, true);
  const made: string[] = [];
  let sources: BackupSource[] = [];
  try {
    const view = await clusterViewOf(first);
    if (view.layout === 0) throw new Error('this node has not joined a cluster yet');
    if (!view.members.every(({ id }) => NODE_ID.test(id))) throw new Error("the ids of the members can't be read");
    // The first connection is reused, because that node may not know the address by which it is reached from here.
    sources = view.members.map((member) => new BackupSource(member, member.id === view.self ? first : null));
    await onAllMembers(sources, async (source) => {
      source.node ??= await connectTo(target, source.address, true);
      await source.expectCalm(view);
    });
    await onAllMembers(sources, (source) => source.awaitHandOver());
    await makePrivateDirectory(directory);
    for (const { id } of sources) {
      // Only the owner may read the directory, because it holds all data and the key that signs contexts.
      fs.mkdirSync(path.join(directory, id), { mode: 0o700 });
      made.push(path.join(directory, id));
    }
    await runStepOnAll(sources, 'BEGIN', 'copied');
    await onAllMembers(sources, (source) => source.noteStrays());
    await runStepOnAll(sources, 'SEAL', 'sealed');
    await onAllMembers(sources, (source) => source.expectCalm(view).then(() => source.expectNoneDropped()));
    const nodes = await onAllMembers(sources, async (source) => {
      const { id, address } = source;
      await source.download(path.join(directory, id));
      return { id, address, checksum: await checksumOf(path.join(directory, id, CHECKSUMS)) };
    });
    const list: ClusterList = { format: LIST_FORMAT, began, nodes };
    await replaceFile(
      path.join(directory, CLUSTER_LIST),
      `${JSON.stringify(list, null, 2)}\n`,
      'utf8',
      PRIVATE_FILE_MODE,
    );
    made.length = 0;
    await syncDirectory(path.dirname(directory)).catch(() => {});
    return { nodes: nodes.length, bytes: sources.reduce((sum, source) => sum + source.bytes, 0) };
  } finally {
    for (const node of new Set([first, ...sources.map((source) => source.node)])) node?.close();
    for (const node of made) fs.rmSync(node, { recursive: true, force: true });
  }
}
