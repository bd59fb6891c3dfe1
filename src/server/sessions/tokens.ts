/**
 * The token of a session. It is signed together with the name of its user, so nobody else can read or end that session.
 */
import { timingSafeEqual } from 'node:crypto';
import { ReplyError } from '../../base/errors.ts';
import type { TokenMint } from '../../causality/token.ts';
import { GROUP_KEYS } from '../../connection/stamp.ts';

const BAD_TOKEN = new ReplyError('NOSESSION the token is damaged, or belongs to another user or cluster');

export interface SessionName {
  readonly gateway: string;
  readonly tag: number;
  readonly serial: number;
  readonly coverage: number;
}

export function tokenOf({ gateway, tag, serial, coverage }: SessionName, user: string, mint: TokenMint): string {
  const text = [gateway, tag, serial, coverage - GROUP_KEYS].join('.');
  return `${text}.${mint.signSession(`${text} ${user}`)}`;
}

/** Throws unless this cluster has issued the token to this user. */
export function readToken(token: string, user: string, mint: TokenMint): SessionName {
  const [gateway, tag, serial, covers] = token.split('.', 4);
  const name = { gateway, tag: Number(tag), serial: Number(serial), coverage: Number(covers) + GROUP_KEYS };
  const [given, right] = [token, tokenOf(name, user, mint)].map((text) => Buffer.from(text, 'latin1'));
  if (given.length !== right.length || !timingSafeEqual(given, right)) throw BAD_TOKEN;
  return name;
}
