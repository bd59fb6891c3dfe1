/**
 * Deletes the keys of an index, for `FT.DROPINDEX ... DD`. A search finds the keys, and other clients may overwrite
 * them before they are deleted. So an internal command deletes each key, after testing it again at its coordinator.
 */
import { afterSomeSteps, errorFromText, isRepeated } from '../../base/error-codes.ts';
import { ReplyError } from '../../base/errors.ts';
import { itemsShown } from '../../crdt/collections/field-expiry.ts';
import { Argv } from '../../resp/argv.ts';
import { docOf } from '../../search/index/doc.ts';
import { parseSchema, type Schema } from '../../search/index/schema.ts';
import type { Server } from '../../services/context.ts';
import type { Access, Asked } from '../../services/search/messages.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { deleteKey } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';

/**
 * The internal command that deletes a key if it belongs to an index. It carries the index's definition, because the
 * key's coordinator may have dropped the index already, for another client.
 */
export const DELETE_DOCUMENT = 'ft.dropindex|document';
/** The option `DD` finds up to FOUND_KEYS keys per search, and deletes DELETED_KEYS keys concurrently. */
const FOUND_KEYS = 20_000;
const DELETED_KEYS = 256;
const REDEFINED = new ReplyError('ERR another client has changed the index meanwhile');
export const COUNT_ALL = ['*', 'LIMIT', '0', '0'];

/** Returns true if the index has the key, or lacks it only for its size. */
function belongsTo(schema: Schema, { key, slot, type, state }: StoredKey, now: number): boolean {
  const isCovered = type === schema.keyType && schema.prefixes.some((prefix) => key.startsWith(prefix));
  const items = isCovered ? itemsShown(state!, type, now) : null;
  const doc = items && docOf(schema, { key, slot, due: 0, items });
  return doc !== null && (doc.failure === null || doc.failure === 'too large');
}

export function deleteDocument(c: CommandContext): void {
  const { argv, db, keys } = c;
  const o = keys.peekForWrite(db, argv.str(1), c.slot(1));
  const belongs = o !== null && belongsTo(parseSchema(JSON.parse(argv.str(2))), o, keys.scope.now);
  if (belongs) deleteKey(c, o);
  c.out.int(Number(belongs));
}

/**
 * Deletes the keys of an index, also those that are too large for it. Deletes none unless the user may delete all.
 * Rejects if the name has got another definition meanwhile, which the caller must not drop.
 */
export async function deleteDocuments(server: Server, db: Database, id: string, access: Access | null): Promise<void> {
  const { searches, keys } = server;
  const current = () => searches.definitions.map.entries.get(id)?.value ?? null;
  const definition = current()!;
  const mustBeSame = () => {
    if ((current() ?? definition) !== definition) throw REDEFINED;
  };
  const all = { id, access, countsFailures: true, listsTooLarge: true };
  const forbidden =
    access && (await searches.search({ ...all, args: COUNT_ALL, access: { ...access, isInverted: true } }));
  if (forbidden?.total) throw new ReplyError('NOPERM No permissions to access a key');
  let mayHaveDeleted = false;
  const remove = async ({ key }: { key: string }) => {
    const words = [DELETE_DOCUMENT, key, definition];
    const reply = (await server.ask(Argv.from(words), keys.databasesByNumber.indexOf(db), 2)).latin1Slice();
    mayHaveDeleted ||= !isRepeated(reply);
    return reply;
  };
  const question: Asked = { ...all, args: ['*', 'NOCONTENT', 'LIMIT', '0', String(FOUND_KEYS)] };
  try {
    for (let after: string | undefined; ;) {
      const { hits } = await searches.search(after === undefined ? question : { ...question, after });
      mustBeSame();
      for (let at = 0; at < hits.length; at += DELETED_KEYS) {
        const replies = await Promise.all(hits.slice(at, at + DELETED_KEYS).map(remove));
        const failed = replies.find((reply) => reply.startsWith('-'));
        if (failed !== undefined) throw errorFromText(failed.slice(1, -2));
      }
      if (hits.length < FOUND_KEYS) return mustBeSame();
      after = hits[hits.length - 1].key;
    }
  } catch (error) {
    if (!(error instanceof ReplyError) || !mayHaveDeleted) throw error;
    const fate = current() === null ? 'another client has dropped the index' : 'the index stays';
    throw errorFromText(`${afterSomeSteps(error.message)}; ${fate}, and some of its keys may be deleted`);
  }
}
