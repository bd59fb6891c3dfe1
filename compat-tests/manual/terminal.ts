/**
 * Plays the `console` blocks of a page as a reader would, and compares the output with what the page shows.
 *
 * - A line that begins with `$ ` is a command. The lines below it are its output, where `...` stands for any text.
 * - `gramme local` keeps running until a line `^C`, or until the scope ends.
 * - The ports 7001 to 7003 and the directory below /tmp are replaced by free ones.
 * - If a command uses a pid or a context that earlier output has shown, it gets the real one.
 */
import assert from 'node:assert/strict';
import { Child } from '../harness/child.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { eventually, GiveUp } from '../harness/waiting.ts';

const FIRST_SHOWN_PORT = 7001;
const NODES = 3;
/** A pid, or a shortened context. */
const EXAMPLE_VALUE = /((?<=pid )\d+|g1\.\w+\.\.\.)/;
/** These commands change nothing, so they are repeated until their output is right. */
const READ = /^(bin\/gramme status|redis-cli -p \d+ (get|dget|smembers)) /;
/** These commands kill a node or cut it off. */
const FAULT = /^kill | dynamo links cut /;

/** Turns shown output into a pattern that has one group for each example value. */
function patternOf(shown: string): RegExp {
  const parts = shown
    .split(EXAMPLE_VALUE)
    .map((part, i) => (i % 2 === 1 ? '([\\w.-]+)' : part.split('...').map(RegExp.escape).join('.*')));
  return new RegExp(`^${parts.join('')}$`);
}

/** Sorts the items of a reply, since a set has no order. */
const membersOf = (reply: string) =>
  reply
    .trimEnd()
    .replace(/^\d+\) /gm, '')
    .split('\n')
    .sort()
    .join('\n');

export class Terminal {
  readonly ports: readonly number[];
  private readonly scope: Scope;
  private readonly directory: string;
  /** The real values of the page's example values. */
  private readonly values = new Map<string, string>();
  private cluster: Child | null = null;
  /** True if the reader has caused a fault since the cluster started. */
  private hasHadFault = false;

  private constructor(scope: Scope, firstPort: number) {
    this.scope = scope;
    this.ports = Array.from({ length: NODES }, (_, i) => firstPort + i);
    this.directory = temporaryDirectory(scope);
  }

  static async open(scope: Scope): Promise<Terminal> {
    return new Terminal(scope, await freePort(NODES));
  }

  get hasCluster(): boolean {
    return this.cluster !== null;
  }

  async play(block: string): Promise<void> {
    for (const step of block.split(/^(?=\$ |\^C$)/m)) {
      const [line, ...output] = this.localised(step).trimEnd().split('\n');
      if (line === '^C') await this.interrupt();
      else await this.type(line.slice('$ '.length), output.join('\n'));
    }
  }

  private localised(text: string): string {
    return text
      .replace(/\b700[1-3]\b/g, (port) => String(this.ports[Number(port) - FIRST_SHOWN_PORT]))
      .replace(/\/tmp\/gramme-\w+/g, this.directory);
  }

  private async type(line: string, shown: string): Promise<void> {
    const command = line.replace(/\S+/g, (word) => this.values.get(word) ?? word);
    assert.ok(!command.startsWith('kill ') || command !== line, `the page has not shown the pid in: ${line}`);
    if (command.startsWith('bin/gramme local ')) return this.startCluster(command, shown);
    await eventually(async () => {
      // Without a terminal, redis-cli needs this option to print what a reader sees.
      const { output } = await this.shell(command.replace(/^redis-cli /, '$&--no-raw ')).exited();
      const isSet = command.includes(' smembers ');
      if (isSet ? membersOf(output) === membersOf(shown) : this.matches(output, shown)) return;
      const problem = `$ ${command}\n${output}but the page shows\n${shown}`;
      // After a fault, a group may answer TRYAGAIN until it has elected a coordinator. That has changed nothing either.
      const isElecting = this.hasHadFault && output.includes('TRYAGAIN');
      throw READ.test(command) || isElecting ? new Error(problem) : new GiveUp(problem);
    });
    this.hasHadFault ||= FAULT.test(command);
  }

  private shell(command: string): Child {
    return new Child(this.scope, ['bash', '-c', command], { name: command });
  }

  /** Compares, and on success remembers the real values. */
  private matches(output: string, shown: string): boolean {
    const match = patternOf(shown).exec(output.trimEnd());
    if (match === null) return false;
    const examples = shown.split(EXAMPLE_VALUE).filter((_, i) => i % 2 === 1);
    for (const [i, example] of examples.entries()) this.values.set(example, match[i + 1]);
    return true;
  }

  private async startCluster(command: string, shown: string): Promise<void> {
    const cluster = this.shell(`exec ${command}`);
    this.cluster = cluster;
    this.hasHadFault = false;
    // SIGKILL would leave the nodes running for a moment, while their directory is removed.
    atEnd(this.scope, () => cluster.terminate());
    await cluster.printed('cluster ready\n');
    assert.ok(this.matches(cluster.log, shown), `$ ${command}\n${cluster.log}but the page shows\n${shown}`);
  }

  private async interrupt(): Promise<void> {
    assert.ok(this.cluster !== null, 'nothing runs that ^C could end');
    this.cluster.signal('SIGINT');
    const { code, output } = await this.cluster.exited();
    assert.equal(code, 0, output);
    this.cluster = null;
  }
}
