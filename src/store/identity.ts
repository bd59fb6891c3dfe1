/**
 * The node's ID and the cluster that it belongs to, stored as the value `identity` in `node.db`.
 *
 * A node restored from a backup keeps its node ID, but belongs to a *copy* of the cluster. The copy has a cluster ID of
 * its own, so that nothing done to the copy reaches the original. That ID is derived from the original's, so all nodes
 * restored from one cluster form one cluster again.
 */
import { hash } from 'node:crypto';
import { GrammeError } from '../base/errors.ts';
import { ACTOR_BYTES, actorNumber } from '../causality/actors.ts';
import { hlcOfMs } from '../causality/clock.ts';
import type { Random } from '../ports/clock.ts';
import type { Engine } from '../ports/engine.ts';

/** The most IDs that `Charter.origins` keeps. */
export const MAX_ORIGINS = 8;

/** The facts that all nodes of a cluster share. A node receives them when it joins. */
export interface Charter {
  clusterId: string;
  /** The cluster ID that clients' causal tokens carry, and the key that signs the tokens, both in hex. */
  tokenCluster: string;
  tokenKey: string;
  /**
   * When the cluster was founded, in ms since 1970, or 0 if by 0.3.0 or older. In a merge the older cluster survives.
   */
  founded: number;
  /** How often the cluster has reset its flush floors in order to admit a node with older data. */
  era: number;
  /** For each database, the highest flush floor that has been reset in that way. */
  lifted: number[];
  /** The IDs of the clusters from whose backups this cluster descends, the most recent first. */
  origins: string[];
}

export interface Identity extends Charter {
  nodeId: string;
  actor: string;
  /** The node's *generation*, which grows with each start. The field has the name under which it is stored. */
  session: number;
  /** A lower bound for the timestamps of the data on this node. */
  since: number;
  /**
   * The *watermark*: the time up to which the files have all deletions, in ms since 1970 (`cluster/outdated-files`).
   */
  stamp: number;
  /** By node id, the lowest watermark that the node's files may have. */
  demands?: { clusterId: string; stamps: [string, number][] };
  /** The `cluster-seeds` that the node had when it was restored, or when it joined. */
  seeds: string;
  /**
   * True if the node has run without its cluster directives. Its flushes and deletions from that time must not count as
   * the cluster's.
   */
  ranAlone: boolean;
  /** True if `linearizable-keys` has changed, and the other members are not yet known to have the same list. */
  hasNewGroups?: boolean;
  /** True from the start of a node with peers until its clean stop (`cluster/comeback`). */
  isRunning?: boolean;
  /** True from a restore until the members have compared their keys, or the node has found a running cluster. */
  isUncompared?: boolean;
  /** Stored only during the first start after a restore, so that an interrupted start does not derive the IDs twice. */
  isRestoring?: true;
}

/** Returns a charter with a random ID and token key, for a cluster that has not been founded yet. */
export function newCharter(random: Random): Charter {
  const clusterId = random.bytes(8).toString('hex');
  const tokenKey = random.bytes(32).toString('hex');
  return { clusterId, tokenCluster: clusterId, tokenKey, founded: 0, era: 0, lifted: [], origins: [] };
}

/** Parses a stored JSON value. Values written by 0.3.0 and older had no checksum, so damage may first show here. */
export function parseMeta<T>(name: string, bytes: Buffer): T {
  try {
    return JSON.parse(bytes.latin1Slice());
  } catch {
    throw new GrammeError('DATA_DAMAGED', `the stored value "${name}" is damaged; restore a backup`);
  }
}

export function saveIdentity(engine: Engine, identity: Identity): Promise<void> {
  return engine.setMeta('identity', Buffer.from(JSON.stringify(identity)));
}

/** Sets `hasNewGroups` in the stored identity, before `openIdentity`. A new node has none, and is left alone. */
export async function noteNewGroups(engine: Engine): Promise<void> {
  const bytes = await engine.getMeta('identity');
  if (bytes !== null) await saveIdentity(engine, { ...parseMeta<Identity>('identity', bytes), hasNewGroups: true });
}

/** Returns false at a node's first start. */
export const hasIdentity = async (engine: Engine) => (await engine.getMeta('identity')) !== null;

const isJustRestored = async (engine: Engine) => ((await engine.getMeta('restored'))?.length ?? 0) > 0;

/**
 * Reads the stored node id, before `openIdentity`. Resolves with null for new files, and for a restored backup that has
 * had no seeds since, because such a copy can't return to the cluster of its original.
 */
export async function originalNodeId(engine: Engine): Promise<string | null> {
  const bytes = await engine.getMeta('identity');
  if (bytes === null || (await isJustRestored(engine))) return null;
  const { nodeId, origins = [], seeds = '' } = parseMeta<Partial<Identity>>('identity', bytes);
  return origins.length > 0 && seeds === '' ? null : nodeId!;
}

/**
 * Loads or creates the identity at startup, increments its generation, and saves it.
 * @param seeds the configured seeds as one string, or null for a node without peers
 */
export async function openIdentity(
  engine: Engine,
  random: Random,
  nowMs: number,
  seeds: string | null,
): Promise<{ identity: Identity; lastActor: string }> {
  const hex = (n: number) => random.bytes(n).toString('hex');
  const bytes = await engine.getMeta('identity');
  const saved: Partial<Identity> & Pick<Identity, 'nodeId' | 'clusterId' | 'actor' | 'tokenKey' | 'session'> =
    bytes === null
      ? { nodeId: hex(20), ...newCharter(random), actor: hex(ACTOR_BYTES), session: 0, since: hlcOfMs(nowMs) }
      : parseMeta('identity', bytes);
  const unknown = { founded: 0, era: 0, lifted: [], origins: [], since: 0, stamp: 0, seeds: '', ranAlone: false };
  const identity: Identity = { tokenCluster: saved.clusterId, ...unknown, ...saved };
  const isMarked = await isJustRestored(engine);
  // If `isRestoring` is set, an earlier start derived the new IDs and was interrupted before it cleared `restored`.
  if (isMarked && !saved.isRestoring) {
    // Other nodes may hold writes that the original node made after the backup. New writes must not reuse their dots.
    identity.actor = hex(ACTOR_BYTES);
    identity.origins = [identity.clusterId, ...identity.origins].slice(0, MAX_ORIGINS);
    identity.clusterId = hash('sha256', `copy of ${identity.clusterId}`).slice(0, 16);
    identity.founded++;
    identity.isUncompared = true;
    identity.seeds = seeds ?? '';
  }
  if (seeds === null) identity.ranAlone = true;
  identity.session++;
  if (isMarked) {
    await saveIdentity(engine, { ...identity, isRestoring: true });
    await engine.setMeta('restored', Buffer.alloc(0));
  }
  delete identity.isRestoring;
  await saveIdentity(engine, identity);
  return { identity, lastActor: saved.actor };
}

/** Returns the number of the actor that an identity names in hex. */
export function actorOf(hex: string): number {
  return actorNumber(Buffer.from(hex, 'hex').latin1Slice());
}
