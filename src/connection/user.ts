/** One ACL user, with its passwords and permissions, and the rules that change them. `users.ts` keeps all users. */

import { hash, timingSafeEqual } from 'node:crypto';
import { BadRule, type Selector } from './acl-rules.ts';
import { ChannelGrants } from './channel-grants.ts';

/** A user's permissions. An action is allowed if at least one selector allows it. */
export interface Rights {
  readonly name: string;
  readonly selectors: readonly Selector[];
}

const HASH = /^[0-9a-f]{64}$/;
const BAD_HASH = 'The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters';
const NO_SUCH_PASSWORD = 'The password you are trying to remove from the user does not exist';
const ENDS_SELECTOR = "A pattern in a selector can't end with ')'. Write '[)]' instead";
/** The memory of each selector of a user, and of each of its rules and passwords beside the text, in bytes. */
const SELECTOR_BYTES = 1200;
const RULE_BYTES = 100;
/** A user's rules exist in parsed form, as the description, and in the cluster's settings. */
const TEXT_COPIES = 3;

function sha256(password: string): string {
  return hash('sha256', Buffer.from(password, 'latin1'));
}

export class User implements Rights {
  readonly name: string;
  isOn = false;
  /** True if any password is accepted. */
  noPass = false;
  /** Redis's flag for checking the payloads of `RESTORE`. Gramme always checks them, so the flag is only reported. */
  private sanitize = 'sanitize-payload';
  /** The SHA-256 hashes of the passwords, in hex. */
  passwords: string[] = [];
  /** The root selector, followed by the selectors that were given in parentheses. */
  selectors: Selector[];
  readonly channelGrants = new ChannelGrants();
  private readonly empty: () => Selector;
  private text: string | null = null;
  private encoded: string | null = null;

  /** @param empty creates a selector without any permissions */
  constructor(name: string, empty: () => Selector) {
    this.name = name;
    this.empty = empty;
    this.selectors = [empty()];
  }

  /** Copies everything except the name from another user. */
  copyFrom(other: User): void {
    this.isOn = other.isOn;
    this.noPass = other.noPass;
    this.sanitize = other.sanitize;
    this.passwords = [...other.passwords];
    this.selectors = other.selectors.map((selector) => selector.copy());
    this.text = this.encoded = null;
  }

  /** Notes the present rights to channels, as of a monotonic time in ms. */
  noteGrants(now: number): void {
    this.channelGrants.update(this.isOn ? this.selectors.flatMap((selector) => selector.audibleChannels()) : [], now);
  }

  /** True if the user is enabled and needs no password. */
  get isOpen(): boolean {
    return this.isOn && this.noPass;
  }

  get hasAllRights(): boolean {
    return this.selectors.some((s) => s.allCommands && s.allKeys && s.allChannels);
  }

  /** Applies one rule. Throws `BadRule` if it is invalid. */
  set(rule: string): void {
    this.text = this.encoded = null;
    const word = rule.toLowerCase();
    if (rule === '') return;
    if (word === 'on' || word === 'off') this.isOn = word === 'on';
    else if (word === 'sanitize-payload' || word === 'skip-sanitize-payload') this.sanitize = word;
    else if (word === 'nopass' || word === 'resetpass') {
      this.noPass = word === 'nopass';
      this.passwords = [];
    } else if (/^[>#<!]/.test(rule)) this.setPassword(rule);
    else if (rule[0] === '(' && rule.endsWith(')')) this.selectors.push(this.inParentheses(rule.slice(1, -1)));
    else if (word === 'clearselectors') this.selectors.length = 1;
    else if (word === 'reset') this.copyFrom(new User('', this.empty));
    else this.selectors[0].set(rule);
  }

  private setPassword(rule: string): void {
    const given = rule.slice(1);
    const isHash = rule[0] === '#' || rule[0] === '!';
    if (isHash && !HASH.test(given)) throw new BadRule(BAD_HASH);
    const hash = isHash ? given : sha256(given);
    const at = this.passwords.indexOf(hash);
    if (rule[0] === '>' || rule[0] === '#') {
      if (at < 0) this.passwords.push(hash);
      this.noPass = false;
    } else if (at < 0) throw new BadRule(NO_SUCH_PASSWORD);
    else this.passwords.splice(at, 1);
  }

  private inParentheses(rules: string): Selector {
    const selector = this.empty();
    for (const rule of rules.split(/[\t-\r ]+/)) {
      if (rule !== '') selector.set(rule);
      // `describe` may put the rule anywhere in the selector, where it would be taken for the selector's end.
      if (rule.endsWith(')')) throw new BadRule(ENDS_SELECTOR);
    }
    return selector;
  }

  isPassword(given: string): boolean {
    const hash = Buffer.from(sha256(given));
    let found = this.noPass;
    // The comparison takes constant time, so that its duration reveals nothing about the hashes.
    for (const password of this.passwords) if (timingSafeEqual(hash, Buffer.from(password))) found = true;
    return found;
  }

  get flags(): string[] {
    return [this.isOn ? 'on' : 'off', this.noPass ? 'nopass' : '', this.sanitize].filter((flag) => flag !== '');
  }

  /** Returns rules that recreate this user when they are applied in order. */
  describe(): string {
    this.text ??= [
      ...this.flags,
      ...this.passwords.map((hash) => `#${hash}`),
      ...this.selectors.map((s, i) => (i === 0 ? s.rules().join(' ') : `(${s.rules().join(' ')})`)),
    ].join(' ');
    return this.text;
  }

  /** The memory that the user takes, in bytes. */
  get bytes(): number {
    const text = this.describe();
    const texts = TEXT_COPIES * (this.name.length + text.length);
    return SELECTOR_BYTES * this.selectors.length + RULE_BYTES * text.split(' ').length + texts;
  }

  /** Serialises the user's permissions for a node that does not know the user (see `Users.decode`). */
  encode(): string {
    this.encoded ??= JSON.stringify([this.name, ...this.selectors.map((selector) => selector.rules())]);
    return this.encoded;
  }
}
