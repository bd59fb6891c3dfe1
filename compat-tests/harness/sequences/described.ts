// How a server describes its commands: COMMAND INFO exactly, and COMMAND DOCS without what each server says in its own
// words: sentences, and the names of arguments.

import { blob, isAggregate, type Reply, textOf } from '../reply.ts';
import { anyText, each, elements, type Normaliser, sorted, valuesOf, withoutFields } from './normalise.ts';
import { type Step, step } from './sequence.ts';

export function itemsOf(reply: Reply | undefined): Reply[] {
  return reply && isAggregate(reply) ? (reply.items ?? []) : [];
}

/** One entry of COMMAND INFO, with its sets sorted: flags, categories, tips, subcommands. */
export const commandEntry: Normaliser = (reply) => {
  if (!isAggregate(reply) || !reply.items) return reply;
  const [name, arity, flags, first, last, every, categories, tips, specs, subcommands] = reply.items;
  if (!subcommands) return reply;
  const children = itemsOf(subcommands)
    .map(commandEntry)
    .sort((a, b) => (textOf(itemsOf(a)[0]) < textOf(itemsOf(b)[0]) ? -1 : 1));
  return {
    ...reply,
    items: [
      name,
      arity,
      sorted(flags),
      first,
      last,
      every,
      sorted(categories),
      sorted(tips),
      each(keySpec)(specs),
      { type: '*', items: children },
    ],
  };
};

// The flags of a key specification are the second value of its map.
const keySpec: Normaliser = (reply) => {
  if (!isAggregate(reply) || !reply.items) return reply;
  const items = reply.items.map((item, i, all) =>
    i % 2 === 1 && textOf(all[i - 1]) === 'flags' ? sorted(item) : item,
  );
  return { ...reply, items };
};

const factsOf: Normaliser = (reply) => {
  if (!isAggregate(reply) || !reply.items) return reply;
  const items = reply.items.map((item, i, all) => {
    if (i % 2 === 0) return item;
    const name = textOf(all[i - 1]);
    if (name === 'subcommands') return inOrder(item);
    if (name === 'history') return each(elements(undefined, anyText))(item);
    if (name === 'arguments') return each(argumentFacts)(item);
    return name === 'summary' || name === 'complexity' ? blob('(a sentence)') : item;
  });
  return { ...reply, items };
};

/** Fields, sorted by name. */
const inOrder: Normaliser = (reply) => {
  if (!isAggregate(reply) || !reply.items) return reply;
  const pairs = reply.items.flatMap((name, i, all) => (i % 2 === 0 ? [[name, factsOf(all[i + 1])]] : []));
  return { ...reply, items: pairs.sort((a, b) => (textOf(a[0]) < textOf(b[0]) ? -1 : 1)).flat() };
};

/** Gramme has no remarks on single arguments; the command's history says when one was added. */
const argumentFacts: Normaliser = (reply) =>
  valuesOf({ name: anyText, display_text: anyText, arguments: each(argumentFacts) })(withoutRemarks(reply));

const withoutRemarks = withoutFields('since', 'summary');

/** Descriptions of a family's commands, and their errors without arguments. */
export function described(names: string): Step[] {
  return names
    .split(' ')
    .flatMap((name) => [
      step(`COMMAND INFO ${name}`, each(commandEntry)),
      step(`COMMAND DOCS ${name}`, each(factsOf)),
      step(name),
    ]);
}
