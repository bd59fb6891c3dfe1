// Rewrites parts of replies that can't be equal on two servers: times, ids, the order of a set. A normaliser sees only
// one reply and never the other server's, so its result can be recorded.

import { array, blob, isAggregate, parseReply, type Reply, textOf, writeReply } from '../reply.ts';

/** `elapsedMs` is the age of the step's connection. Only the outermost normaliser of a `step` gets it. */
export type Normaliser = (reply: Reply, elapsedMs?: number) => Reply;

export function normalised(bytes: string, normalise: Normaliser | undefined, elapsedMs = 0): string {
  if (normalise === undefined || bytes.startsWith('<') || bytes === '') return bytes;
  return writeReply(normalise(parseReply(bytes), elapsedMs));
}

/** Errors are never rewritten: they are the same on all servers even when the value would not be. */
function unlessError(change: Normaliser): Normaliser {
  return (reply, elapsedMs) => (reply.type === '-' || reply.type === '!' ? reply : change(reply, elapsedMs));
}

function constant(reply: Reply, text: string): Reply {
  if (isAggregate(reply)) return reply;
  // A verbatim string keeps the three letters of its format.
  const kind = reply.type === '=' ? (reply.text ?? '').slice(0, 4) : '';
  return { ...reply, text: kind + text } as Reply;
}

/**
 * A TTL or an idle time that must lie within `tolerance` of `expected`, both in units of `unitMs`. The tolerance grows
 * by the time that the sequence has taken.
 */
export function about(expected: number, tolerance: number, unitMs: 1 | 1000 = 1000): Normaliser {
  return unlessError((reply, elapsedMs = 0) => {
    const value = Number(textOf(reply));
    const isNear = value >= 0 && Math.abs(value - expected) <= tolerance + Math.floor(elapsedMs / unitMs);
    return isNear ? constant(reply, `about ${expected}`) : reply;
  });
}

/**
 * A moment in time that must lie within `tolerance` of now + `offset`, both in units of `unitMs`. The tolerance grows
 * by the time that the sequence has taken.
 */
export function aboutNow(offset: number, tolerance: number, unitMs: 1 | 1000): Normaliser {
  return unlessError((reply, elapsedMs = 0) => {
    const value = Number(textOf(reply)) - Date.now() / unitMs;
    const isNear = Math.abs(value - offset) <= tolerance + elapsedMs / unitMs;
    return isNear ? constant(reply, `about now + ${offset}`) : reply;
  });
}

/** Rounds to multiples of `unit`, for values that began as such multiples and have changed a little with time. */
export function roundedTo(unit: number): Normaliser {
  return unlessError((reply) => {
    const value = Number(textOf(reply));
    if (!Number.isFinite(value) || value < unit / 2) return reply;
    return constant(reply, `about ${Math.round(value / unit) * unit}`);
  });
}

export const anyInteger: Normaliser = unlessError((reply) =>
  /^-?\d+$/.test(textOf(reply)) ? constant(reply, 'some integer') : reply,
);

export const anyPositive: Normaliser = unlessError((reply) =>
  Number(textOf(reply)) > 0 ? constant(reply, 'some positive number') : reply,
);

/** Any text that is not empty. The type is still compared. */
export const anyText: Normaliser = unlessError((reply) =>
  isAggregate(reply) || textOf(reply) === '' ? reply : constant(reply, 'some text'),
);

/** Keeps all types and drops all values, at every depth. */
export const shape: Normaliser = unlessError((reply) => {
  if (!isAggregate(reply)) return constant(reply, reply.text === null ? 'null' : 'value');
  return { ...reply, items: reply.items?.map(shape) ?? null };
});

/** Only the outermost type is compared. */
export const typeOnly: Normaliser = unlessError((reply) =>
  isAggregate(reply) ? array([blob(`${reply.type} not compared further`)]) : constant(reply, 'some value'),
);

function byText(a: Reply, b: Reply): number {
  const left = writeReply(a);
  const right = writeReply(b);
  return left < right ? -1 : left > right ? 1 : 0;
}

/** For a step of HSCAN and the like: was this the last page? */
export const isWhole: Normaliser = unlessError((reply) =>
  array([blob(isAggregate(reply) && reply.items && textOf(reply.items[0]) === '0' ? 'all' : 'some')]),
);

/** An array or set whose order carries no meaning. */
export const sorted: Normaliser = unlessError((reply) =>
  isAggregate(reply) && reply.items ? { ...reply, items: [...reply.items].sort(byText) } : reply,
);

/** A map, or its flat RESP2 form, ordered by its keys. */
export const sortedPairs: Normaliser = unlessError((reply) => {
  if (!isAggregate(reply) || !reply.items) return reply;
  const pairs: [Reply, Reply][] = [];
  for (let i = 0; i + 1 < reply.items.length; i += 2) pairs.push([reply.items[i], reply.items[i + 1]]);
  pairs.sort((a, b) => byText(a[0], b[0]));
  return { ...reply, items: pairs.flat() };
});

/** Rewrites the value behind some keys of a map or its flat RESP2 form. */
export function valuesOf(changes: Record<string, Normaliser>): Normaliser {
  return unlessError((reply) => {
    if (!isAggregate(reply) || !reply.items) return reply;
    const items = reply.items.map((item, i, all) => {
      if (i % 2 === 0) return item;
      const change = changes[textOf(all[i - 1])];
      return change ? change(item) : item;
    });
    return { ...reply, items };
  });
}

/** Leaves out fields of maps, at every depth. */
export function withoutFields(...names: string[]): Normaliser {
  const change: Normaliser = (reply) => {
    if (!isAggregate(reply) || !reply.items) return reply;
    const isLater = (name: Reply) => !isAggregate(name) && names.includes(textOf(name));
    return { ...reply, items: reply.items.filter((_, i, all) => !isLater(all[i - (i % 2)])).map(change) };
  };
  return change;
}

/** Rewrites the text of every leaf. */
export function replaced(pattern: RegExp, by: string): Normaliser {
  const change: Normaliser = (reply) => {
    if (isAggregate(reply)) return { ...reply, items: reply.items?.map(change) ?? null };
    return reply.text === null ? reply : ({ ...reply, text: reply.text.replace(pattern, by) } as Reply);
  };
  return change;
}

/**
 * Doubles are compared as numbers from 16 digits on. Redis's way to print them (Grisu2) does not always find the fewest
 * digits, or the nearest last one.
 */
export const asDoubles: Normaliser = (reply) => {
  if (isAggregate(reply)) return { ...reply, items: reply.items?.map(asDoubles) ?? null };
  const text = textOf(reply);
  const isLong = reply.type !== ':' && /^-?\d+\.\d/.test(text) && text.length > 16 && !Number.isNaN(Number(text));
  return isLong
    ? ({ ...reply, text: text.includes('e') ? Number(text).toExponential() : String(Number(text)) } as Reply)
    : reply;
};

/** Applies one rule to each element of an array; `undefined` leaves the element alone. */
export function elements(...changes: (Normaliser | undefined)[]): Normaliser {
  return unlessError((reply) => {
    if (!isAggregate(reply) || !reply.items) return reply;
    return { ...reply, items: reply.items.map((item, i) => changes[i]?.(item) ?? item) };
  });
}

/** The same rule for all elements of an array. */
export function each(change: Normaliser): Normaliser {
  return unlessError((reply) =>
    isAggregate(reply) && reply.items ? { ...reply, items: reply.items.map((item) => change(item)) } : reply,
  );
}

/** For an `a:b\r\n` text such as INFO's: which of the named lines exist, without their values. */
export function fieldsPresent(names: readonly string[]): Normaliser {
  return unlessError((reply) => {
    const present = new Set(
      textOf(reply)
        .split('\r\n')
        .map((line) => (line.startsWith('#') ? line : line.split(':', 1)[0])),
    );
    return constant(reply, names.map((name) => `${name}: ${present.has(name) ? 'present' : 'absent'}`).join('\n'));
  });
}

/** For an `a:b\r\n` text: the named lines with their values, without all others. */
export function fieldsKept(names: readonly string[]): Normaliser {
  return unlessError((reply) => {
    const lines = textOf(reply).split('\r\n');
    const named = (name: string) => lines.find((line) => line.split(':', 1)[0] === name) ?? `${name}: absent`;
    return constant(reply, names.map(named).join('\n'));
  });
}

/** For an array: only whether it has the named members. */
export function hasMembers(names: readonly string[]): Normaliser {
  return unlessError((reply) => {
    if (!isAggregate(reply) || !reply.items) return reply;
    const members = new Set(reply.items.map(textOf));
    const found = names.map((name) => blob(`${name}: ${members.has(name) ? 'present' : 'absent'}`));
    return array([blob(`of ${reply.type}`), ...found]);
  });
}

/**
 * For a HELP text: its first line, its last two, which are about HELP itself, and the type of the lines between. Their
 * text may differ.
 */
export const helpText: Normaliser = unlessError((reply) => {
  if (!isAggregate(reply) || !reply.items) return reply;
  const uniform = reply.items.every((item) => item.type === '+');
  const middle: Reply = { type: '+', text: uniform ? '(lines)' : '(not all simple strings)' };
  return { ...reply, items: [reply.items[0], middle, ...reply.items.slice(-2)] };
});

export function inOrder(...changes: Normaliser[]): Normaliser {
  return (reply) => changes.reduce((value, change) => change(value), reply);
}
