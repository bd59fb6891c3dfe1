/**
 * Finds declarations of users that defeat their own purpose. Rules apply from left to right, so a later rule can cancel
 * an earlier one without any error. A warning never quotes a password or its hash.
 */
import type { Config } from '../config/config.ts';

/** A user after all rules of its declaration have been applied. */
interface Outcome {
  readonly name: string;
  readonly isOn: boolean;
  readonly noPass: boolean;
  readonly passwords: readonly string[];
}

export interface Declaration {
  readonly user: Outcome;
  /** The rules as they were written. A selector in parentheses is one rule. */
  readonly rules: readonly string[];
}

/** Returns one warning for each contradiction. A warning begins with `user` and the user's name. */
export function userContradictions(declarations: readonly Declaration[], config: Config): string[] {
  const warnings = declarations.flatMap((declaration) => ofOneUser(declaration, config));
  const isDefaultOpen = config.get('requirepass') === '' && !declarations.some(({ user }) => user.name === 'default');
  const guarded = declarations.find(({ user }) => user.isOn && user.passwords.length > 0);
  if (isDefaultOpen && guarded !== undefined)
    warnings.push(
      `user ${guarded.user.name} needs a password, but this configuration gives all rights to clients that do not log in. Set requirepass, or declare the user default`,
    );
  return warnings;
}

function ofOneUser({ user, rules }: Declaration, config: Config): string[] {
  const words = rules.map((rule) => rule.toLowerCase());
  const allowsAllAt = Math.max(words.lastIndexOf('+@all'), words.lastIndexOf('allcommands'));
  const cancelled = words.find((word, i) => i < allowsAllAt && word[0] === '-' && word !== '-@all');
  const mayUseCertificate = config.get('tls-auth-clients-user') !== 'off';
  // A user whose passwords were removed on purpose, or the default user without any, is a way to forbid logins.
  const isLocked = user.name === 'default' || words.includes('resetpass');
  const found: [applies: boolean, warning: string][] = [
    [
      user.isOn && user.noPass && words.some((word) => /^[>#]/.test(word)),
      'accepts any password, because nopass follows its password. Remove one of the two',
    ],
    [
      user.isOn && !user.noPass && user.passwords.length === 0 && !mayUseCertificate && !isLocked,
      "can't log in, because it has no password. Add a password or nopass",
    ],
    [
      cancelled !== undefined && !words.includes(cancelled, allowsAllAt),
      `has the rule ${cancelled} before ${words[allowsAllAt]}, which cancels it. Move ${cancelled} to the end`,
    ],
  ];
  return found.filter(([applies]) => applies).map(([, warning]) => `user ${user.name} ${warning}`);
}
