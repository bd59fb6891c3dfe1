// Formats bytes, numbers and times for display.

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
/** Matches the control characters that mark a value as binary. Tabs and line ends are allowed in text. */
const CONTROLS = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/;

/** Decodes a binary string (one character per byte) as text. Returns null for invalid text or control characters. */
export function textOf(bytes) {
  try {
    const text = strict.decode(Uint8Array.from(bytes, (c) => c.charCodeAt(0)));
    return CONTROLS.test(text) ? null : text;
  } catch {
    return null;
  }
}

export function bytesOf(text) {
  let bytes = '';
  for (const byte of new TextEncoder().encode(text)) bytes += String.fromCharCode(byte);
  return bytes;
}

const hex = (c) => c.charCodeAt(0).toString(16).padStart(2, '0');

/** Formats a name as text. If the name is binary, its unprintable bytes are written like `\x00`. */
export function nameOf(bytes) {
  return textOf(bytes) ?? bytes.replace(/[^ -~]|\\/g, (c) => (c === '\\' ? '\\\\' : `\\x${hex(c)}`));
}

/** A name in a list or a heading is truncated after this many bytes. */
const SHOWN_NAME_BYTES = 300;

/**
 * Formats a name for one line, and truncates a long one. Characters that are invisible or change the direction of text
 * are written as their bytes, like `\x0a`.
 * @param {string} bytes
 */
export function shortName(bytes) {
  if (bytes === '') return '""';
  let end = Math.min(bytes.length, SHOWN_NAME_BYTES);
  // The cut must not fall within a UTF-8 character, which has at most four bytes.
  while (end > SHOWN_NAME_BYTES - 3 && /[\x80-\xbf]/.test(bytes.charAt(end))) end--;
  const escaped = (c) => Array.from(bytesOf(c), (byte) => `\\x${hex(byte)}`).join('');
  const name = nameOf(bytes.slice(0, end)).replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, escaped);
  return end < bytes.length ? `${name}… (${size(bytes.length)})` : name;
}

/** Formats a hex dump, whose lines have an offset, 16 bytes, and their printable characters. */
export function hexLines(bytes) {
  const lines = [];
  for (let i = 0; i < bytes.length; i += 16) {
    const part = bytes.slice(i, i + 16);
    const pairs = Array.from(part, hex).join(' ').padEnd(47);
    lines.push(`${i.toString(16).padStart(6, '0')}  ${pairs}  ${part.replace(/[^ -~]/g, '·')}`);
  }
  return lines.join('\n');
}

export const hexOf = (bytes) => Array.from(bytes, hex).join(' ');

/** Decodes hex digits into bytes. Returns null if the digits are invalid. */
export function fromHex(text) {
  const digits = text.replace(/\s/g, '');
  if (!/^([0-9a-f]{2})*$/i.test(digits)) return null;
  return digits.replace(/../g, (pair) => String.fromCharCode(Number.parseInt(pair, 16)));
}

/** Indents a JSON object or array, and keeps all digits of its numbers. Returns null for any other text. */
export function formattedJson(text) {
  if (!/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  return indented(text);
}

/** Indents valid JSON, or the beginning of it. The values are not parsed, so nothing of them is lost. */
export function indented(text) {
  let out = '';
  let depth = 0;
  const line = () => `\n${'  '.repeat(depth)}`;
  const tokens = text.match(/"(?:[^"\\]|\\.)*"?|[[\]{},:]|[^\s[\]{},:"]+/g) ?? [];
  tokens.forEach((token, i) => {
    if (token === '{' || token === '[') {
      const isEmpty = tokens[i + 1] === (token === '{' ? '}' : ']');
      depth++;
      out += token + (isEmpty ? '' : line());
    } else if (token === '}' || token === ']') {
      depth--;
      out += (tokens[i - 1] === '{' || tokens[i - 1] === '[' ? '' : line()) + token;
    } else if (token === ',') out += token + line();
    else out += token === ':' ? ': ' : token;
  });
  return out;
}

export const DOCUMENT = 'ReJSON-RL';
export const FILTER = 'MBbloom--';

/** Returns a readable name for a reply of `TYPE`. */
export const typeName = (type) => ({ [DOCUMENT]: 'JSON', [FILTER]: 'Bloom filter' })[type] ?? type;

export const count = (n) => Math.round(n).toLocaleString('en');

const UNITS = ['B', 'KB', 'MB', 'GB', 'TB'];

export function size(bytes) {
  let n = bytes;
  let unit = 0;
  while (n >= 1000 && unit < UNITS.length - 1) {
    n /= 1024;
    unit++;
  }
  return `${unit === 0 || n >= 100 ? Math.round(n) : n.toFixed(1)} ${UNITS[unit]}`;
}

/** Abbreviates a large number to about three digits, which are enough to see a change. */
export function short(n) {
  if (n >= 1e6) return `${(n / 1e6).toFixed(n >= 1e7 ? 0 : 1)}M`;
  if (n >= 1e4) return `${(n / 1e3).toFixed(n >= 1e5 ? 0 : 1)}k`;
  return n >= 10 || Number.isInteger(n) ? count(n) : n.toFixed(1);
}

export function span(seconds) {
  if (seconds < 120) return `${Math.max(0, Math.round(seconds))} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} days`;
}

export function moment(ms) {
  const date = new Date(ms);
  const time = date.toLocaleTimeString('en-GB');
  return date.toDateString() === new Date().toDateString()
    ? time
    : `${date.toLocaleDateString('en', { day: 'numeric', month: 'short', year: 'numeric' })}, ${time}`;
}

/** Formats a time span with its two largest units, as in `2 h 30 min`. */
function duration(seconds) {
  /** @type {[number, string, number, string]} */
  const [large, largeName, small, smallName] =
    seconds < 3600 ? [60, 'min', 1, 's'] : seconds < 172_800 ? [3600, 'h', 60, 'min'] : [86_400, 'days', 3600, 'h'];
  const rounded = Math.round(seconds / small) * small;
  if (rounded < 120) return `${rounded} s`;
  const rest = (rounded % large) / small;
  return `${count(Math.floor(rounded / large))} ${largeName}${rest === 0 ? '' : ` ${rest} ${smallName}`}`;
}

export const secondsUntil = (deadline) => Math.max(0, Math.round((deadline - Date.now()) / 1000));

export const lasts = (deadline) => (deadline === 0 ? 'no TTL' : `expires in ${duration(secondsUntil(deadline))}`);

/** Returns what `lasts` does, together with the exact TTL and the time at which it ends. */
export const lastsExactly = (deadline) =>
  deadline === 0 ? lasts(0) : `${lasts(deadline)} (TTL ${count(secondsUntil(deadline))} s, until ${moment(deadline)})`;

const SPACES = { ' ': '·', '\t': '→', '\r': '←', '\n': '↵\n' };

/** Makes white space and other invisible characters visible. */
export const withSpacesShown = (text) =>
  text.replace(/[\s\p{Cf}]/gu, (c) => SPACES[c] ?? `\\u{${c.codePointAt(0).toString(16)}}`);

export const withoutSpaces = (text) => text.replace(/[\s\p{Cf}]/gu, '');
