/** Validates the JSON text in a command's arguments, and prepares it for writing. */
import { atOnce, type Work } from '../../base/time-slices.ts';
import { type CutText, cut } from '../../crdt/documents/layout.ts';
import { scan } from '../../json/scanner.ts';
import { runSliced } from '../../store/keyspace/sliced-work.ts';
import { waiterOf } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';
import { checkLength } from '../core/size-limits.ts';

/** Reading this much text takes about as long as copying a short item. */
const ITEM_TEXT_BYTES = 16;
/** A time slice may end after this many values, so that other clients are served. */
const SLICE_INPUTS = 16;

export interface Input extends CutText {
  /** The number of nested levels of containers. `bytes` is the length of the canonical text. */
  depth: number;
  bytes: number;
}

function* prepare(given: readonly string[]): Work<Input[]> {
  const inputs: Input[] = [];
  for (const one of given) {
    if ((inputs.length + 1) % SLICE_INPUTS === 0) yield;
    const { text: whole, depth } = yield* scan(one);
    const { text, parts } = yield* cut(whole);
    inputs.push({ text, parts, depth, bytes: whole.length });
  }
  return inputs;
}

export const inputOf = (text: string): Input => atOnce(prepare([text]))[0];
/** @param text the value's JSON text, in canonical form */
export const scalarInput = (text: string): Input => ({ text, parts: [], depth: 0, bytes: text.length });

/**
 * Parses every `step`-th argument of [from, to) as JSON. Long arguments are parsed in time slices. In that case the
 * function throws MISS, which suspends the command, until the result is ready.
 */
export function inputsIn(c: CommandContext, from: number, to: number, step = 1): Input[] {
  const { argv } = c;
  const positions: number[] = [];
  for (let i = from; i < to; i += step) positions.push(i);
  const most = positions.reduce((sum, i) => sum + argv.len(i), 0) / ITEM_TEXT_BYTES;
  const begin = () => prepare(positions.map((i) => argv.str(i)));
  const place = { db: c.db, key: argv.str(1), slot: c.slot(1) };
  const inputs = runSliced(c.keys, place, { waiter: waiterOf(c), most, sources: [], begin });
  // The length is checked again, because numbers may be longer in the canonical form.
  for (const [k, { bytes }] of inputs.entries()) if (bytes > argv.len(positions[k])) checkLength(c, 0, bytes);
  return inputs;
}
