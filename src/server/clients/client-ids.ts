/**
 * Issues the ids of client connections. A server without a cluster counts from 1, as Redis does.
 *
 * In a cluster a client can move to another node, and still use an old id in `CLIENT KILL` or `CLIENT UNBLOCK`. So an
 * id must name no other client, at any node or after a restart. Like a Snowflake id, it is made from the time and the
 * node. Each ms has `MAX_MEMBERS` ids, and the members take turns in them by their position in the layout. Even among
 * 100 members, a node gets ahead of its clock only with more than 40,000 new connections a second. So its ids also rise
 * across restarts, unless its clock is set back, and nothing has to be stored.
 *
 * Two nodes can have the same position while they disagree about the layout, or before they have joined. An id then
 * repeats only if both accept a connection in the same ms of their clocks.
 */
import { MAX_MEMBERS } from '../../ring/layout.ts';

/** The time from which the ms of an id are counted. Ids follow the clock for 69 years from then. */
const EPOCH_MS = Date.UTC(2025, 0, 1);
/** A clock beyond this many ms is ignored, so that ids stay below 2^53 with room for counting on. */
const LATEST_MS = 2 ** 53 / MAX_MEMBERS - 2 ** 32;

export class ClientIds {
  private last = 0;
  private readonly nodeId: string;

  constructor(nodeId: string) {
    this.nodeId = nodeId;
  }

  /**
   * Returns an id that is higher than all earlier ones.
   * @param members the ids of the cluster's members in the order of the layout, or null without a cluster
   */
  next(nowMs: number, members: readonly string[] | null): number {
    if (members === null) return ++this.last;
    const position = members.indexOf(this.nodeId);
    const turns = position < 0 ? MAX_MEMBERS : members.length;
    const turn = position < 0 ? Number.parseInt(this.nodeId.slice(0, 8), 16) % turns : position;
    const ms = Math.floor(nowMs) - EPOCH_MS;
    const least = Math.max(this.last + 1, ms <= LATEST_MS ? ms * MAX_MEMBERS : 0);
    this.last = least + ((turn + turns - (least % turns)) % turns);
    return this.last;
  }
}
