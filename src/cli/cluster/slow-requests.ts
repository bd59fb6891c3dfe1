/** Reads the nodes' logs of slow requests (`DYNAMO SLOW`), and finds the cluster's slowest ones of the last minutes. */
import { textOf } from '../../config/file-text.ts';
import { LATELY_MINUTES } from '../../services/stats/delays.ts';
import type { Reply } from '../client/connection.ts';
import { listOf } from '../client/node-options.ts';
import { eventTime, visible } from './events.ts';
import type { ListedRequest } from './status-model.ts';

const SHOWN_REQUESTS = 10;

/** Returns true if a node with this `INFO` has anything in its log. A node of the last release has no such log. */
export const hasSlowRequests = (info: Record<string, string> = {}) => Number(info['slow_requests']) > 0;

/** Returns the recent entries in a node's reply. Their times are those of this machine's clock. */
export function requestsOf(reply: Reply, { address, clockOffset }: { address: string; clockOffset: number }) {
  const all = listOf(reply).map((entry): ListedRequest => {
    const text = (name: string) => visible(textOf(String(entry[name] ?? '')));
    return {
      ...{ node: address, at: Math.round(Number(entry['at']) - 1000 * clockOffset), ms: Number(entry['usec']) / 1000 },
      ...{ command: text('command').replace('|', ' ').toUpperCase(), key: text('key') },
      ...{ client: text('client'), name: text('name'), cause: text('cause') },
    };
  });
  return all.filter(({ at }) => at > Date.now() - LATELY_MINUTES * 60_000);
}

export const slowest = (requests: readonly ListedRequest[]) =>
  requests.toSorted((a, b) => b.ms - a.ms).slice(0, SHOWN_REQUESTS);

export function requestLine({ node, at, ms, command, key, client, name, cause }: ListedRequest): string {
  const [what, who] = [`${command} ${key}`.trim(), name === '' ? client : `${client} (${name})`];
  return `${eventTime(at)}  ${Math.round(ms)} ms (${cause}) for ${what}, from ${who} at ${node}`;
}
