/** The contents of the JOIN RPC, by which a node asks to enter a cluster, and the encoding of its answer. */

import { type ByteReader, type ByteWriter, readList, writeList } from '../../base/bytes.ts';
import type { Member } from '../../ring/layout.ts';
import type { Charter } from '../../store/identity.ts';
import { type RingState, ringWithoutN } from '../bus/ring-format.ts';
import { readTexts, writeTexts } from '../discovery/address-book.ts';
import type { Ring } from './ring-state.ts';

export interface JoinRequest {
  /** True if the sender wants to become a member. Otherwise it only needs the cluster's charter and layout. */
  readonly wantsMembership: boolean;
  readonly member: Member;
  readonly partitions: number;
  /** The name that identifies the sender even after it loses its disk (see `member-replacement.ts`), or '' if none. */
  readonly name: string;
  /** The numbers of the databases in which the sender brings keys of its own. */
  readonly databases: readonly number[];
  /** A lower bound on the timestamps of the keys that the sender brings. */
  readonly since: number;
}

export interface JoinAnswer {
  readonly charter: Charter;
  readonly ring: RingState;
  /** True if the joining node will replace an existing member with the same stable name. */
  readonly replacesMember: boolean;
  /** The reason why the joining node cannot replace that member yet, or '' if it need not wait. */
  readonly whyDelayed: string;
  /** The stable names of the cluster's nodes, by node id. */
  readonly names: ReadonlyMap<string, string>;
}

export function writeAnswer(w: ByteWriter, ring: Ring, answer: Omit<JoinAnswer, 'ring'>): void {
  const { charter } = answer;
  w.str(charter.clusterId);
  w.str(charter.tokenKey);
  ringWithoutN.write(w, ring.state);
  w.str(charter.tokenCluster);
  w.u53(charter.founded);
  w.varint(charter.era);
  writeList(w, charter.lifted, (floor) => w.u53(floor));
  writeList(w, charter.origins, (id) => w.str(id));
  w.u8(answer.replacesMember ? 1 : 0);
  w.str(answer.whyDelayed);
  writeTexts(w, answer.names);
  w.varint(ring.n);
}

export function readAnswer(r: ByteReader): JoinAnswer {
  const [clusterId, tokenKey] = [r.str(), r.str()];
  const ring = ringWithoutN.read(r);
  if (ring === null) throw new Error('the layout in the join response has an unknown format');
  const charter = {
    clusterId,
    tokenKey,
    tokenCluster: r.str(),
    founded: r.u53(),
    era: r.varint(),
    lifted: readList(r, () => r.u53()),
    origins: readList(r, () => r.str()),
  };
  const rest = { replacesMember: r.u8() === 1, whyDelayed: r.str(), names: readTexts(r) };
  return { charter, ...rest, ring: r.done ? ring : { ...ring, n: r.varint() } };
}
