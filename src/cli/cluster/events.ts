/** Merges the recent events of all nodes into one list without duplicates, for `gramme status` and the console. */
import { eventOf, type HistoryEvent } from '../../services/stats/history.ts';
import type { ToolConnection } from '../client/connection.ts';
import { infoFields } from '../client/node-options.ts';
import type { ClusterEvent, NodeStatus } from './status-model.ts';

/** Equal reports from different nodes within this many ms count as one event, because clocks and timeouts differ. */
const SAME_EVENT_MS = 15_000;
/** The kinds of events that reflect one node's view. They are shown together with the nodes that reported them. */
const OPINIONS = ['down', 'up', 'group', 'site'];

/** Matches the characters that control a terminal or change the direction of text. */
const UNSEEN = /[\p{C}\p{Zl}\p{Zp}]/gu;
export const visible = (text: string) => text.replace(UNSEEN, '?');

/** The recent events of one node. */
export interface NodeEvents {
  /** A text that changes whenever the list changes. */
  version: string;
  list: HistoryEvent[];
}

/**
 * Fetches a node's recent events.
 * @param known the events that the node has reported earlier
 */
export async function askEvents(
  node: Pick<ToolConnection, 'ask'>,
  info: Record<string, string>,
  timeoutMs: number,
  known?: NodeEvents,
): Promise<NodeEvents> {
  const version = `${info['run_id']} ${info['history_events']}`;
  if (known?.version === version) return known;
  const lines = Object.values(infoFields(String(await node.ask(timeoutMs, 'INFO', 'events'))));
  return { version, list: lines.flatMap((line) => eventOf(visible(line)) ?? []) };
}

/**
 * Returns the events of all nodes, oldest first.
 * @param lists the events, by the id of the node that reported them
 */
export function mergeEvents(
  lists: ReadonlyMap<string, NodeEvents>,
  nodes: readonly Pick<NodeStatus, 'id' | 'address'>[],
): ClusterEvent[] {
  const told = [...lists].flatMap(([by, { list }]) => list.map((event) => ({ ...event, by })));
  told.sort((a, b) => a.at - b.at);
  const addresses = new Map([
    ...told.filter(({ address }) => address !== '').map(({ node, address }) => [node, address] as const),
    ...nodes.map(({ id, address }) => [id, address] as const),
  ]);
  const nameOf = (id: string) => addresses.get(id) ?? `node ${id.slice(0, 8)}`;
  const events: ClusterEvent[] = [];
  const alike = new Map<string, ClusterEvent[]>();
  for (const { at, kind, node, text, by } of told) {
    const words = `${kind} ${node} ${text}`;
    const recent = (alike.get(words) ?? []).filter((event) => at - event.at <= SAME_EVENT_MS);
    // If the same node reports an event twice, the event has happened twice.
    const same = recent.findLast(({ seenBy }) => !seenBy.includes(nameOf(by)));
    if (same !== undefined) same.seenBy.push(nameOf(by));
    else {
      const event = { at, kind, node, text: node === '' ? text : `${nameOf(node)} ${text}`, seenBy: [nameOf(by)] };
      events.push(event);
      recent.push(event);
    }
    alike.set(words, recent);
  }
  return events;
}

export function eventWords({ kind, text, seenBy }: ClusterEvent): string {
  if (!OPINIONS.includes(kind)) return text;
  return `${text} (seen by ${seenBy.length === 1 ? seenBy[0] : `${seenBy.length} nodes`})`;
}

/** Formats a time in this machine's time zone, as `2026-12-28 03:00:12 +01:00`, which suits `grep` and `sort`. */
export function eventTime(ms: number): string {
  const ahead = -new Date(ms).getTimezoneOffset();
  const local = new Date(ms + ahead * 60_000).toISOString().slice(0, 19).replace('T', ' ');
  const zone = new Date(Math.abs(ahead) * 60_000).toISOString().slice(11, 16);
  return `${local} ${ahead === 0 ? 'UTC' : `${ahead > 0 ? '+' : '-'}${zone}`}`;
}
