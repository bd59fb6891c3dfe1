/**
 * Decides whether two sites may be linked. Linking merges their keys, their *definitions* (libraries of functions,
 * search indexes and aliases) and their flush floors (for each database, the timestamp up to which a flush has deleted
 * all writes). The first link between two sites is therefore refused if it could destroy data:
 *
 * - A flush in one site would delete a key of the other, or the link would delete or replace a definition.
 * - One site is a restored backup of a site that the other knows. Changes to a copy must not reach the original.
 * - One site is linked with such a copy, or with a site that the other has forgotten, and so may hold their keys.
 * - Neither site has the other in `site-seeds`. An address may have been reassigned to an unrelated cluster.
 *
 * Each end decides for itself, and saves the other site in its list before it accepts any data from that site. A site
 * that is already in the list skips these checks, but is refused if it has been forgotten, has taken a flush that
 * another site made after it was forgotten, or runs on outdated files (`cluster/outdated-files.ts`). A new node of such
 * a site is linked only after an earlier member has named it.
 */

import { hash52 } from '../base/hash.ts';
import type { Rpc } from '../cluster/bus/rpc.ts';
import type { Demands } from '../cluster/outdated-files.ts';
import type { SiteDeps } from './deps.ts';
import { FirstMeeting } from './first-meeting.ts';
import { ASK_ADMISSION, ASK_SITE_FACTS, SITE_TIMEOUT_MS } from './messages.ts';
import type { RemoteNode } from './remote-site.ts';
import type { SiteBus } from './site-bus.ts';
import { highestFloors, MAX_SITES, type SiteEntry, type SiteList, siteNameOf } from './site-list.ts';

/** A node's description of its site. `entry.floors` includes the flush floors that the site has yet to receive. */
interface SiteFacts {
  readonly entry: SiteEntry;
  readonly nodeId: string;
  readonly origins: readonly string[];
  /** The number of other sites that the site is linked with. */
  readonly linked: number;
  /** True if the sender has the receiver in its `site-seeds`. */
  readonly hasAsSeed: boolean;
  readonly partitions: number;
  /** The hash of the site's `linearizable-keys`, which affects the slots of keys. */
  readonly groups: number;
  /** The site's list of sites, the watermark of the node's files, and the watermarks that it demands. */
  readonly known: readonly SiteEntry[];
  readonly watermark: number;
  readonly demands: Demands;
  /** The internal index of the database for each number that clients `SELECT`. `SWAPDB` changes this mapping. */
  readonly databases: readonly number[];
  /** The latest change of each definition. `hash` is 0 if it was deleted. */
  readonly definitions: readonly { name: string; timestamp: number; hash: number }[];
}

export interface AdmissionEvents {
  /** Returns this site's current entry, or null while this node is not a settled member of its cluster. */
  ownEntry(): SiteEntry | null;
  isSeed(node: RemoteNode): boolean;
  /** Called when the node's site is in the list and the list is on disk. */
  onAdmitted(node: RemoteNode, siteId: string): void;
}

/** Thrown if the other end of a link belongs to this site. That is normal, as all nodes may share one list of seeds. */
export class OwnSiteError extends Error {}

export class SiteAdmission {
  private readonly deps: SiteDeps;
  private readonly list: SiteList;
  private readonly rpc: Rpc;
  private readonly events: AdmissionEvents;
  private readonly firstMeeting: FirstMeeting;

  constructor(deps: SiteDeps, list: SiteList, firstMeeting: FirstMeeting, bus: SiteBus, events: AdmissionEvents) {
    this.deps = deps;
    this.list = list;
    this.firstMeeting = firstMeeting;
    this.rpc = bus.rpc;
    this.events = events;
    const { nodeOf } = bus;
    this.rpc.on(ASK_SITE_FACTS, (peer) => this.ownFacts(nodeOf(peer)));
    this.rpc.on(ASK_ADMISSION, async (peer, { floors, ...theirs }) => {
      const commit = await this.judge(nodeOf(peer), theirs);
      if (this.floors().join() !== floors)
        throw new Error('a database was flushed while the sites were being linked; the link is retried');
      await commit();
    });
  }

  /**
   * Fetches the description of a node's site and, if it is acceptable, requests admission there. Rejects with the
   * reason if either side refuses.
   */
  async introduce(node: RemoteNode): Promise<void> {
    const theirs = await this.rpc.call(node.peer, ASK_SITE_FACTS, null, SITE_TIMEOUT_MS);
    const commit = await this.judge(node, theirs);
    const question = { ...this.ownFacts(node), floors: theirs.entry.floors.join() };
    await this.rpc.call(node.peer, ASK_ADMISSION, question, SITE_TIMEOUT_MS).catch((error) => {
      throw error.isRefused ? new Error(`the other site refuses the link: ${error.message}`) : error;
    });
    await commit();
  }

  private ownFacts(node: RemoteNode): SiteFacts {
    const { cluster, store, server } = this.deps;
    const entry = this.events.ownEntry();
    if (entry === null) throw new Error('one of the two nodes is not a member of a cluster at the moment');
    return {
      entry: { ...entry, floors: this.floors() },
      nodeId: store.identity.nodeId,
      origins: store.identity.origins,
      linked: this.list.others.length,
      hasAsSeed: this.events.isSeed(node),
      partitions: store.keys.partitions,
      groups: store.keys.groups.hash,
      known: [...this.list.all],
      watermark: store.identity.stamp,
      demands: cluster.outdatedFiles.demands,
      databases: store.keys.databasesByNumber.map((db) => db.index),
      definitions: server
        .definitions()
        .map(([name, { timestamp, value }]) => ({ name, timestamp, hash: value === null ? 0 : 1 + hash52(value) })),
    };
  }

  /** Returns this site's flush floors, raised to those of the sites that it has admitted. */
  private floors(): number[] {
    const own = this.deps.store.keys.databases.map((db) => db.floor);
    return this.list.others.reduce((all, site) => highestFloors(all, site.floors), own);
  }

  /**
   * Checks whether the site may be linked, and throws the reason if not. Resolves with a function that admits the site.
   */
  private async judge(node: RemoteNode, theirs: SiteFacts): Promise<() => Promise<void>> {
    const { list } = this;
    const { cluster, store, log } = this.deps;
    const { entry } = theirs;
    if (list.get(entry.id)?.isForgotten === false) cluster.outdatedFiles.learn(theirs.demands);
    const check = () => {
      const own = this.ownFacts(node);
      if (own.entry.id === entry.id) throw new OwnSiteError('it is a node of the same site');
      const known = list.get(entry.id);
      // A site that learns that it is forgotten keeps away from all others, since some may not have heard of it yet.
      if (
        known?.isForgotten === false &&
        theirs.known.some(({ id, isForgotten }) => isForgotten && id === own.entry.id)
      )
        list.merge([{ ...own.entry, isForgotten: true }]);
      if (list.get(own.entry.id)?.isForgotten) throw new Error(whyNotAgain(list.get(own.entry.id)!, own)!);
      const barred = list.whyBarred(entry.floors, store.keys.databases);
      if (barred !== null) throw new Error(`site ${siteNameOf(entry)} must be forgotten and emptied, since ${barred}`);
      if (known && cluster.outdatedFiles.isOutdated(theirs.nodeId, theirs.watermark))
        throw new Error(`a node of site ${siteNameOf(known)} runs on an outdated copy of its files`);
      const why =
        whyUnfit(own, theirs) ??
        (known ? (whyNotAgain(known, theirs) ?? this.whyUnvouched(known, theirs)) : this.whyNotNew(own, theirs)) ??
        whyTainted(own, theirs);
      if (why !== null) throw new Error(why);
      return own;
    };
    check();
    // What a new site has forgotten is refused from now on, because that site may admit this one at any moment.
    if (list.get(entry.id) === undefined) list.merge(theirs.known.filter((site) => site.isForgotten));
    const isFirst = () => list.others.length === 0 && list.get(entry.id) === undefined;
    const hasConsent = isFirst()
      ? await this.firstMeeting.prepare(entry.id, siteNameOf(entry), entry.floors)
      : () => false;
    return async () => {
      // Check again, because the list may have changed in the meantime.
      const own = check();
      if (isFirst() && !hasConsent())
        throw new Error('the consent of the members expired before the sites were linked; the link is retried');
      if (list.get(entry.id) === undefined) {
        log.info({ site: siteNameOf(entry), id: entry.id }, 'a new site is linked');
        list.merge([own.entry, { ...entry, origins: theirs.origins }]);
      }
      await list.save();
      node.nodeId = theirs.nodeId;
      node.layout = entry.layout;
      this.events.onAdmitted(node, entry.id);
    };
  }

  /**
   * Refuses a node that has joined its site unseen, because it may have got its keys from outdated files. A member
   * whose files can be checked must link first, and name the node in its list of sites.
   *
   * A leaving node is missing from that list, but asks for a link only while it still serves partitions. It is accepted
   * if it serves them under the layout that a checked member has reported.
   */
  private whyUnvouched(known: SiteEntry, { nodeId, entry }: SiteFacts): string | null {
    const { demands } = this.deps.cluster.outdatedFiles;
    if (known.members.includes(nodeId) || !known.members.some((id) => demands.has(id))) return null;
    if (entry.layout === known.layout && entry.members.toSorted().join() === known.members.toSorted().join())
      return null;
    return `a new node of site ${siteNameOf(known)} is linked only after one of that site's earlier members. Start one of them, and check that it reaches the other sites`;
  }

  private whyNotNew(own: SiteFacts, theirs: SiteFacts): string | null {
    const { list } = this;
    const name = siteNameOf(theirs.entry);
    const original = theirs.origins.find((id) => id === own.entry.id || list.get(id) !== undefined);
    if (original !== undefined || own.origins.includes(theirs.entry.id))
      return 'one of the two is a restored copy of a site that the other knows. Start it empty: it gets all keys from the other sites';
    if (!own.hasAsSeed && !theirs.hasAsSeed)
      return 'the two sites have never been linked, and neither has the other in site-seeds';
    if (own.linked + theirs.linked + 2 > MAX_SITES) return `at most ${MAX_SITES} sites can be linked`;
    // A site that is already linked refuses any newer flush, because it cannot check the keys of its other sites.
    const flushed = theirs.entry.floors.findIndex((floor, db) => floor > (own.entry.floors[db] ?? 0));
    if (own.linked > 0 && flushed >= 0) return FirstMeeting.wouldVoid(name, flushed);
    return whyDefinitionIsLost(own, theirs, name);
  }
}

function whyDefinitionIsLost(own: SiteFacts, theirs: SiteFacts, site: string): string | null {
  const changes = new Map(theirs.definitions.map((change) => [change.name, change]));
  for (const { name, timestamp, hash } of own.definitions.filter(({ hash }) => hash !== 0)) {
    const [, db, index] = /^(\d+) (.*)/s.exec(name) ?? [];
    if (db !== undefined && timestamp <= theirs.entry.floors[Number(db)])
      return FirstMeeting.wouldVoid(site, Number(db));
    const change = changes.get(name);
    if (change === undefined || change.timestamp < timestamp || change.hash === hash) continue;
    const what = db === undefined ? `library of functions ${name}. Load` : `search index or alias ${index}. Create`;
    return `site ${site} has deleted or changed the ${what} the same one in both sites`;
  }
  return null;
}

function whyUnfit(own: SiteFacts, theirs: SiteFacts): string | null {
  if (own.partitions !== theirs.partitions)
    return `cluster-partitions differs: ${own.partitions} and ${theirs.partitions}`;
  if (own.groups !== theirs.groups) return 'linearizable-keys differs';
  if (own.databases.length !== theirs.databases.length)
    return `the number of databases differs: ${own.databases.length} and ${theirs.databases.length}`;
  if (own.databases.join() !== theirs.databases.join())
    return 'one of the two has swapped databases. Start it empty, and import its keys at the other';
  return null;
}

/** Refuses a first link that would let in the keys of a forgotten site or of a restored copy. */
function whyTainted(own: SiteFacts, theirs: SiteFacts): string | null {
  const entryAt = ({ known }: SiteFacts, id: string) => known.find((site) => site.id === id);
  // One end may already have heard of the other from a third site.
  if (entryAt(own, theirs.entry.id) && entryAt(theirs, own.entry.id)) return null;
  const copyIn = ({ known }: SiteFacts, other: SiteFacts) =>
    known.find(
      ({ isForgotten, origins }) => !isForgotten && origins.some((id) => id === other.entry.id || entryAt(other, id)),
    );
  const copy = copyIn(own, theirs) ?? copyIn(theirs, own);
  if (copy !== undefined)
    return `one of the two is linked with site ${siteNameOf(copy)}, a restored copy of a site that the other knows. Stop that copy, and start the one that is linked with it empty`;
  const outcast = own.known.find(({ id, isForgotten }) => entryAt(theirs, id)?.isForgotten === !isForgotten);
  if (outcast === undefined) return null;
  return `one of the two is linked with site ${siteNameOf(outcast)}, which the other has forgotten. Stop that site, and start the one that is linked with it empty`;
}

/**
 * Returns true if the node was removed from its site and still uses an older layout. Such a node may hold keys that
 * were deleted long ago.
 */
export function isFormerMember(site: SiteEntry, nodeId: string, layout: number): boolean {
  return layout < site.layout && !site.members.includes(nodeId);
}

function whyNotAgain(known: SiteEntry, { nodeId, entry }: SiteFacts): string | null {
  const name = siteNameOf(known);
  if (known.isForgotten) return `site ${name} is forgotten. With empty directories it can be linked as a new site`;
  return isFormerMember(known, nodeId, entry.layout) ? `the node is no longer a member of site ${name}` : null;
}
