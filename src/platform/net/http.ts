/** A small HTTP server for the pages of `ports/pages`, such as the metrics. It accepts only `GET` and `HEAD`. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { GrammeError } from '../../base/errors.ts';
import type { Page } from '../../ports/pages.ts';

const PLAIN = 'text/plain; charset=utf-8';
const METHODS = 'GET, HEAD';
/**
 * Enough for browsers and a Prometheus or two. Each connection takes one of the process's open files. A further
 * one closes the one that has been idle longest, so that idle connections can't keep a health check out.
 */
export const MAX_CONNECTIONS = 32;

/** A running server of pages. */
export interface HttpPages {
  readonly port: number;
  close(): void;
}

/**
 * Serves the pages. Rejects with BUSY or IO.
 * @param host `*` for all addresses of IPv4, and of IPv6 where the machine has it
 */
export function servePages(pages: readonly Page[], host: string, port: number): Promise<HttpPages> {
  const server = createServer((request, response) => void answer(pages, request, response));
  const byLastUse = new Set<Socket>();
  server.on('connection', (socket) => {
    byLastUse.add(socket.once('close', () => byLastUse.delete(socket)));
    const [oldest] = byLastUse;
    if (byLastUse.size > MAX_CONNECTIONS && byLastUse.delete(oldest)) oldest.destroy();
  });
  server.on('request', ({ socket }) => byLastUse.delete(socket) && byLastUse.add(socket));
  const close = () => {
    server.close();
    server.closeAllConnections();
  };
  return new Promise((resolve, reject) => {
    server.once('error', (error: NodeJS.ErrnoException) => {
      const code = error.code === 'EADDRINUSE' ? 'BUSY' : 'IO';
      reject(new GrammeError(code, `can't serve metrics on ${host}:${port}: ${error.message}`));
    });
    server.listen({ port, host: host === '*' ? undefined : host }, () =>
      resolve({ port: (server.address() as AddressInfo).port, close }),
    );
  });
}

async function answer(pages: readonly Page[], request: IncomingMessage, response: ServerResponse): Promise<void> {
  const [path, query] = (request.url ?? '').split('?');
  const page = pages.find((one) => one.path === path);
  if (page === undefined) {
    send(response, 404, PLAIN, `no such page; there are ${pages.map((one) => one.path).join(', ')}\n`);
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
