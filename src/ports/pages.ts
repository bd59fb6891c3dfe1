/**
 * A page that the metrics port serves over HTTP. That port has no authentication, so serving a page must never change
 * any state.
 */
export interface Page {
  /** The path of the page's URL, which begins with '/'. */
  readonly path: string;
  /** The `Content-Type`, including the character set. */
  readonly type: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Returns the reason for responding with status 503, or null if the page is available. Health probes use this. */
  whyUnavailable?(query: URLSearchParams): string | null;
  /** Renders the page's current content. */
  body(): string | Promise<string>;
}
