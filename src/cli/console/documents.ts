/**
 * Reads JSON documents and Bloom filters for the console's page. A document is never parsed, so that its long integers
 * and the order of its members are preserved. Of a large document, only the requested parts are read.
 */
import type { Socket } from 'node:net';
import { BoundedConnection } from '../client/bounded-connection.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { pairs } from '../client/node-options.ts';
import { Refused } from './http.ts';
import { GONE } from './keys.ts';
import type { Nodes } from './nodes.ts';

/** A document that takes more bytes of memory than this is shown only part by part. */
const WHOLE_BYTES = 4 * 1024 * 1024;
/** The names of a large document's members are listed only if there are at most this many. */
const MAX_NAMES = 1000;
const READ_MS = 10_000;
const ROOT = '$';

export interface ShownDocument {
  /**
   * The JSON text of the root, or of the list of values that another path matches. It is null for the root of a large
   * document.
   */
  text: string | null;
  /** True if `text` is only the beginning. */
  isCut: boolean;
  /** The root's type and the names of its members, which replace the text of a large document. */
  outline?: { type: string; names: string[] };
}

export async function readDocument(nodes: Nodes, db: number, key: string, path: string): Promise<ShownDocument> {
  const node = await nodes.database(db);
  const readBeginning = async (...command: string[]) => {
    const over = (socket: Socket) => new BoundedConnection(socket);
    const { value, isCut } = await nodes.alone(nodes.entry, db, over, (own) => own.send(READ_MS, command));
    if (value.kind === 'nil') throw new Refused(GONE);
    if (value.kind === 'error') throw new Refused(value.text);
    const texts = (value.kind === 'array' ? value.items : [value]).flatMap((x) => ('text' in x ? x.text : []));
    return { texts, isCut };
  };
  if (path === ROOT && (await memoryOf(node, key)) > WHOLE_BYTES) {
    const type = String(await node.call('JSON.TYPE', key));
    const hasFew = type === 'object' && Number(await node.call('JSON.OBJLEN', key)) <= MAX_NAMES;
    const names = hasFew ? (await readBeginning('JSON.OBJKEYS', key)).texts : [];
    return { text: null, isCut: true, outline: { type, names } };
  }
  const { texts, isCut } = await readBeginning('JSON.GET', key, ...(path === ROOT ? [] : [path]));
  return { text: texts[0], isCut };
}

/** Resolves with the memory that a document takes, in bytes, or with 0 if the user may not query it. */
function memoryOf(node: ToolConnection, key: string): Promise<number> {
  return node.call('JSON.DEBUG', 'MEMORY', key).then(Number, () => 0);
}

/** Returns the reply of BF.INFO, with its original field names. */
export async function readFilter(nodes: Nodes, db: number, key: string): Promise<Record<string, Reply>> {
  return pairs(await (await nodes.database(db)).call('BF.INFO', key));
}
