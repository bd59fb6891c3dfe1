/**
 * The console's HTTP server. It serves the page's files and one kind of API request, `POST api/NAME`, with JSON in both
 * directions. It listens only on the loopback interface, and `access` checks each request.
 */
import * as fs from 'node:fs';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { createRequire } from 'node:module';
import * as path from 'node:path';
import { RING_STYLE } from '../../status/ring-svg.ts';
import { Access } from './access.ts';

export type Answer = (question: unknown) => Promise<unknown>;

/** Thrown to refuse an API request. The message is shown to the user. */
export class Refused extends Error {}

const HOST = '127.0.0.1';
/** The ports that are tried if the user has named none. */
const FIRST_PORT = 8600;
const LAST_PORT = 8619;
/** The size limit of a request body. It fits the largest value that the page may write, encoded as JSON. */
const MAX_QUESTION_BYTES = 16 * 1024 * 1024;

/** The directories of the page's own files and of the chart library. */
const PAGE = path.join(import.meta.dirname, '../console/page');
const CHARTS = path.dirname(createRequire(import.meta.url).resolve('uplot'));
const FILES: Readonly<Record<string, string>> = {
  'uPlot.js': path.join(CHARTS, 'uPlot.esm.js'),
  'uPlot.css': path.join(CHARTS, 'uPlot.min.css'),
};
const TYPES: Record<string, string> = {
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.svg': 'image/svg+xml',
};

/** The headers of every response. They let the page load nothing but what this server serves. */
const HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
  'cross-origin-resource-policy': 'same-origin',
  'cross-origin-opener-policy': 'same-origin',
  'cache-control': 'no-store',
};

export class ConsoleServer {
  private readonly access = new Access();
  private readonly answers: Readonly<Record<string, Answer>>;
  private server: Server | null = null;

  constructor(answers: Readonly<Record<string, Answer>>) {
    this.answers = answers;
  }

  /**
   * Starts listening, and resolves with the page's URL, which includes the key.
   * @param port 0 for any port, and null for the first free one from `FIRST_PORT` on
   */
  async listen(port: number | null): Promise<string> {
    const bound = await this.bind(port ?? FIRST_PORT, port ?? LAST_PORT);
    return `http://${HOST}:${bound}/?key=${this.access.key}`;
  }

  /** Returns a URL like the one from `listen`, but with a ticket that opens the page only once in place of the key. */
  ticketFor(url: string): string {
    return `${new URL(url).origin}/?ticket=${this.access.newTicket()}`;
  }

  /** Listens on the first free port from `port` to `last`, and resolves with that port. */
  private bind(port: number, last: number): Promise<number> {
    const server = createServer((request, response) => {
      this.respond(request, response).catch((error) => send(response, 500, 'text/plain', String(error)));
    });
    return new Promise((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) => {
        if (error.code === 'EADDRINUSE' && port < last) resolve(this.bind(port + 1, last));
        else reject(new Error(`can't serve the page on ${HOST}:${port}: ${error.message}`));
      });
      server.listen(port, HOST, () => {
        this.server = server;
        resolve((server.address() as { port: number }).port);
      });
    });
  }

  private async respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const refusal = this.access.refusal(request.headers);
    if (refusal !== null) return send(response, 403, 'text/plain', `${refusal}\n`);
    const asked = this.access.pathIn(request.url ?? '/');
    if (asked === null)
      return send(
        response,
        403,
        'text/plain',
        'the address that `gramme console` has printed has a key in it: use that\n',
      );
    if (asked.isEntrance) {
      response.writeHead(302, { ...HEADERS, location: `/${this.access.key}/` });
      response.end();
      return;
    }
    if (asked.path.startsWith('api/')) return this.answer(asked.path.slice(4), request, response);
    if (request.method !== 'GET' && request.method !== 'HEAD') return send(response, 405, 'text/plain', 'GET only\n');
    const name = asked.path || 'index.html';
    if (name === 'ring.css') return send(response, 200, typeOf(name), RING_STYLE);
    const file = Object.hasOwn(FILES, name) ? FILES[name] : /^[\w-]+\.\w+$/.test(name) ? path.join(PAGE, name) : '';
    const text = file === '' || typeOf(name) === '' ? null : await fs.promises.readFile(file).catch(() => null);
    if (text === null) return send(response, 404, 'text/plain', 'there is no such file\n');
    send(response, 200, typeOf(name), text);
  }

  private async answer(name: string, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const json = (status: number, value: unknown) => send(response, status, 'application/json', JSON.stringify(value));
    if (!Object.hasOwn(this.answers, name)) return json(404, { error: 'the console has no such request' });
    if (request.method !== 'POST') return json(405, { error: 'a request must use POST' });
    // Requiring JSON stops forms on other pages, because a form can't send this content type.
    if (request.headers['content-type'] !== 'application/json')
      return json(415, { error: 'a request must have the content type application/json' });
    const body = await read(request);
    if (body === null) return json(413, { error: 'the request is too large for the console: use a Redis client' });
    let question: unknown;
    try {
      question = JSON.parse(body);
    } catch {
      return json(400, { error: 'the body of the request is not valid JSON' });
    }
    try {
      const result = await this.answers[name](question);
      json(200, result === undefined ? {} : result);
    } catch (error) {
      json(error instanceof Refused ? 400 : 502, { error: error instanceof Error ? error.message : String(error) });
    }
  }

  close(): void {
    this.server?.close();
    this.server?.closeAllConnections();
  }
}

const typeOf = (name: string) => TYPES[path.extname(name)] ?? '';

/** Reads a request's body. Resolves with null if the body is too long. */
async function read(request: IncomingMessage): Promise<string | null> {
  const parts: Buffer[] = [];
  let size = 0;
  for await (const part of request) {
    size += part.length;
    // An oversized body is still read to its end, because a browser reads no response before it has sent its request.
    if (size <= MAX_QUESTION_BYTES) parts.push(part);
    else parts.length = 0;
  }
  return size > MAX_QUESTION_BYTES ? null : Buffer.concat(parts).toString('utf8');
}

function send(response: ServerResponse, status: number, type: string, body: string | Buffer): void {
  response.writeHead(status, {
    ...HEADERS,
    'content-type': `${type}; charset=utf-8`,
    'content-length': Buffer.byteLength(body),
  });
  response.end(body);
}
