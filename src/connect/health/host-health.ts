/**
 * Decides from the probes' findings which hosts are good to use, and what an upstream connection to a host should do.
 * These functions only read.
 *
 * Silence alone does not tell a frozen node from a busy one, but its peers know. An *observer* is another node that has
 * just answered and reaches a majority of its cluster. A node without a majority may itself be the one that is cut off.
 */

/** A node's view of itself and of its cluster, as `DYNAMO PROBE` gives it. All names of nodes are ids. */
export interface Report {
  readonly id: string;
  /** True if the node serves and accepts writes. */
  readonly isFit: boolean;
  readonly hasMajority: boolean;
  /** The node that clients should use, or ''. */
  readonly preferred: string;
  readonly stopping: readonly string[];
  /** The members that the node can't reach, even through another node. */
  readonly lost: readonly string[];
  /** The members that are alive, but whose main thread is occupied. */
  readonly busy: readonly string[];
  /** True if the node says goodbye to clients that ask for it, and waits longer for them at a stop. */
  readonly saysGoodbye: boolean;
  /** A number for what a new session would cover. It is 0 if the node offers none. */
  readonly sessions: number;
}

/** What the probes have found out about a host. */
export interface Known {
  /** The id of the node that has last answered at this address, or '' if none has told it. */
  readonly id: string;
  /** The last report on the present probe. Null if there is none, or if the server gives none. */
  readonly report: Report | null;
  /** True if the last request on the present probe has shown a server that runs commands. */
  readonly isServing: boolean;
  /** For how long the host has owed an answer, in ms. Time in which this process did not run is left out. */
  readonly silentMs: number;
  /** For how long the host has reported that it is not fit, in ms. */
  readonly unfitMs: number;
  /** For how long the host has been a gateway (`isGateway`) without a break, in ms. */
  readonly gatewayMs: number;
}

/** A host is *silent* when it has owed an answer for this many ms. */
export const SILENT_MS = 400;
/** Clients leave a node that has been unable to serve or write for this many ms, if another node can. */
const UNFIT_MS = 2000;
/**
 * Clients leave a node that is well only for one that has been a gateway for this many ms. A failover of the lead, in
 * which the nodes briefly prefer none, ends long before that.
 */
export const STEADY_MS = 10_000;

/**
 * - `well`: the upstream connection may stay.
 * - `stopping`: the node has announced its stop, and will close the upstream connection.
 * - `unwell`: the node answers, but is cut off from its cluster or can't write.
 * - `gone`: no reply is to be expected.
 */
export type Health = 'well' | 'stopping' | 'unwell' | 'gone';

export const answers = (host: Known) => host.isServing && host.silentMs < SILENT_MS;

/** Returns true if the host is a *gateway*: a fit member of a cluster that prefers no node for its clients. */
export function isGateway(host: Known): boolean {
  const { report } = host;
  return answers(host) && report?.preferred === '' && report.isFit && report.hasMajority;
}

/** Returns the reports of all nodes that answer and reach a majority, one for each node. */
function observers(hosts: readonly Known[]): Report[] {
  const reports = hosts.flatMap((host) => (answers(host) && host.report?.hasMajority ? [host.report] : []));
  return [...new Map(reports.map((report) => [report.id, report])).values()];
}

function isListed(hosts: readonly Known[], { id }: Known, list: 'lost' | 'busy' | 'stopping'): boolean {
  return observers(hosts).some((observer) => observer.id !== id && observer[list].includes(id));
}

function isCutOff(hosts: readonly Known[], host: Known): boolean {
  if (host.report?.hasMajority !== false) return false;
  // A node with a few links left is not listed as lost, but knows that it is unfit.
  return isListed(hosts, host, 'lost') || (!host.report.isFit && observers(hosts).length > 0);
}

export function isStopping(hosts: readonly Known[], host: Known): boolean {
  return host.report === null ? isListed(hosts, host, 'stopping') : host.report.stopping.includes(host.id);
}

/** Returns true if new upstream connections may go to the host. */
export function isGood(hosts: readonly Known[], host: Known): boolean {
  return answers(host) && host.report?.isFit !== false && !isCutOff(hosts, host) && !isStopping(hosts, host);
}

/** Returns the good host that most observers name as the preferred node, or undefined. */
export function preferredOf<T extends Known>(hosts: readonly T[]): T | undefined {
  const id = preferredId(hosts);
  return id === '' ? undefined : hosts.find((host) => host.id === id && isGood(hosts, host));
}

/** Returns the id that more than half of the observers prefer, or ''. Nodes disagree for a moment after a change. */
export function preferredId(hosts: readonly Known[]): string {
  const votes = observers(hosts).map((observer) => observer.preferred);
  return votes.find((id) => 2 * votes.filter((other) => other === id).length > votes.length) ?? '';
}

/** Returns true if there is an observer, and no observer prefers a node. Clients then spread over the hosts. */
export function isLeadless(hosts: readonly Known[]): boolean {
  const reports = observers(hosts);
  return reports.length > 0 && reports.every(({ preferred }) => preferred === '');
}

/** @param silenceTimeout the ms after which a silent host counts as gone, unless an observer says that it is busy */
export function healthOf(hosts: readonly Known[], host: Known, silenceTimeout: number): Health {
  const limitMs = isListed(hosts, host, 'lost') ? SILENT_MS : Math.max(SILENT_MS, silenceTimeout);
  if (host.silentMs >= limitMs && !isListed(hosts, host, 'busy')) return 'gone';
  if (isStopping(hosts, host)) return 'stopping';
  const isUnwell = isCutOff(hosts, host) || host.unfitMs >= UNFIT_MS;
  return isUnwell && hosts.some((other) => isGood(hosts, other)) ? 'unwell' : 'well';
}
