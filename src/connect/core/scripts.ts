/**
 * The scripts that the programs have sent. Many clients load a script once for each connection, and then rely on its
 * SHA1 for as long as that connection lasts. So a later upstream connection gets the script's text again, in the way in
 * which the program has sent it: by `SCRIPT LOAD`, or by `EVAL` in place of its first `EVALSHA`.
 */
import { hash } from 'node:crypto';

/** The most memory for scripts, in bytes. Beyond it the oldest are forgotten, unless they were used lately. */
export const MAX_SCRIPT_BYTES = 8 * 1024 * 1024;
const ENTRY_BYTES = 200;
/** The use of this many scripts is remembered. */
const MAX_USED = 4096;
const SHA_LENGTH = 40;

export class Scripts {
  /** The SHA1 of each text. It is '' until an upstream connection has needed one, because most programs never move. */
  private readonly shas = new Map<string, string>();
  private readonly texts = new Map<string, string>();
  /** The SHA1s that programs have called since their scripts were last spared. */
  private readonly used = new Set<string>();
  private bytes = 0;

  /** @param text '' for a script that is too long to keep */
  keep(text: string): void {
    if (text === '' || this.shas.has(text)) return;
    this.shas.set(text, '');
    this.bytes += text.length + ENTRY_BYTES;
    for (const [oldest, known] of this.shas) {
      if (this.bytes <= MAX_SCRIPT_BYTES) break;
      const sha = known || this.hash(oldest);
      this.shas.delete(oldest);
      if (this.used.delete(sha)) this.shas.set(oldest, sha);
      else {
        this.bytes -= oldest.length + ENTRY_BYTES;
        this.texts.delete(sha);
      }
    }
  }

  noteUse(sha: string): void {
    if (this.used.size === MAX_USED) this.used.clear();
    if (sha.length === SHA_LENGTH) this.used.add(sha);
  }

  textOf(sha: string): string | undefined {
    if (this.texts.size < this.shas.size) for (const [text, known] of this.shas) if (known === '') this.hash(text);
    return this.texts.get(sha.toLowerCase());
  }

  private hash(text: string): string {
    const sha = hash('sha1', Buffer.from(text, 'latin1'));
    this.shas.set(text, sha);
    this.texts.set(sha, text);
    return sha;
  }

  clear(): void {
    this.shas.clear();
    this.texts.clear();
    this.bytes = 0;
  }
}
