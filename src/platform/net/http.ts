/** A small HTTP server for the pages of `ports/pages`, such as the metrics. It accepts only `GET` and `HEAD`. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { formatAddress } from '../../base/address.ts';
import { GrammeError } from '../../base/errors.ts';
import type { Page } from '../../ports/pages.ts';

const PLAIN = 'text/plain; charset=utf-8';
const METHODS = 'GET, HEAD';
/** Enough for browsers and a Prometheus or two. Each connection takes one of the process's open files. */
const MAX_CONNECTIONS = 32;

export class HttpPages {
  private readonly pages: Map<string, Page>;
  private server: Server | null = null;

  constructor(pages: readonly Page[]) {
    this.pages = new Map(pages.map((p) => [p.path, p]));
  }

  /**
   * Serves the pages. Resolves with the address, `host:port`; throws BUSY or IO.
   * @param host `*` for all addresses of IPv4, and of IPv6 where the machine has it
   */
  listen(host: string, port: number): Promise<string> {
    const server = createServer((request, response) => void this.answer(request, response));
    server.maxConnections = MAX_CONNECTIONS;
    this.server = server;
    return new Promise((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) => {
        const code = error.code === 'EADDRINUSE' ? 'BUSY' : 'IO';
        reject(new GrammeError(code, `can't serve metrics on ${host}:${port}: ${error.message}`));
      });
      server.listen({ port, host: host === '*' ? undefined : host }, () => {
        const bound = server.address();
        resolve(formatAddress(host, typeof bound === 'object' && bound !== null ? bound.port : port));
      });
    });
  }

  private async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const [path, query] = (request.url ?? '').split('?');
    const page = this.pages.get(path);
    if (page === undefined) {
      send(response, 404, PLAIN, `no such page; there are ${[...this.pages.keys()].join(', ')}\n`);
      return;
    }
    if (request.method !== 'GET' && request.method !== 'HEAD') {
      send(response, 405, PLAIN, 'these pages can only be read\n', { allow: METHODS });
      return;
    }
    try {
      const why = page.whyUnavailable?.(new URLSearchParams(query)) ?? null;
      if (why !== null) send(response, 503, PLAIN, `${why}\n`);
      else send(response, 200, page.type, await page.body(), page.headers);
    } catch (error) {
      send(response, 500, PLAIN, `${String(error)}\n`);
    }
  }

  close(): void {
    this.server?.close();
    this.server?.closeAllConnections();
  }
}

function send(
  response: ServerResponse,
  status: number,
  type: string,
  body: string,
  headers: Readonly<Record<string, string>> = {},
): void {
  response.writeHead(status, {
    'content-type': type,
    'content-length': Buffer.byteLength(body),
    // Pages show the current state, so they must not be cached. `nosniff` makes browsers trust the content type.
    'cache-control': 'no-store',
    'x-content-type-options': 'nosniff',
    ...headers,
  });
  // For a `HEAD` request, `node:http` leaves out the body.
  response.end(body);
}
