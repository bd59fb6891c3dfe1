/**
 * Saves the membership state in `node.db`, so that a restarted node knows its cluster before it reaches any peer. The
 * state consists of the ring, the gossip entries, the members' downtime counters and their addresses. Writes are
 * queued, so that an older state never overwrites a newer one.
 */

import { ByteReader } from '../../base/bytes.ts';
import { Turns } from '../../base/turns.ts';
import type { AddressBook } from '../discovery/address-book.ts';
import { seedsText } from '../discovery/seeds.ts';
import type { Expulsion } from './expulsion.ts';
import type { Gossip } from './gossip.ts';
import { departureOf, type Entry } from './gossip.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that its storage uses. */
interface MembershipView {
  readonly ring: Ring;
  readonly gossip: Gossip;
  readonly addressBook: AddressBook;
  readonly absences: { readonly expulsion: Expulsion };
  readonly clusterId: string;
  readonly self: string;
  readonly regained: Map<number, readonly string[]>;
}

export class MembershipStorage {
  private readonly deps: MembershipDeps;
  private readonly membership: MembershipView;
  private readonly turns = new Turns();

  constructor(deps: MembershipDeps, membership: MembershipView) {
    this.deps = deps;
    this.membership = membership;
  }

  /** Loads the gossip entries, downtime counters and addresses. An unreadable value is logged and skipped. */
  async load(joinsByItself: boolean): Promise<void> {
    const { deps } = this;
    const { store } = deps;
    const { ring, gossip, addressBook, absences } = this.membership;
    const read = async (name: string, restore: (bytes: Buffer) => void, otherwise: string) => {
      const bytes = await store.engine.getMeta(name);
      if (bytes === null || bytes.length === 0) return false;
      try {
        restore(bytes);
      } catch (error) {
        deps.log.warn({ error: String(error) }, otherwise);
      }
      return true;
    };
    let history: Entry[] = [];
    await read(
      'members',
      (bytes) => (history = ring.layout === null ? [] : gossip.restore(bytes)),
      'the saved membership history cannot be read; gossip will restore it',
    );
    const own = history.find((e) => e.id === gossip.id)?.facts;
    // A restart revokes the wish to leave, unless the node is in the middle of handing over its keys.
    const leaving = own?.leaving === true && own.holdsKeys && !ring.isMember(gossip.id) && !joinsByItself;
    if (own !== undefined) gossip.change({ incarnation: own.incarnation, holdsKeys: own.holdsKeys, leaving });
    await read(
      'absences',
      (bytes) => absences.expulsion.restore(new ByteReader(bytes)),
      "the members' saved downtime counters cannot be read; they restart at zero",
    );
    const hasBook = await read(
      'addresses',
      (bytes) => addressBook.restore(bytes, this.membership.clusterId),
      'the saved addresses of other nodes cannot be read; this node will learn them from its seeds',
    );
    if (!hasBook && store.identity.origins.length === 0) this.bookFrom(history);
  }

  /**
   * Fills the address book from the saved gossip entries. Versions up to 0.3.0 saved no address book, and kept
   * addresses only in those entries, together with every seed that the node ever had.
   */
  private bookFrom(history: readonly Entry[]): void {
    const own = history.find((e) => e.id === this.membership.self);
    const others = history.filter((e) => e !== own && departureOf(e) === 'none');
    const hasSameSeeds = seedsText(this.membership.gossip.seeds) === seedsText(this.deps.seeds.list);
    this.membership.addressBook.resume(
      new Map(others.map((e) => [e.id, e.facts.bus])),
      own?.facts.bus ?? '',
      hasSameSeeds,
    );
  }

  /**
   * Queues a write behind all earlier ones, and logs a warning if it fails.
   * @param what The name of the saved value, for the warning.
   */
  queue(what: string, write: () => Promise<void>): void {
    this.turns.run(write).catch((error) => this.deps.log.warn({ error: String(error) }, `${what} could not be saved`));
  }

  save(): void {
    const { engine } = this.deps.store;
    this.queue('the layout', async () => {
      const { ring, regained } = this.membership;
      // With the former ring on disk, a node that restarts finds out again which partitions it must fetch.
      if (regained.size === 0) await engine.setMeta('ring', ring.layout === null ? Buffer.alloc(0) : ring.bytes());
      await engine.setMeta('members', this.membership.gossip.history());
      await engine.setMeta('addresses', this.membership.addressBook.bytes(this.membership.clusterId));
    });
  }

  /** Resolves when all writes queued so far have finished. A failed write is logged and does not reject. */
  saved(): Promise<void> {
    return this.turns.last;
  }
}
