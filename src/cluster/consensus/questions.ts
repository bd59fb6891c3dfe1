/**
 * The RPCs about a key group (`ASK_GROUP`) and their encoding. They cover the work outside the consensus protocol:
 * status reports, copying keys to new voters, flushes and forced recovery.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { bool, type Codec, list, struct, u53 } from '../../base/codec.ts';
import type { Peer } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { ASK_GROUP } from '../bus/rpc-types.ts';

/** Requests the state of the receiver's log and store. The response is a `Report`. */
export const REPORT = 0;
/** Makes a proposed voter copy the group's keys from the caller and keep them. The response is a `Report`. */
export const TAKE_KEYS = 1;
/**
 * Requests a new configuration from the coordinator. The caller keeps keys for a change of voters that never happened,
 * and may drop them only in a later configuration.
 */
export const RENEW_CONFIGURATION = 2;
/** Makes the coordinator pause commands for a flush. The response is the coordinator's latest timestamp. */
export const HOLD = 3;
/** Makes the coordinator log the flush floors in the request, if there are any, and resume commands after `HOLD`. */
export const FLUSH = 4;
/** Makes the receiver the group's only voter, on an operator's command. */
export const FORCE = 5;

/** The state of one node's log and store for a group. */
export interface Report {
  readonly disk: number;
  readonly configurationNumber: number;
  readonly ballot: number;
  readonly last: number;
  readonly applied: number;
  readonly isWhole: boolean;
  /**
   * True if the node has, since it started, handed over the keys of all partitions of which it is not a home replica.
   */
  readonly hasHandedOver: boolean;
  /** The hash of the node's ring layout. */
  readonly layout: number;
  readonly floors: readonly number[];
}

export function askGroup(
  rpc: Rpc,
  peer: Peer,
  group: string,
  what: number,
  timeoutMs: number,
  fill: (w: ByteWriter) => void = () => {},
): Promise<ByteReader> {
  const writeRequest = (w: ByteWriter) => {
    w.str(group);
    w.u8(what);
    fill(w);
  };
  return rpc.call(peer, ASK_GROUP, writeRequest, timeoutMs);
}

export const { write: writeReport, read: readReport }: Codec<Report> = struct({
  disk: u53,
  configurationNumber: u53,
  ballot: u53,
  last: u53,
  applied: u53,
  layout: u53,
  isWhole: bool,
  hasHandedOver: bool,
  floors: list(u53),
});
