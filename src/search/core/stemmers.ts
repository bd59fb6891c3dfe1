/**
 * Reduces words to their stems with the Snowball algorithms, as Redis does. The stemmer of a language is loaded when it
 * is first used. English has a library of its own, because the other library has only the older Porter algorithm for
 * it.
 */
import { isUtf8 } from 'node:buffer';
import { createRequire } from 'node:module';
import { detached, isAscii } from './words.ts';

export const DEFAULT_LANGUAGE = 'english';
const STEMMED_LANGUAGES = `arabic armenian danish dutch english finnish french german greek hindi hungarian indonesian
  irish italian lithuanian nepali norwegian portuguese romanian russian serbian spanish swedish tamil turkish`.split(
  /\s+/,
);
/** Redis accepts these languages too. Their words match only as they are written. */
const OTHER_LANGUAGES = ['basque', 'catalan', 'malay', 'tagalog', 'yiddish'];
/** A longer word is an id or a hash, and is not stemmed. */
const MAX_WORD_BYTES = 64;
/** The stemmers of all languages together remember this many words, and then start afresh. */
const CACHED_WORDS = 65_536;

export const hasStemmer = (language: string) => STEMMED_LANGUAGES.includes(language);
export const isLanguage = (name: string) => hasStemmer(name) || OTHER_LANGUAGES.includes(name);

const endsInDigit = (word: string) => word[word.length - 1] <= '9';

const caches: Map<string, string>[] = [];
let cachedWords = 0;

export class Stemmer {
  private readonly stem: (word: string) => string;
  private readonly cache = new Map<string, string>();

  constructor(stem: Stemmer['stem']) {
    this.stem = stem;
    caches.push(this.cache);
  }

  /** Returns the stem of a word in lower case, which may be the word itself. */
  stemOf(word: string): string {
    if (word.length > MAX_WORD_BYTES || endsInDigit(word)) return word;
    let stem = this.cache.get(word);
    if (stem !== undefined) return stem;
    const own = detached(word);
    stem = this.stemOfBytes(own) || own;
    if (++cachedWords > CACHED_WORDS) {
      for (const cache of caches) cache.clear();
      cachedWords = 1;
    }
    this.cache.set(own, stem);
    return stem;
  }

  private stemOfBytes(word: string): string {
    const bytes = isAscii(word) ? null : Buffer.from(word, 'latin1');
    if (bytes !== null && !isUtf8(bytes)) return word;
    // `lowerCase` writes every sigma in its middle form, but the Greek stemmer looks for the final form.
    const stem = this.stem(bytes === null ? word : bytes.toString().replace(/σ$/, 'ς'));
    return isAscii(stem) ? stem : Buffer.from(stem.replaceAll('ς', 'σ')).latin1Slice();
  }
}

const NO_STEMMER = new Stemmer((word) => word);
const loaded = new Map<string, Stemmer>();

function load(language: string): Stemmer {
  const require = createRequire(import.meta.url);
  if (language === 'english') return new Stemmer(require('porter2').stem);
  return new Stemmer(require(`@orama/stemmers/${language === 'hindi' ? 'indian' : language}`).stemmer);
}

/** Returns the stemmer of a language. For a language without one, the stemmer leaves all words as they are. */
export function stemmerOf(language: string): Stemmer {
  if (!hasStemmer(language)) return NO_STEMMER;
  return loaded.getOrInsertComputed(language, () => load(language));
}
