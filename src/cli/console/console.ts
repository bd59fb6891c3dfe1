/** Assembles the parts of the console, and defines the API requests that its page may send. */
import { z } from 'zod';
import type { Address } from '../client/node-options.ts';
import { activity, topKeys } from './activity.ts';
import { bytes, CHANGE, change, create, MAX_TTL_SECONDS, NEW_KEY } from './changes.ts';
import { runLine } from './command-line.ts';
import { readDocument, readFilter } from './documents.ts';
import { type Answer, ConsoleServer, Refused } from './http.ts';
import { aboutKeys, pageOf } from './keys.ts';
import { commitStep, previewStep } from './membership.ts';
import { Nodes } from './nodes.ts';
import { Observer } from './observer.ts';
import { rightsOf } from './rights.ts';
import { search } from './search.ts';
import { MEASURES } from './series.ts';
import { CHOICE, readKey, settle, whereIs } from './versions.ts';

/** The page may ask about this many keys in one request. */
const MAX_ASKED_KEYS = 200;

const db = z.number().int().min(0).max(65535);
const id = z.string().regex(/^[0-9a-f]{40}$/);
const STEP = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('join') }),
  z.object({ kind: z.literal('remove'), id }),
  z.object({ kind: z.literal('leave'), id }),
]);

function question<T>(shape: z.ZodType<T>, answer: (asked: T) => Promise<unknown>): Answer {
  return (given) => {
    const asked = shape.safeParse(given);
    if (!asked.success) throw new Refused(`the request is not valid: ${z.prettifyError(asked.error)}`);
    return answer(asked.data);
  };
}

export interface Console {
  /** The page's address, with its key. */
  readonly url: string;
  /** Returns an address that opens the page only once, and can therefore be passed to a browser as an argument. */
  ticket(): string;
  stop(): void;
}

/**
 * Starts the console, and resolves when the page is served. Rejects if the node can't be queried.
 * @param port the page's port; 0 for any port, and null for the first free one from 8600 on
 */
export async function startConsole(address: Address, port: number | null = null): Promise<Console> {
  const nodes = new Nodes(address);
  const observer = new Observer(nodes);
  const key = { db, key: bytes };
  /** The measurement of the top keys that is under way. Pages that ask meanwhile share its result. */
  let measuring: Promise<unknown> | null = null;
  const answers: Record<string, Answer> = {
    about: question(z.object({}), async () => ({
      rights: await rightsOf(await nodes.any('watch'), nodes.user),
      maxTtlSeconds: MAX_TTL_SECONDS,
      measures: MEASURES,
    })),
    overview: question(z.object({ after: z.number().min(0) }), async ({ after }) => observer.overview(after)),
    search: question(z.object({ db, text: bytes, siblings: z.boolean(), cursor: z.string().regex(/^\d+$/) }), (q) =>
      search(nodes, q),
    ),
    facts: question(z.object({ db, keys: z.array(bytes).max(MAX_ASKED_KEYS) }), async (q) =>
      (await aboutKeys(nodes, q.db, q.keys)).map((found) => found && { ...found, group: observer.groupOf(found.key) }),
    ),
    create: question(z.object({ ...key, ...NEW_KEY.shape }), (q) => create(nodes, q.db, q.key, q)),
    run: question(z.object({ node: z.string(), db, line: bytes }), (q) => runLine(nodes, q.node, q.db, q.line)),
    read: question(z.object(key), (q) => readKey(observer, q.db, q.key)),
    page: question(z.object({ ...key, match: bytes, from: z.string() }), (q) =>
      pageOf(nodes, q.db, q.key, q.match, q.from),
    ),
    document: question(z.object({ ...key, path: bytes }), (q) => readDocument(nodes, q.db, q.key, q.path)),
    filter: question(z.object(key), (q) => readFilter(nodes, q.db, q.key)),
    change: question(z.object({ ...key, change: CHANGE }), (q) => change(nodes, q.db, q.key, q.change)),
    settle: question(z.object({ ...key, ...CHOICE.shape }), async (q) => {
      const saved = await settle(observer, q.db, q.key, q);
      return { ...(await readKey(observer, q.db, q.key)), saved };
    }),
    where: question(z.object(key), (q) => whereIs(observer, q.db, q.key)),
    activity: question(z.object({}), () => activity(observer)),
    top: question(z.object({}), () => {
      measuring ??= topKeys(observer).finally(() => {
        measuring = null;
      });
      return measuring;
    }),
    preview: question(z.object({ step: STEP }), ({ step }) => previewStep(observer, step)),
    commit: question(z.object({ step: STEP, shown: z.unknown() }), ({ step, shown }) =>
      commitStep(observer, step, shown),
    ),
  };
  const server = new ConsoleServer(answers);
  const stop = () => {
    observer.stop();
    server.close();
    nodes.close();
  };
  try {
    await observer.start();
    const url = await server.listen(port);
    return { url, ticket: () => server.ticketFor(url), stop };
  } catch (error) {
    stop();
    throw error;
  }
}
