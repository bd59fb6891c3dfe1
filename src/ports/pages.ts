/**
 * The pages port: content that is read over HTTP, from a port without passwords. So nothing here may ever change
 * anything.
 */
export interface Page {
  /** Where it is: '/' and a name. */
  readonly path: string;
  /** Of the content, with its character set. */
  readonly type: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** For probes: why the page is not there now (status 503); null if it is. */
  whyUnavailable?(): string | null;
  /** The page as it is now. */
  body(): string | Promise<string>;
}
