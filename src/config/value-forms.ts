/**
 * The type of a directive, and the parsers for directives' values. A parser (`Form`) returns the canonical text of a
 * value, or refuses the value with Redis's error text.
 */

import { parseInt64 } from '../base/integer.ts';
import { Colocation } from '../ring/colocation.ts';
import { joinGroups, KeyGroups } from '../ring/key-groups.ts';
import { collatorOf } from './collation.ts';
/** How a value may be written: returns the canonical text, or throws the text of the refusal as a string. */
export type Form = (text: string) => string;

/** When a directive may change: at run time, only at start, or (as Redis protects it) never by an ordinary client. */
export type Mutability = 'run' | 'start' | 'protected';

export interface Directive {
  name: string;
  aliases: readonly string[];
  /** Canonical text of the default. */
  initial: string;
  changeable: Mutability;
  /** Takes several words. */
  words: boolean;
  /** Bytes: written with a unit where one fits. */
  memory: boolean;
  /**
   * Names a file: its text is as the system has it, while others are bytes as clients send them. Setting it again reads
   * the file again.
   */
  file: boolean;
  schema: Form;
  /** Joins a new value to the previous one. `repeated`: the directive occurred earlier in the same file. */
  merge?: (was: string, now: string, repeated: boolean) => string;
  /** A value that files may contain but that changes nothing: the log says so. */
  tolerated?: { values: readonly string[]; why: string };
  about: string;
}

export type DirectiveExtras = Partial<Pick<Directive, 'aliases' | 'words' | 'memory' | 'file' | 'merge' | 'tolerated'>>;
/** A directive as the tables write it. */
export type Row = [
  name: string,
  initial: string,
  changeable: Mutability,
  schema: Form,
  about: string,
  extra?: DirectiveExtras,
];

// ------------------------------------------------------------------ forms

export const LLONG_MAX = 9223372036854775807n;
export const INT_MAX = 2147483647n;
export const INT_MIN = -2147483648n;
export const UINT_MAX = 4294967295n;
export const ULLONG_MAX = 18446744073709551615n;

/** Reads a value for a directive. `refusal` is null if it is accepted. */
export function readValue({ schema }: Directive, text: string): { value: string; refusal: string | null } {
  try {
    return { value: schema(text), refusal: null };
  } catch (refusal) {
    if (typeof refusal !== 'string') throw refusal;
    return { value: text, refusal };
  }
}

export function integer(min: bigint, max: bigint): Form {
  return (text) => {
    const n = parseInt64(text);
    if (n === null) throw "argument couldn't be parsed into an integer";
    if (n < min || n > max) throw `argument must be between ${min} and ${max} inclusive`;
    return String(n);
  };
}

const UNITS: Record<string, bigint> = {
  '': 1n,
  b: 1n,
  k: 1000n,
  kb: 1024n,
  m: 1000_000n,
  mb: 1024n ** 2n,
  g: 1000_000_000n,
  gb: 1024n ** 3n,
};

/** `100mb` and the like as bytes; null when it isn't an amount of memory. `1k` is 1000 and `1kb` 1024, as in Redis. */
function parseMemory(text: string): bigint | null {
  const m = /^(\d*)([a-zA-Z]*)$/.exec(text);
  const unit = m === null ? undefined : UNITS[m[2].toLowerCase()];
  if (m === null || unit === undefined) return null;
  const n = BigInt(m[1] === '' ? 0 : m[1]) * unit;
  return n > ULLONG_MAX ? ULLONG_MAX : n;
}

export function memory(min: bigint, max: bigint): Form {
  return (text) => {
    const n = parseMemory(text);
    if (n === null) throw 'argument must be a memory value';
    if (n < min || n > max) throw `argument must be between ${min} and ${max} inclusive`;
    return String(n);
  };
}

/** An amount of memory, or a percentage of another. */
export const memoryOrShare: Form = (text) => {
  const share = /^(\d+)%$/.exec(text);
  if (share !== null) {
    if (Number(share[1]) > 100) throw 'percentage argument must be less or equal to 100';
    return `${Number(share[1])}%`;
  }
  const n = parseMemory(text);
  if (n === null || n > LLONG_MAX) throw 'argument must be a memory or percent value';
  return String(n);
};

export const octal: Form = (text) => {
  if (!/^[0-7]+$/.test(text)) throw "argument couldn't be parsed as an octal number";
  const n = Number.parseInt(text, 8);
  if (n > 0o777) throw 'argument must be between 0 and 777 inclusive';
  return n.toString(8);
};

export const yesNo: Form = (text) => {
  const t = text.toLowerCase();
  if (t !== 'yes' && t !== 'no') throw "argument must be 'yes' or 'no'";
  return t;
};

/** The value of `tls-cluster` and `tls-replication`. Redis has only `yes` and `no`. */
export const tlsMode = oneOf('no', 'optional', 'yes');

export function oneOf(...names: string[]): Form {
  return (text) => {
    const found = names.find((name) => name.toLowerCase() === text.toLowerCase());
    if (found === undefined) throw `argument(s) must be one of the following: ${names.join(', ')}`;
    return found;
  };
}

export function someOf(...names: string[]): Form {
  return (text) => {
    const given = text.toLowerCase().split(' ');
    if (given.some((t) => !names.includes(t))) throw `argument(s) must be one of the following: ${names.join(', ')}`;
    if (given.includes('save') && given.includes('nosave')) {
      throw "shutdown options SAVE and NOSAVE can't be used simultaneously";
    }
    return names.filter((n) => given.includes(n)).join(' ');
  };
}

export const text: Form = (value) => value;

/** Accepts only this value; anything else is refused with the reason. */
export function only(value: string, why: string, read: Form = text): Form {
  return (given) => {
    if (read(given) !== value) throw why;
    return value;
  };
}

export const preloadFile: Form = (t) => {
  if (t !== '' && !/^(rdb|aof):./i.test(t)) throw 'argument must be rdb:PATH or aof:PATH';
  return t;
};

export const hostname: Form = (t) => {
  if (t.length >= 256) throw 'Hostnames must be less than 256 characters';
  if (!/^[a-z\d.-]*$/i.test(t)) throw 'Hostnames may only contain alphanumeric characters, hyphens or dots';
  return t;
};

export const tlsProtocols: Form = (t) => {
  const names = t.split(/[\s,]+/).filter((name) => name !== '');
  if (!names.every((name) => /^TLSv1(\.[123])?$/i.test(name))) {
    throw 'Invalid tls-protocols: it is a list of TLSv1, TLSv1.1, TLSv1.2 and TLSv1.3';
  }
  return names.join(' ');
};

export const positiveDecimal: Form = (t) => {
  const n = /^\d+(\.\d+)?$/.test(t) ? Number(t) : Number.NaN;
  if (!(n > 0 && n <= 1000)) throw 'argument must be a number above 0 and at most 1000';
  return String(n);
};

export const powerOfTwo: Form = (t) => {
  const n = /^\d+$/.test(t) ? Number(t) : 0;
  if (n < 1 || n > 16384 || (n & (n - 1)) !== 0) throw 'argument must be a power of two between 1 and 16384';
  return String(n);
};

export const savePoints: Form = (t) => {
  if (t === '') return '';
  const words = t.split(' ');
  const good = words.every((w, i) => /^\d+$/.test(w) && (i % 2 === 1 || Number(w) >= 1));
  if (!good || words.length % 2 === 1) throw 'Invalid save parameters';
  return words.map(Number).join(' ');
};

const CLIENT_CLASSES = ['normal', 'slave', 'pubsub'];

export const outputLimits: Form = (t) => {
  if (t === '') return '';
  const words = t.split(' ');
  if (words.length % 4 !== 0) throw 'Wrong number of arguments in buffer limit configuration.';
  const out: string[] = [];
  for (let i = 0; i < words.length; i += 4) {
    const given = words[i].toLowerCase();
    const name = given === 'replica' ? 'slave' : given;
    if (!CLIENT_CLASSES.includes(name)) throw 'Invalid client class specified in buffer limit configuration.';
    const hard = parseMemory(words[i + 1]);
    const soft = parseMemory(words[i + 2]);
    if (hard === null || soft === null || !/^\d+$/.test(words[i + 3])) {
      throw 'Error in hard, soft or soft_seconds setting in buffer limit configuration.';
    }
    out.push(name, String(hard), String(soft), String(Number(words[i + 3])));
  }
  return out.join(' ');
};

/** A given class is replaced; the others stay. */
export function mergeOutputLimits(was: string, now: string): string {
  const limits = new Map<string, string>();
  for (const all of [was, now]) {
    const words = all === '' ? [] : all.split(' ');
    for (let i = 0; i < words.length; i += 4) limits.set(words[i], words.slice(i, i + 4).join(' '));
  }
  return CLIENT_CLASSES.map((c) => limits.get(c)).join(' ');
}

/** What `A` stands for. */
export const EVENT_CLASSES = 'g$lshzxetda';
/**
 * Redis leaves n, o and c out when it prints `A`. They stay here, or CONFIG REWRITE and other nodes would lose them.
 */
const OTHER_EVENT_FLAGS = 'nocKEmSTIV';

export const keyspaceEvents: Form = (t) => {
  const flags = new Set<string>();
  for (const c of t) {
    if (c === 'A') for (const each of EVENT_CLASSES) flags.add(each);
    else if ((EVENT_CLASSES + OTHER_EVENT_FLAGS).includes(c)) flags.add(c);
    else throw "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.";
  }
  const all = [...EVENT_CLASSES].every((c) => flags.has(c));
  const classes = all ? 'A' : [...EVENT_CLASSES].filter((c) => flags.has(c)).join('');
  return classes + [...OTHER_EVENT_FLAGS].filter((c) => flags.has(c)).join('');
};

export const percentiles: Form = (t) => {
  if (t === '') return '';
  return t
    .split(' ')
    .map((w) => {
      if (!/^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i.test(w))
        throw 'Invalid latency-tracking-info-percentiles parameters';
      const n = Number(w);
      if (n < 0 || n > 100) throw 'latency-tracking-info-percentiles parameters should sit between [0.0,100.0]';
      return String(Number(n.toFixed(6)));
    })
    .join(' ');
};

const anyHz = integer(INT_MIN, INT_MAX);
export const hz: Form = (t) => String(Math.min(500, Math.max(1, Number(anyHz(t)))));

export const port = integer(0n, 65535n);
export const count = integer(0n, INT_MAX);
export const size = integer(0n, LLONG_MAX);
export const bytes = memory(0n, LLONG_MAX);
export const several = { words: true };
export const amount = { memory: true };
export const file = { file: true };

/** Lines of one file that repeat a directive add up. */
export function appendRepeated(was: string, now: string, repeated: boolean): string {
  return repeated && now !== '' && was !== '' ? `${was} ${now}` : now;
}

export function appendGroups(was: string, now: string, repeated: boolean): string {
  return repeated && now !== '' ? joinGroups([was, now]) : now;
}

/** Parses one `linearizable-keys` line. Conflicts between groups are checked once all lines have been read. */
export const keyGroups: Form = (text) => {
  try {
    const { colocation, groupsText } = new KeyGroups(text);
    if (colocation.isEmpty) return groupsText;
  } catch (error) {
    throw (error as Error).message;
  }
  throw 'the name of a group must not begin with @';
};

export const colocatedPrefixes: Form = (text) => {
  try {
    new Colocation(text === '' ? [] : text.split(' '));
    return text;
  } catch (error) {
    throw (error as Error).message;
  }
};

export const siteName: Form = (text) => {
  if (!/^[\w.-]{0,64}$/.test(text)) throw "a site's name has up to 64 letters, digits, '.', '-' and '_'";
  return text;
};

export const siteAddress: Form = (text) => {
  if (!/^[\w.:[\]-]{0,200}$/.test(text)) throw 'argument must be a host, or host:port';
  return text;
};

export const siteOwners: Form = (text) => {
  const words = text.split(' ').filter((word) => word !== '');
  if (words.length % 2 !== 0) throw 'arguments must be pairs of a pattern and the name of a site';
  return words.map((word, i) => (i % 2 === 0 ? word : siteName(word))).join(' ');
};

export const nodeName: Form = (text) => {
  if (!/^[\w!#$%&()*+.:;<>?@[\]^{|}~/-]*$/.test(text)) throw 'Announced human node name contained invalid character';
  return text;
};

const slotMetricWords = someOf('no', 'yes', 'cpu', 'net', 'mem');

export const slotMetrics: Form = (text) => {
  const words = slotMetricWords(text).replace(/^no /, '');
  return words.startsWith('yes') || words === 'cpu net mem' ? 'yes' : words;
};

export const locale: Form = (text) => {
  try {
    collatorOf(text);
  } catch {
    throw 'Invalid locale name';
  }
  return text;
};
