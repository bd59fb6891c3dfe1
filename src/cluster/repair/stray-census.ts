/**
 * Which nodes besides its homes may hold keys of a partition? Any node may: a former home, a stand-in, a borrower, one
 * that has taken a write when it reached no home. But few do. So before tombstones go (`tombstone-gc`), each node is
 * asked once, about partitions and not about keys, and only those with strays are asked about the tombstones.
 *
 * For a member that is away, all others answer from their `stray-ledger`.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Peer } from '../bus/peers.ts';
import { ASK_STRAYS, CallError } from '../bus/rpc.ts';
import { CALL_MS, type RepairDeps } from './deps.ts';
import { StrayLedger } from './stray-ledger.ts';

/** What one node says of some partitions. */
interface Report {
  /** It has strays of these. */
  readonly own: readonly number[];
  /** For all it knows, the absent member has strays of these. */
  readonly absent: readonly number[];
}

export class StrayCensus {
  readonly ledger: StrayLedger;
  private readonly deps: RepairDeps;

  constructor(deps: RepairDeps) {
    this.deps = deps;
    this.ledger = new StrayLedger(deps, async (peer) => (await this.ask(peer, [], '')).own);
    deps.rpc.on(ASK_STRAYS, async (_, r, w) => {
      readLayoutName(r, deps);
      const [absent, named] = [r.str(), readPartitions(r)];
      const report = await this.report(
        named.length > 0 ? named : [...deps.store.keys.databases[0].shards.keys()],
        absent,
      );
      writePartitions(w, report.own);
      writePartitions(w, report.absent);
    });
  }

  /**
   * For each of these partitions the nodes that may have strays of it. One that the absent member may have is left out.
   * @param nodes all that can be asked, this one too
   * @param absent '' for none
   */
  async take(nodes: readonly string[], absent: string, partitions: readonly number[]): Promise<Map<number, string[]>> {
    const { peers, ring } = this.deps;
    const holders = new Map(partitions.map((p) => [p, [] as string[]]));
    const count = async (id: string) => {
      const foreign = partitions.filter((p) => !ring.homes(p).includes(id));
      if (foreign.length === 0 && absent === '') return;
      const asked = id === peers.self ? this.report(partitions, absent) : this.ask(peers.get(id), partitions, absent);
      const report = await asked.catch((error) => {
        // it is busy
        if (error instanceof CallError && error.isRefused && absent === '') return { own: foreign, absent: [] };
        throw error;
      });
      for (const p of report.own) holders.get(p)?.push(id);
      for (const p of report.absent) holders.delete(p);
    };
    await Promise.all(nodes.map(count));
    return holders;
  }

  /** @param partitions none stands for all */
  private async ask(peer: Peer, partitions: readonly number[], absent: string): Promise<Report> {
    const fill = (w: ByteWriter) => {
      writeLayoutName(w, this.deps);
      w.str(absent);
      writePartitions(w, partitions);
    };
    const r = await this.deps.rpc.call(peer, ASK_STRAYS, fill, CALL_MS);
    return { own: readPartitions(r), absent: readPartitions(r) };
  }

  /** What is not reported is not on disk either, so no crash brings it back. */
  private async report(partitions: readonly number[], absent: string): Promise<Report> {
    const { store, isBusy } = this.deps;
    if (isBusy()) throw new CallError('keys are under way', true);
    const report = {
      own: partitions.filter((p) => this.hasStrays(p)),
      absent: absent === '' ? [] : this.ledger.mayHold(absent, partitions),
    };
    await store.journal.flush();
    await store.journal.sync(true);
    return report;
  }

  private hasStrays(p: number): boolean {
    const { ring, peers, trees, store } = this.deps;
    if (ring.isMoving(p)) return true;
    if (ring.homes(p).includes(peers.self)) return false;
    if (this.deps.groups().keepsKeysOf(p)) return true;
    // a tree has all rows, and may lag behind memory
    return !trees.isReady(p) || trees.tree(p).count() > 0 || store.keys.databases.some((db) => db.shards[p].size > 0);
  }
}

export function writeLayoutName(w: ByteWriter, { ring }: RepairDeps): void {
  w.varint(ring.name.version);
  w.u53(ring.name.hash);
}

/** Throws if a question was asked under another layout. */
export function readLayoutName(r: ByteReader, { ring }: RepairDeps): void {
  if (r.varint() !== ring.name.version || r.u53() !== ring.name.hash) throw new Error('the layouts differ');
}

function writePartitions(w: ByteWriter, partitions: readonly number[]): void {
  w.varint(partitions.length);
  for (const p of partitions) w.varint(p);
}

function readPartitions(r: ByteReader): number[] {
  const partitions: number[] = [];
  for (let n = r.varint(); n > 0; n--) partitions.push(r.varint());
  return partitions;
}
