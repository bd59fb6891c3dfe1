/**
 * Implements `gramme group add|remove|colocate|spread`, and describes a change of the list of key groups for
 * `gramme status` and the console.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { atAnyNode } from '../client/any-node.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { listOf, nodeCommand, pairs, printLine, sayJson, size, withNode } from '../client/node-options.ts';
import { prefixWord } from './colocation.ts';
import type { GroupChange } from './status-model.ts';
import type { WaitOptions } from './wait-options.ts';

/** How often the progress of a change is read, and how often it is printed within one step, in ms. */
const POLL_MS = 50;
const PRINT_MS = 1000;
/** Commands wait for a moving key for this many ms, and then fail. */
const WAIT_MS = 2000;

interface ChangeOptions extends WaitOptions {
  dryRun?: boolean;
}

/**
 * Adds the subcommands of `gramme group`.
 * @param seconds the parser for the value of `--timeout`
 */
export function addGroupCommands(program: Command, seconds: (text: string) => number): void {
  const group = program
    .command('group')
    .description('change the groups of linearizable keys, or the colocated keys, while the cluster serves');
  const changing = (name: string, description: string) =>
    atAnyNode(nodeCommand(group, name, description))
      .option('--dry-run', 'only show how many keys would move, for how long, and the disk space that they need')
      .option('--no-wait', "don't wait until the keys have moved")
      .option('--timeout <seconds>', 'give up waiting after this long; the change goes on', seconds);
  changing('add', 'add a group, or add prefixes to a group')
    .argument('<name>', 'the name of the group')
    .argument('<prefix...>', "what the group's keys begin with")
    .action((name: string, prefixes: string[], options: ChangeOptions) => change(['ADD', name, ...prefixes], options));
  changing('remove', 'remove prefixes from a group, or the whole group; their keys stay, as ordinary keys')
    .argument('<name>', 'the name of the group')
    .argument('[prefix...]', 'all prefixes unless set')
    .action((name: string, prefixes: string[], options: ChangeOptions) =>
      change(['REMOVE', name, ...prefixes], options),
    );
  changing('colocate', 'give the keys of these prefixes one slot, so that commands on several of them need no leases')
    .argument('<prefix...>', 'what the keys begin with')
    .action((prefixes: string[], options: ChangeOptions) => change(['COLOCATE', ...prefixes], options));
  changing('spread', 'spread colocated keys over all nodes again; the cluster does not colocate them again by itself')
    .argument('[prefix...]', 'all colocated prefixes unless set')
    .action((prefixes: string[], options: ChangeOptions) => change(['SPREAD', ...prefixes], options));
}

/** Parses the reply to `DYNAMO GROUPS CHANGE`. */
export function groupChangeOf(reply: Reply): GroupChange {
  const row = pairs(reply);
  const text = (name: string) => String(row[name]);
  return {
    list: text('list'),
    isUnderWay: row['under-way'] === 1,
    goal: text('goal'),
    step: text('step'),
    makesRoom: row['makes-room'] === 1,
    steps: Number(row['steps'] ?? 0),
    stepsDone: Number(row['steps-done'] ?? 0),
    waitsFor: (row['waits-for'] as Reply[]).map(String),
    obstacle: text('obstacle'),
    movedCopies: Number(row['moved-copies']),
    strayCopies: Number(row['stray-copies']),
    lastOutcome: text('last-outcome') as GroupChange['lastOutcome'],
    lastGoal: text('last-goal'),
    lastReason: text('last-reason'),
    lastVersion: Number(row['last-version']),
  };
}

const listWords = (list: string) => (list === '' ? 'no groups' : `'${list.split(' ').map(prefixWord).join(' ')}'`);

function stepWords({ step, makesRoom, goal, list, movedCopies, strayCopies, steps, stepsDone }: GroupChange): string {
  if (steps > 0) return `moving the keys: ${stepsDone} of ${steps} steps are done`;
  if (makesRoom) return goal === list ? "freeing a former group's slot" : 'clearing a slot for the new group';
  if (step === 'moving' || step === 'moved') return `giving the keys their new slots: ${movedCopies} copies so far`;
  if (step === 'handing' || step === 'arrived')
    return `handing the keys to their new replicas: ${strayCopies} of ${movedCopies} copies are left`;
  return step === 'waiting' ? 'waiting to move the keys' : 'stopping the commands on the keys that move';
}

function progressWords(change: GroupChange): string {
  return change.obstacle === '' ? stepWords(change) : `${stepWords(change)}, but ${change.obstacle}`;
}

/** True while keys have yet to enter or leave a group. Freeing a slot afterwards concerns no group. */
export const isChangingKeys = (change: GroupChange) =>
  change.isUnderWay && (!change.makesRoom || change.goal !== change.list);

/** Returns a sentence about the change that is under way, or else about the latest one. */
export function groupChangeWords(change: GroupChange): string {
  if (isChangingKeys(change)) return `changing to ${listWords(change.goal)}: ${progressWords(change)}`;
  const ending = change.lastOutcome === 'abandoned' ? `was abandoned: ${change.lastReason}` : 'has finished';
  return `the change to ${listWords(change.lastGoal)} ${ending}`;
}

async function change(words: string[], options: ChangeOptions): Promise<void> {
  await withNode(options, async (node) => {
    const say = (line: string) => options.json || printLine(line);
    const started = Date.now();
    const plan = pairs(await node.call('DYNAMO', 'GROUPS', 'PLAN', words));
    const [from, to, keys] = [String(plan['from']), String(plan['to']), Number(plan['keys'])];
    const [unavailableMs, steps] = [Number(plan['unavailable-ms']), Number(plan['steps'] ?? 0)];
    const disks = listOf(plan['disks']).map(({ id, needs, has }) => ({
      id: String(id),
      needs: Number(needs),
      has: Number(has),
    }));
    const end = (state: string, line: string) =>
      options.json
        ? sayJson({ from, to, keys, unavailableMs, steps, disks, state, seconds: (Date.now() - started) / 1000 })
        : printLine(line);
    if (from === to) return end('unchanged', `nothing to change: the list is ${listWords(to)} already`);
    say(`the list changes from ${listWords(from)} to ${listWords(to)}`);
    const how =
      steps === 0
        ? '; commands on them wait or get TRYAGAIN meanwhile'
        : ` in ${steps} ${steps === 1 ? 'step' : 'steps'}; commands on the keys of a step wait for a moment`;
    say(`${keys} ${keys === 1 ? 'key moves' : 'keys move'}${how}`);
    for (const { id, needs, has } of disks)
      if (needs > 0) say(`node ${id.slice(0, 8)} needs ${size(needs)} of disk space, and has ${size(has)}`);
    if (unavailableMs > 0) say(`the keys will be unavailable for about ${Math.ceil(unavailableMs / 1000)} s`);
    if (unavailableMs > WAIT_MS)
      say(
        'warning: workers of a job queue on these keys may lose their locks, and then run jobs twice. Pause them first',
      );
    if (options.dryRun && disks.some(({ needs, has }) => needs > has))
      throw new Error('the change would be refused, because a node has too little disk space');
    if (options.dryRun) return end('planned', 'nothing was changed, because of --dry-run');
    const { lastVersion } = await progressAt(node);
    await node.call('DYNAMO', 'GROUPS', words);
    if (options.wait === false) return end('begun', "the change has begun; 'gramme status' shows how it ends");
    await awaitEnd(node, lastVersion, options.timeout ?? 0, say);
    const next = steps > 0 ? '' : '. Put the new list into the configuration, or run CONFIG REWRITE at each node';
    end('finished', `the change has finished${next}`);
  });
}

async function progressAt(node: ToolConnection): Promise<GroupChange> {
  return groupChangeOf(await node.call('DYNAMO', 'GROUPS', 'CHANGE'));
}

/** Prints the progress until the change after the one with `lastVersion` has ended. Throws unless it has finished. */
async function awaitEnd(node: ToolConnection, lastVersion: number, seconds: number, say: (line: string) => void) {
  const until = seconds > 0 ? Date.now() + seconds * 1000 : Number.POSITIVE_INFINITY;
  const goesOn = "The change finishes or is abandoned by itself, and 'gramme status' says which";
  for (let said = '', saidAt = 0; ; await sleep(POLL_MS)) {
    const now = await progressAt(node).catch((error) => {
      throw new Error(`the node does not answer any more (${error.message}). ${goesOn}`);
    });
    const hasEnded = now.lastVersion > lastVersion;
    if (hasEnded && now.lastOutcome === 'abandoned')
      throw new Error(`the change was abandoned, and no key has moved: ${now.lastReason}`);
    // The next change can begin only when the slot of a removed group is free, which takes a moment.
    if (hasEnded && (!now.isUnderWay || now.obstacle !== '' || isChangingKeys(now))) return;
    const line = progressWords(now);
    const isNewStep = line.split(':')[0] !== said.split(':')[0];
    if (line !== said && (isNewStep || Date.now() - saidAt >= PRINT_MS)) {
      say(line);
      [said, saidAt] = [line, Date.now()];
    }
    if (Date.now() > until) throw new Error(`the change has not ended after ${seconds} s. ${goesOn}`);
  }
}
