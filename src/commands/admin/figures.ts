/**
 * A *figure* is a field of `INFO` that Redis lacks. One row declares its name, its reader, its text and its Prometheus
 * metric. `INFO`, the metrics page and docs/reference/METRICS.md are all made from these rows, and so can't disagree.
 */
import type { Routing, Server } from '../../services/context.ts';
import type { CommandContext } from '../core/command.ts';

export type Fields = [name: string, value: string | number][];

/** What a node must have to serve a metric. `links` are those to other sites. */
export type Feature = 'nothing' | 'disk' | 'cluster' | 'groups' | 'sites' | 'links';

type Moment = Pick<CommandContext, 'server' | 'now'>;

/** What the readers of a table get. `INFO` computes it once for all rows. */
export interface Source<S> {
  readonly needs: Feature;
  /** Returns null if there is nothing to read. `INFO` then leaves the fields out, and the metrics are NaN. */
  of(moment: Moment): S | null;
  /** Returns false if `INFO` leaves the fields out although they can be read. */
  isShown?(server: Server): boolean;
}

export const NODE: Source<Server> = { needs: 'nothing', of: ({ server }) => server };

export const MEMBER: Source<{ server: Server; routing: Routing; cluster: Routing['cluster'] }> = {
  needs: 'cluster',
  of: ({ server }) => server.routing && { server, routing: server.routing, cluster: server.routing.cluster },
};

/** A boolean shows as 0 or 1, and undefined leaves the field out. A list gives one field for each `<n>` of the name. */
type Reading = string | number | boolean | undefined | string[];

export interface FigureMetric {
  /** The name without `gramme_` and `_total`. */
  readonly name: string;
  readonly kind: 'counter' | 'gauge';
  readonly needs: Feature;
  read(server: Server): number;
}

/** What a metric does not share with its field, such as a name and a reader for another unit. */
export type Differences = Partial<Omit<FigureMetric, 'kind'>>;

interface Row<S> {
  readonly name: string;
  readonly read: (source: S) => Reading;
  /** The meaning, in the Markdown of the manual. It is also the metric's help, so it must make sense on its own. */
  readonly text: string;
  readonly metric?: Differences & Pick<FigureMetric, 'kind'>;
}

/** Declares a figure without a metric. */
export function field<S>(name: string, read: Row<S>['read'], text: string): Row<S> {
  return { name, read, text };
}

/** Declares a figure with the metric `gramme_<name>_total`. */
export function counter<S>(name: string, read: Row<S>['read'], text: string, metric?: Differences): Row<S> {
  return { name, read, text, metric: { kind: 'counter', ...metric } };
}

/** Declares a figure with the metric `gramme_<name>`. */
export function gauge<S>(name: string, read: Row<S>['read'], text: string, metric?: Differences): Row<S> {
  return { name, read, text, metric: { kind: 'gauge', ...metric } };
}

/** Figures that follow each other in `INFO`, and have the same source. */
export interface FigureTable {
  /** The heading under which the manual lists the figures (`scripts/docs/metrics-page.ts`). */
  readonly topic: string;
  fields(moment: Moment): Fields;
  figures(): { name: string; text: string; metric?: FigureMetric }[];
}

export function table<S>(topic: string, source: Source<S>, rows: readonly Row<S>[]): FigureTable {
  const fields = (moment: Moment) => {
    const found: Fields = [];
    const subject = source.isShown?.(moment.server) === false ? null : source.of(moment);
    if (subject === null) return found;
    for (const { name, read } of rows) {
      const value = read(subject);
      if (Array.isArray(value)) for (const [n, one] of value.entries()) found.push([name.replace('<n>', `${n}`), one]);
      else if (value !== undefined) found.push([name, typeof value === 'boolean' ? Number(value) : value]);
    }
    return found;
  };
  const figureOf = ({ name, read, text, metric }: Row<S>) => {
    const readNumber = (server: Server) => {
      const subject = source.of({ server, now: server.clock.now() });
      return subject === null ? Number.NaN : Number(read(subject));
    };
    return { name, text, metric: metric && { name, needs: source.needs, read: readNumber, ...metric } };
  };
  return { topic, fields, figures: () => rows.map(figureOf) };
}
