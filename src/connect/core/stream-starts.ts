/**
 * Lets a blocking `XREAD` mean the same when it is sent again. Its ids `$` and `+` refer to the end of a stream at the
 * moment when a node gets the command, so a repeat would skip the entries that were added in between. A hidden
 * `XREVRANGE` therefore leaves together with the command, and finds the id that a repeat uses.
 */
import type { Value, Words } from '../wire/values.ts';

const BEFORE_ALL = '0-0';

export class StreamStarts {
  /** The hidden commands, each with the function that takes its reply. */
  readonly lookups: { words: Words; onReply(reply: Value): void }[] = [];
  /** The id for each such argument, by its position. It is null while it is unknown. */
  private readonly ids = new Map<number, string | null>();
  private unanswered = 0;

  constructor(words: Words, mayLookUp: boolean) {
    const firstKey = words.findIndex((word) => word.toLowerCase() === 'streams') + 1;
    const count = (words.length - firstKey) / 2;
    if (firstKey === 0 || !Number.isInteger(count)) return;
    for (let at = firstKey + count; at < words.length; at++) {
      const given = words[at];
      if (given !== '$' && given !== '+') continue;
      const onReply = (reply: Value) => {
        this.unanswered--;
        if (!Array.isArray(reply)) return;
        const [last] = reply as string[][];
        // With `+`, a stream that has an entry does not block.
        this.ids.set(at, last === undefined ? BEFORE_ALL : given === '+' ? given : last[0]);
      };
      this.ids.set(at, null);
      if (!mayLookUp) continue;
      this.unanswered = this.lookups.push({ words: ['XREVRANGE', words[at - count], '+', '-', 'COUNT', '1'], onReply });
    }
  }

  get hasIds(): boolean {
    return [...this.ids.values()].some((id) => id !== null);
  }

  /**
   * Returns true if a repeat would skip no entry.
   * @param isSettled true if the node has said that no request without a reply has run
   */
  mayRepeat(isSettled: boolean): boolean {
    const unknown = [...this.ids.values()].filter((id) => id === null).length;
    return unknown === 0 || (isSettled && this.unanswered === unknown);
  }

  /** Returns the command with the ids that are known. */
  fixed(words: Words): Words {
    return words.map((word, at) => this.ids.get(at) ?? word);
  }
}
