/** What membership keeps in `node.db`: the history of members, their absences and their addresses. */
import { seedsText } from '../discovery/seeds.ts';
import { type Entry, effectiveMark } from './gossip.ts';
import type { Membership, MembershipDeps } from './membership.ts';

export class MembershipStorage {
  private readonly deps: MembershipDeps;
  private readonly membership: Membership;
  private saving: Promise<void> = Promise.resolve();

  constructor(deps: MembershipDeps, membership: Membership) {
    this.deps = deps;
    this.membership = membership;
  }

  /** Reads history, absences and addresses. What can not be read is logged and left out. */
  async load(): Promise<void> {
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
      'the membership history can not be read; other nodes will tell it again',
    );
    await read(
      'absences',
      (bytes) => absences.restore(bytes),
      'the saved absences of members can not be read; counting begins again',
    );
    const hasBook = await read(
      'addresses',
      (bytes) => addressBook.restore(bytes, this.membership.clusterId),
      "the other nodes' addresses can not be read; the seeds will tell them again",
    );
    if (!hasBook && store.identity.origins.length === 0) this.bookFrom(history);
  }

  /** 0.3.0 and older kept addresses in the history only, with all seeds that the node has ever had. */
  private bookFrom(history: readonly Entry[]): void {
    const own = history.find((e) => e.id === this.membership.self);
    const others = history.filter((e) => e !== own && effectiveMark(e) === 'none');
    const hasSameSeeds = seedsText(this.membership.gossip.seeds) === seedsText(this.deps.seeds.list);
    this.membership.addressBook.resume(
      new Map(others.map((e) => [e.id, e.facts.bus])),
      own?.facts.bus ?? '',
      hasSameSeeds,
    );
  }

  /** Writes happen one after the other. @param what names it in the log */
  inTurn(what: string, write: () => Promise<void>): void {
    this.saving = this.saving
      .then(write)
      .catch((error) => this.deps.log.warn({ error: String(error) }, `${what} could not be saved`));
  }

  save(): void {
    const { engine } = this.deps.store;
    this.inTurn('the layout', async () => {
      await engine.setMeta(
        'ring',
        this.membership.ring.layout === null ? Buffer.alloc(0) : this.membership.ring.bytes(),
      );
      await engine.setMeta('members', this.membership.gossip.history());
      await engine.setMeta('addresses', this.membership.addressBook.bytes(this.membership.clusterId));
    });
  }

  /** Resolves when everything known is on disk. */
  saved(): Promise<void> {
    return this.saving;
  }
}
