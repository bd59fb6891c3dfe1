/**
 * What all commands of the tool share: the options that name a node, and functions that read its answers and print
 * them, as tables for people or JSON for scripts.
 */
import type { Command } from 'commander';
import { type Reply, ToolConnection } from './connection.ts';

export interface Target {
  host: string;
  port: string;
  user?: string;
  password?: string;
  json?: boolean;
}

export const TARGET_OPTIONS: [string, string, string?][] = [
  ['-h, --host <host>', "the node's address", '127.0.0.1'],
  ['-p, --port <port>', "the node's client port", '6379'],
  ['--user <name>', 'user to log in as; the default user unless set'],
  ['-a, --password <password>', "the user's password (or GRAMME_PASSWORD)"],
  ['--json', 'print JSON for scripts'],
];

/** Adds a command that talks to a node. */
export function nodeCommand(program: Command, name: string, description: string): Command {
  const command = program.command(name).description(description).helpOption('--help', 'show this help');
  for (const [flags, text, initial] of TARGET_OPTIONS) command.option(flags, text, initial);
  return command;
}

/** How long connecting to a node may take, in ms. */
export const CONNECT_MS = 3000;

/** The arguments of AUTH; undefined when no login is needed. */
export function loginOf({ user, password }: Pick<Target, 'user' | 'password'>): string[] | undefined {
  const given = password ?? process.env['GRAMME_PASSWORD'];
  if (user !== undefined) return [user, given ?? ''];
  return given === undefined ? undefined : [given];
}

/**
 * Connects to the target, or in the same way to another node of its cluster.
 * @param address `host:port`, as `DYNAMO RING` has it
 * @param binary replies are bytes
 */
export function connectTo(target: Target, address?: string, binary = false): Promise<ToolConnection> {
  const { host, port } = address === undefined ? target : splitAddress(address);
  return ToolConnection.open(host, Number(port), loginOf(target), CONNECT_MS, binary);
}

export async function withNode<T>(target: Target, work: (node: ToolConnection) => Promise<T>): Promise<T> {
  const node = await connectTo(target);
  try {
    return await work(node);
  } finally {
    node.close();
  }
}

/** Splits `host:port`; an IPv6 address is in brackets. */
export function splitAddress(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(':');
  return { host: address.slice(0, colon).replace(/^\[|\]$/g, ''), port: Number(address.slice(colon + 1)) };
}

export type Fields = Record<string, Reply>;

/** Turns a flat list (name, value, name, value ...) into an object. */
export function pairs(reply: Reply): Fields {
  const list = (reply ?? []) as Reply[];
  const out: Fields = {};
  for (let i = 0; i + 1 < list.length; i += 2) out[String(list[i])] = list[i + 1];
  return out;
}

export function listOf(reply: Reply): Fields[] {
  return ((reply ?? []) as Reply[]).map(pairs);
}

export function infoFields(text: string): Record<string, string> {
  const fields: Record<string, string> = {};
  for (const line of text.split('\r\n')) {
    const colon = line.indexOf(':');
    if (colon > 0 && !line.startsWith('#')) fields[line.slice(0, colon)] = line.slice(colon + 1);
  }
  return fields;
}

export function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Prints progress and warnings: to standard error, so that standard output holds only the answer. */
export function tell(line: string): void {
  process.stderr.write(`${line}\n`);
}

export function sayJson(value: unknown): void {
  say(JSON.stringify(value, null, 2));
}

/** Prints one name and value a line, or a JSON object. */
export function print(target: Target, fields: Record<string, unknown>): void {
  if (target.json) {
    sayJson(fields);
    return;
  }
  const width = Math.max(...Object.keys(fields).map((name) => name.length));
  for (const [name, value] of Object.entries(fields)) {
    const text = Array.isArray(value) ? value.join(' ') : String(value);
    say(`${name.padEnd(width)}  ${text}`.trimEnd());
  }
}

/** A table with numbers aligned to the right. */
export function table(head: readonly string[], rows: readonly (readonly (string | number)[])[]): string {
  const widths = head.map((h, i) => Math.max(h.length, ...rows.map((r) => String(r[i]).length)));
  const line = (cells: readonly (string | number)[]) =>
    cells
      .map((cell, i) => (typeof cell === 'number' ? String(cell).padStart(widths[i]) : cell.padEnd(widths[i])))
      .join('  ')
      .trimEnd();
  return [line(head), ...rows.map(line)].join('\n');
}

export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

export function percent(share: number): string {
  return `${(share * 100).toFixed(1)} %`;
}
