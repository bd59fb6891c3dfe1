/**
 * Controls access to the console. A request must have the console's secret key, and come from a page that the console
 * served.
 *
 * The key is the first segment of every path. A cookie is not used, because the browser would also send it to other
 * servers on this machine. The `Host` and `Origin` headers are checked to reject other websites, which might use DNS
 * rebinding or have learnt the key.
 */
import { randomBytes, timingSafeEqual } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';

const KEY_BYTES = 24;

/** The host names by which a browser reaches the console, on this machine or through a tunnel. */
const LOOPBACK = ['127.0.0.1', 'localhost', '[::1]'];

/** Compares a text with a secret in constant time, so that the timing does not reveal how much of the text is right. */
function isSame(text: string, secret: string): boolean {
  const [given, wanted] = [Buffer.from(text), Buffer.from(secret)];
  return given.length === wanted.length && timingSafeEqual(given, wanted);
}

export class Access {
  readonly key = randomBytes(KEY_BYTES).toString('base64url');
  /**
   * A secret that opens the page only once. Unlike the key, it may therefore appear in this machine's list of
   * processes.
   */
  private ticket = '';

  newTicket(): string {
    this.ticket = randomBytes(KEY_BYTES).toString('base64url');
    return this.ticket;
  }

  private takeTicket(text: string): boolean {
    if (this.ticket === '' || !isSame(text, this.ticket)) return false;
    this.ticket = '';
    return true;
  }

  /** Returns why a request is refused, or null if it is allowed. */
  refusal(headers: IncomingHttpHeaders): string | null {
    const host = headers.host ?? '';
    if (!LOOPBACK.includes(host.replace(/:\d+$/, ''))) return 'this page is only for a browser on its own machine';
    const { origin } = headers;
    if (origin !== undefined && origin !== `http://${host}`) return 'another page may not ask this';
    const site = headers['sec-fetch-site'];
    if (site === 'cross-site' || site === 'same-site') {
      // A link from elsewhere, such as a mail or a terminal, may open the page itself and nothing else.
      if (headers['sec-fetch-mode'] !== 'navigate' || headers['sec-fetch-dest'] !== 'document')
        return 'another page may not ask this';
    }
    return null;
  }

  /** Parses a URL of the form `/KEY/path` or `/?key=KEY`. Returns the requested path, or null if the key is wrong. */
  pathIn(url: string): { path: string; isEntrance: boolean } | null {
    const { pathname, searchParams } = new URL(url, 'http://localhost');
    if (pathname === '/') {
      const mayEnter =
        isSame(searchParams.get('key') ?? '', this.key) || this.takeTicket(searchParams.get('ticket') ?? '');
      return mayEnter ? { path: '', isEntrance: true } : null;
    }
    const slash = pathname.indexOf('/', 1);
    if (slash < 0 || !isSame(pathname.slice(1, slash), this.key)) return null;
    return { path: pathname.slice(slash + 1), isEntrance: false };
  }
}
