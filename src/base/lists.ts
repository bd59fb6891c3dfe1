/**
 * Functions on lists of any length. Spreading a list into the arguments of a call, as in `Math.max(...list)`, overflows
 * the stack from about 120,000 elements on. `spreads.test.ts` checks that the server and the tool never do that.
 */

export function pushAll<T>(list: T[], items: Iterable<T>): void {
  for (const item of items) list.push(item);
}

/** Returns the least of the numbers, or infinity if there is none. */
export function minOf(numbers: Iterable<number>): number {
  let least = Number.POSITIVE_INFINITY;
  for (const n of numbers) least = Math.min(least, n);
  return least;
}

/** Returns the greatest of the numbers, or minus infinity if there is none. */
export function maxOf(numbers: Iterable<number>): number {
  let most = Number.NEGATIVE_INFINITY;
  for (const n of numbers) most = Math.max(most, n);
  return most;
}

/** Returns the sum of the numbers that `numberOf` gives for the items. */
export function sumOf<T>(items: Iterable<T>, numberOf: (item: T) => number): number {
  let sum = 0;
  for (const item of items) sum += numberOf(item);
  return sum;
}

/** Appends an item to the list of a key, and begins that list if there is none. */
export function pushAt<K, T>(lists: Map<K, T[]>, key: K, item: T): void {
  if (!lists.get(key)?.push(item)) lists.set(key, [item]);
}

/** Returns the first index from `low` on for which `isBefore` is false, or else `high`. It is a binary search. */
export function bisect(low: number, high: number, isBefore: (i: number) => boolean): number {
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBefore(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
