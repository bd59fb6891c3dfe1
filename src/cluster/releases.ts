/**
 * Which nodes read the forms of schema 6 (docs/UPGRADING.md). A node of 0.4.0 would show wrong values for
 * them. So they are only written while every member of every site is known to be newer.
 *
 * A link tells that by its version. What links have told is kept on disk, so that it also holds for a node that is away.
 */
import { parseMeta } from '../store/identity.ts';
import { NEW_FORMS_VERSION } from './bus/handshake.ts';
import type { Cluster, ClusterDeps } from './cluster.ts';

type ClusterView = Pick<Cluster, 'ring' | 'peers' | 'otherSites' | 'self'>;

/** The name under which the node keeps them. */
const META = 'upgraded';

export class Releases {
  /** The ids of the nodes that read the new forms. This node's own is among them once that has been true of all. */
  private readonly upgraded = new Set<string>();
  /** Those whose links have said that they don't. */
  private readonly older = new Set<string>();
  private isLoaded = false;
  private readonly cluster: ClusterView;
  private readonly deps: ClusterDeps;

  constructor(cluster: ClusterView, deps: ClusterDeps) {
    this.cluster = cluster;
    this.deps = deps;
  }

  async load(): Promise<void> {
    const bytes = await this.deps.store.engine.getMeta(META);
    if (bytes !== null) for (const id of parseMeta<string[]>(META, bytes)) this.upgraded.add(id);
    this.isLoaded = true;
  }

  /** Takes note of a link with a member, or with a node of another site. */
  onLink(id: string, version: number): void {
    const { upgraded } = this;
    const isUpgraded = version >= NEW_FORMS_VERSION;
    if (!isUpgraded && this.deps.store.keys.writesChanges && [...upgraded].some((other) => other !== this.cluster.self))
      this.deps.log.warn(
        { node: id.slice(0, 8) },
        'a node of an older release has come: it may show wrong values until it is upgraded',
      );
    if (isUpgraded) this.older.delete(id);
    else this.older.add(id);
    this.note(id, isUpgraded);
    this.update();
  }

  private note(id: string, isUpgraded: boolean): void {
    const { upgraded } = this;
    if (isUpgraded === upgraded.has(id)) return;
    if (isUpgraded) upgraded.add(id);
    else upgraded.delete(id);
    this.deps.store.engine
      .setMeta(META, Buffer.from(JSON.stringify([...upgraded])))
      .catch((error) => this.deps.log.warn({ error: String(error) }, 'the releases of other nodes were not saved'));
  }

  /** Called when the members or the sites may have changed. */
  update(): void {
    const { ring, otherSites, self } = this.cluster;
    const { keys } = this.deps.store;
    const others = [...ring.owners, ...otherSites.members].filter((id) => id !== self);
    keys.areAllUpgraded = others.every((id) => this.upgraded.has(id));
    if (this.isLoaded && keys.areAllUpgraded && ring.owners.has(self)) this.note(self, true);
    else if (others.some((id) => this.older.has(id))) this.note(self, false);
    keys.mayHaveOldNodes = !keys.areAllUpgraded && !this.upgraded.has(self);
  }
}
