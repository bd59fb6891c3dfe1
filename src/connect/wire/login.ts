/** The login of a connection. */
import type { Words } from './values.ts';

/** The arguments of `AUTH`, as latin1 text. */
export type Login = Words;

export function loginOf(username: string | null | undefined, password: string | null | undefined): Login | null {
  if (!username && !password) return null;
  return (username ? [username, password ?? ''] : [password!]).map((text) => Buffer.from(text).toString('latin1'));
}
