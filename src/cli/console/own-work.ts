/**
 * Keeps track of the commands that the console itself sends, so that the page can show the nodes as they would be
 * without a console. The nodes cannot do this, because a forwarded command does not carry its client's name.
 */

/** The console remembers this many different commands, and this many sending times of each. */
const MAX_COMMANDS = 20_000;
const MAX_TIMES = 16;
/** A command is recognized by this many bytes of its first words, because the slow log shortens commands. */
const SIGNATURE_WORDS = 3;
const SIGNATURE_BYTES = 100;
/** A slow log entry belongs to a command if their times differ by at most this many ms. The log has whole seconds. */
const SAME_TIME_MS = 2000;

function signatureOf(args: readonly string[]): string {
  // The slow log hides the arguments of AUTH.
  const words = args.slice(0, args[0] === 'AUTH' ? 1 : SIGNATURE_WORDS);
  // JSON.stringify copies the text, whereas a slice would keep a large value in memory.
  return JSON.stringify(words.map((word) => word.slice(0, SIGNATURE_BYTES)));
}

/** The commands that the console has sent lately to any node. Their words have one character per byte. */
export class SentCommands {
  /** The sending times by signature, in ms since 1970. The least recently sent command comes first. */
  private readonly times = new Map<string, number[]>();

  add(args: readonly string[]): void {
    const signature = signatureOf(args);
    const earlier = this.times.get(signature) ?? [];
    this.times.delete(signature);
    this.times.set(signature, [...earlier.slice(1 - MAX_TIMES), Date.now()]);
    if (this.times.size > MAX_COMMANDS) this.times.delete(this.times.keys().next().value!);
  }

  /** Returns true if the console has sent this command at about this time, given in ms of the console's clock. */
  has(args: readonly string[], at: number): boolean {
    return this.times.get(signatureOf(args))?.some((sentAt) => Math.abs(sentAt - at) <= SAME_TIME_MS) ?? false;
  }
}

/** The commands and errors that the console has caused at one node. */
export class OwnWork {
  private readonly sent: SentCommands;
  private commands = 0;
  /** The numbers of error replies by their codes. The console finds rights and databases by trying them. */
  private readonly errors = new Map<string, number>();
  private runId: string | null = null;
  /** The node's count of all clients' commands at the last `leaveOut`, and the share of other clients in that count. */
  private allCommands = 0;
  private otherCommands = Number.NEGATIVE_INFINITY;

  constructor(sent: SentCommands) {
    this.sent = sent;
  }

  /** Counts a command that has just been sent, and passes its reply on. */
  async count<T>(args: readonly string[], reply: Promise<T>): Promise<T> {
    this.commands++;
    this.sent.add(args);
    try {
      return await reply;
    } catch (error) {
      const { name, message } = error as Error;
      const [code] = message.split(' ', 1);
      if (name === 'ReplyError') this.errors.set(code, (this.errors.get(code) ?? 0) + 1);
      throw error;
    }
  }

  /**
   * Returns the node's `INFO`, which has just arrived, without the console's work. In the result,
   * `total_commands_processed` grows only by the commands of the other clients that are connected to this node.
   */
  leaveOut(info: Record<string, string>): Record<string, string> {
    const all = commandsOfClients(info);
    const hasRestarted = (this.runId ?? info['run_id']) !== info['run_id'];
    if (hasRestarted || all < this.allCommands) {
      this.otherCommands = Number.NEGATIVE_INFINITY;
      this.errors.clear();
    }
    this.runId = info['run_id'];
    this.allCommands = all;
    // The node may not have counted the console's commands that are in flight, so the difference can dip for a moment.
    this.otherCommands = Math.max(this.otherCommands, all - this.commands);
    const rest: Record<string, string> = { ...info, total_commands_processed: String(this.otherCommands) };
    for (const [code, count] of this.errors) {
      const name = `errorstat_${code}`;
      const others = Number(info[name]?.replace('count=', '') ?? 0) - count;
      if (others > 0) rest[name] = `count=${others}`;
      else delete rest[name];
    }
    return rest;
  }
}

/** Adds up `INFO commandstats`, which counts a forwarded command only at the node of its client. */
function commandsOfClients(info: Record<string, string>): number {
  let sum = 0;
  for (const [name, value] of Object.entries(info))
    if (name.startsWith('cmdstat_'))
      for (const [, calls] of value.matchAll(/(?:^|,rejected_)calls=(\d+)/g)) sum += Number(calls);
  return sum;
}
