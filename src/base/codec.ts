/**
 * Codecs, which declare a binary format once. A codec both writes and reads its format, and gives the types of the
 * values, so the two directions can't drift apart. Larger codecs are combined from smaller ones.
 *
 * A format has no names, only its fields in order. A reader ignores whatever follows the last field.
 */
import { type ByteReader, type ByteWriter, encode, TruncatedError } from './bytes.ts';

/** A format that is written from an `I` and read as an `O`. */
export interface Codec<O = unknown, I = O> {
  write(w: ByteWriter, value: I): void;
  read(r: ByteReader): O;
}
export type Input<C> = C extends { write(w: ByteWriter, value: infer I): void } ? I : never;
export type Output<C> = C extends { read(r: ByteReader): infer O } ? O : never;
type Inputs<F> = { readonly [K in keyof F]: Input<F[K]> };
type Outputs<F> = { -readonly [K in keyof F]: Output<F[K]> };

export const u8: Codec<number> = { write: (w, n) => w.u8(n), read: (r) => r.u8() };
export const u32: Codec<number> = { write: (w, n) => w.u32(n), read: (r) => r.u32() };
export const u53: Codec<number> = { write: (w, n) => w.u53(n), read: (r) => r.u53() };
export const varint: Codec<number> = { write: (w, n) => w.varint(n), read: (r) => r.varint() };
export const f64: Codec<number> = { write: (w, n) => w.f64(n), read: (r) => r.f64() };
export const str: Codec<string> = { write: (w, text) => w.str(text), read: (r) => r.str() };
export const bool: Codec<boolean> = { write: (w, is) => w.u8(Number(is)), read: (r) => r.u8() === 1 };
/** No bytes at all. */
export const nothing: Codec<null, unknown> = { write() {}, read: () => null };

/** Bytes with their length before them. They are read as a copy. */
export const blob: Codec<Buffer> = {
  write(w, bytes) {
    w.varint(bytes.length);
    w.bytes(bytes);
  },
  read: (r) => Buffer.from(r.buf.subarray(r.skip(r.varint()), r.pos)),
};

/** JSON text in UTF-8, with its length before it. */
export const json: Codec = {
  write: (w, value) => blob.write(w, Buffer.from(JSON.stringify(value))),
  read: (r) => JSON.parse(blob.read(r).toString()),
};

/** A format that is not declared. Its sender passes a function that writes it, and its receiver gets the reader. */
export const byHand: Codec<ByteReader, (w: ByteWriter) => void> = { write: (w, fill) => fill(w), read: (r) => r };

/** The fields of an object, in the order of their declaration. */
export function struct<F extends Record<string, Codec>>(fields: F): Codec<Outputs<F>, Inputs<F>> {
  const entries = Object.entries(fields);
  return {
    write(w, value) {
      for (const [name, field] of entries) field.write(w, value[name]);
    },
    read(r) {
      const value: Record<string, unknown> = {};
      for (const [name, field] of entries) value[name] = field.read(r);
      return value as Outputs<F>;
    },
  };
}

/** Two values, such as the key and the value of a map's entry. */
export function pair<A, B>(first: Codec<A>, second: Codec<B>): Codec<[A, B], readonly [A, B]> {
  return {
    write(w, [a, b]) {
      first.write(w, a);
      second.write(w, b);
    },
    read: (r) => [first.read(r), second.read(r)],
  };
}

/** Items with their number before them, in the format `count`. A list of more than `most` items counts as damaged. */
export function list<O, I>(item: Codec<O, I>, { most = Infinity, count = varint } = {}): Codec<O[], readonly I[]> {
  return {
    write(w, items) {
      count.write(w, items.length);
      for (const one of items) item.write(w, one);
    },
    read(r) {
      const length = count.read(r);
      if (length > most) throw new TruncatedError();
      const items: O[] = [];
      while (items.length < length) items.push(item.read(r));
      return items;
    },
  };
}

/** Items that run to the end of the message. No field can follow them. */
export function rest<O, I>(item: Codec<O, I>): Codec<O[], Iterable<I>> {
  return {
    write(w, items) {
      for (const one of items) item.write(w, one);
    },
    read(r) {
      const items: O[] = [];
      while (!r.done) items.push(item.read(r));
      return items;
    },
  };
}

/** A last field that may be absent. The value null takes no bytes. */
export function optional<O, I>(field: Codec<O, I>): Codec<O | null, I | null> {
  return {
    write(w, value) {
      if (value !== null) field.write(w, value);
    },
    read: (r) => (r.done ? null : field.read(r)),
  };
}

/** The bytes up to the end of the message, without a length. They are read as a view of the message. */
export const tail: Codec<Buffer> = {
  write: (w, bytes) => w.bytes(bytes),
  read: (r) => r.buf.subarray(r.skip(r.end - r.pos), r.end),
};

/** One of these values, as a byte with its place in the list. Any other byte counts as damaged. */
export function oneOf<const T>(values: readonly T[]): Codec<T> {
  return {
    write: (w, value) => w.u8(values.indexOf(value)),
    read(r) {
      const value = values[r.u8()];
      if (value === undefined) throw new TruncatedError();
      return value;
    },
  };
}

type Tagged<F> = { [K in keyof F]: { kind: K } & F[K] }[keyof F];

/** One of several structs, after a byte with its place in the declaration. The field `kind` holds its name. */
export function union<F extends Record<string, Codec<object>>>(forms: F): Codec<Tagged<Outputs<F>>, Tagged<Inputs<F>>> {
  const tag = oneOf<keyof F>(Object.keys(forms));
  return {
    write(w, value) {
      tag.write(w, value.kind);
      forms[value.kind].write(w, value);
    },
    read(r) {
      const kind = tag.read(r);
      return { kind, ...forms[kind].read(r) } as Tagged<Outputs<F>>;
    },
  };
}

/** A format whose values must pass a check. Any other value counts as damaged. */
export function checked<O, I>(field: Codec<O, I>, isValid: (value: O) => boolean): Codec<O, I> {
  return {
    write: field.write,
    read(r) {
      const value = field.read(r);
      if (!isValid(value)) throw new TruncatedError();
      return value;
    },
  };
}

/** Returns the bytes of a value, in a buffer of their own. */
export function bytesFor<I>(format: Codec<unknown, I>, value: I): Buffer {
  return encode((w) => format.write(w, value));
}
