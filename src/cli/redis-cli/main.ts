/**
 * The `redis-cli` replacement in the container image. Health checks and scripts rely on its output and exit code, so
 * both match the real `redis-cli`. An error reply goes to standard output, and counts as a failure only with `-e`.
 */

import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { splitInline } from '../../base/inline.ts';
import { REDIS_VERSION, VERSION } from '../../base/version.ts';
import { bytesOf } from '../../config/file-text.ts';
import type { Value } from '../client/bounded-connection.ts';
import { REPORTS, replyText } from '../console/reply-text.ts';
import { CliConnection, placeOf } from './connection.ts';
import { type Options, parseOptions, USAGE } from './options.ts';

/** The parts of `process` that the program uses. */
export interface Terminal {
  readonly stdin: Readable & { isTTY?: boolean };
  readonly stdout: Writable & { isTTY?: boolean };
  readonly stderr: Writable;
  readonly env: Record<string, string | undefined>;
}

const PASSWORD_WARNING =
  "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe.\n";
/** Matches the commands after which the server keeps sending messages. */
const LISTENS = /^(monitor|[ps]?subscribe)( |$)/;
const MOVED = /^MOVED \d+ (.*):(\d+)$/;
const MAX_REDIRECTS = 16;

function rawText(value: Value, between: string): string {
  if (value.kind === 'nil') return '';
  if (value.kind === 'array') return value.items.map((item) => rawText(item, between)).join(between);
  return value.kind === 'error' ? `${value.text}\n` : value.text;
}

class Session {
  private connection: CliConnection;
  private options: Options;
  private readonly terminal: Terminal;
  private isInTransaction = false;

  constructor(connection: CliConnection, options: Options, terminal: Terminal) {
    this.connection = connection;
    this.options = options;
    this.terminal = terminal;
  }

  async run(): Promise<void> {
    const { mode, command, script, repeat = '1', interval = '0' } = this.options;
    await this.logIn();
    if (mode === 'scan') return this.scan();
    if (command.length === 0 && script === undefined) return this.runLines();
    const args = await this.commandArguments();
    for (let left = Number.parseInt(repeat, 10) || 0; left !== 0; left--) {
      await this.runCommand(args);
      if (Number(interval) > 0) await sleep(Number(interval) * 1000);
    }
  }

  /** Logs in, and selects the database. A failed `AUTH` is only reported, because the server may need no password. */
  private async logIn(): Promise<void> {
    const { env, stderr } = this.terminal;
    const { user, password = env['VALKEYCLI_AUTH'] ?? env['REDISCLI_AUTH'], db = '0' } = this.options;
    if (password !== undefined) {
      const reply = await this.connection.call(['AUTH', ...(user === undefined ? [] : [user]), password].map(bytesOf));
      if (reply.kind === 'error') stderr.write(`AUTH failed: ${reply.text}\n`);
    }
    if (db === '0') return;
    const reply = await this.connection.call(['SELECT', bytesOf(db)]);
    // The real `redis-cli` continues after this error, and so may write to the wrong database.
    if (reply.kind === 'error') throw new Error(`SELECT ${db} failed: ${reply.text}`);
  }

  private async commandArguments(): Promise<string[]> {
    const { command, script, readsArgument } = this.options;
    const args = command.map(bytesOf);
    if (readsArgument) args.push((await buffer(this.terminal.stdin)).latin1Slice());
    if (script === undefined) return args;
    const keys = args.includes(',') ? args.indexOf(',') : args.length;
    return ['EVAL', readFileSync(script, 'latin1'), String(keys), ...args.filter((_, i) => i !== keys)];
  }

  /** Sends a command. With `-c`, the session follows a `MOVED` reply to the node that it names. */
  private async call(args: readonly string[]): Promise<Value> {
    for (let redirects = 0; ; redirects++) {
      const reply = await this.connection.call(args);
      const moved = this.options.followsRedirects && reply.kind === 'error' ? MOVED.exec(reply.text) : null;
      // A transaction is not redirected, because its remaining commands would run at the other node outside of it.
      if (moved === null || this.isInTransaction || redirects === MAX_REDIRECTS) {
        if (/^(exec|discard|reset)$/i.test(args[0])) this.isInTransaction = false;
        else if (/^multi$/i.test(args[0]) && reply.kind !== 'error') this.isInTransaction = true;
        return reply;
      }
      this.close();
      this.options = { ...this.options, socket: undefined, host: moved[1] || this.options.host, port: moved[2] };
      this.connection = await CliConnection.open(this.options);
      await this.logIn();
    }
  }

  close(): void {
    this.connection.close();
  }

  private async runCommand(args: readonly string[]): Promise<void> {
    const name = args.slice(0, 2).join(' ').toLowerCase();
    const reply = await this.call(args).catch((error) => {
      if (args[0].toLowerCase() !== 'shutdown') throw error;
      return null;
    });
    if (reply === null) return;
    if (reply.kind === 'error' && this.options.failsOnError) throw new Error(reply.text);
    await this.print(reply, REPORTS.test(name));
    if (reply.kind !== 'error' && LISTENS.test(name)) for (;;) await this.print((await this.connection.next()).value);
  }

  private async runLines(): Promise<void> {
    const { stdin, stdout } = this.terminal;
    const prompt = `${placeOf(this.options)}> `;
    using lines = createInterface(
      stdin.isTTY ? { input: stdin, output: stdout, prompt } : { input: stdin.setEncoding('latin1') },
    );
    let isOpen = true;
    lines.once('close', () => (isOpen = false));
    // Readline intercepts ^C, which must also end a command that is blocked.
    lines.on('SIGINT', () => process.kill(process.pid, 'SIGINT'));
    lines.prompt();
    for await (const line of lines) {
      const args = splitInline(stdin.isTTY ? bytesOf(line) : line);
      if (args === null) stdout.write('Invalid argument(s)\n');
      else if (/^(quit|exit)$/i.test(args[0] ?? '')) return;
      else if (args.length > 0) await this.runCommand(args);
      if (isOpen) lines.prompt();
    }
  }

  private async scan(): Promise<void> {
    const { pattern = '*', count = '10', interval = '0' } = this.options;
    let cursor = '0';
    do {
      const reply = await this.connection.call(['SCAN', cursor, 'MATCH', pattern, 'COUNT', count].map(bytesOf));
      if (reply.kind !== 'array' || reply.items[1]?.kind !== 'array')
        throw new Error(`SCAN error: ${rawText(reply, ' ').trimEnd()}`);
      cursor = rawText(reply.items[0], '');
      for (const key of reply.items[1].items) await this.print(key);
      if (Number(interval) > 0) await sleep(Number(interval) * 1000);
    } while (cursor !== '0');
  }

  /** Prints a reply. Rejects if standard output has been closed. */
  private print(value: Value, isReport = false): Promise<void> {
    const { stdout } = this.terminal;
    const { isRaw = !stdout.isTTY, between = '\n', after = '\n' } = this.options;
    const text = isRaw || isReport ? rawText(value, bytesOf(between)) : bytesOf(replyText('', value));
    const end = isReport ? '' : isRaw ? bytesOf(after) : '\n';
    return new Promise((resolve, reject) =>
      stdout.write(text + end, 'latin1', (error) => (error ? reject(error) : resolve())),
    );
  }
}

/** Resolves with the exit code. */
export async function main(argv: readonly string[], terminal: Terminal = process): Promise<number> {
  const { stdout, stderr } = terminal;
  stdout.on('error', () => {});
  try {
    const options = parseOptions(argv);
    if (options.mode === 'help' || options.mode === 'version') {
      stdout.write(options.mode === 'help' ? USAGE : `redis-cli ${REDIS_VERSION} (gramme ${VERSION})\n`);
      return 0;
    }
    if (options.password !== undefined && !options.hidesWarning) stderr.write(PASSWORD_WARNING);
    const session = new Session(await CliConnection.open(options), options, terminal);
    await session.run().finally(() => session.close());
    return 0;
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (code !== 'EPIPE') stderr.write(`${message}\n`);
    return 1;
  }
}
