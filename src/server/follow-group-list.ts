/**
 * Keeps a server in step with the list of key groups, which can change while it runs. `linearizable-keys` and
 * `colocated-keys` always show the list in effect, so that `CONFIG REWRITE` brings a configuration file up to date.
 */

import { shellWord } from '../base/logged-text.ts';
import { commandFor } from '../cluster/colocation/colocator.ts';
import { textOf } from '../config/file-text.ts';
import { KeyGroups } from '../ring/key-groups.ts';
import { listAtEnd } from '../ring/key-move.ts';
import type { GrammeServer } from './server.ts';

/** Returns the tool's commands that add or remove the prefixes which `list` has and `other` lacks. */
function commandsFor(verb: string, list: KeyGroups, other: KeyGroups): string[] {
  return list.list.flatMap(({ name, prefixes }) => {
    const more = prefixes.filter((prefix) => !other.named(name)?.prefixes.includes(prefix));
    const words = [name, ...more.map((prefix) => (prefix === '' ? '*' : textOf(prefix)))].map(shellWord);
    return more.length === 0 ? [] : `gramme group ${verb} ${words.join(' ')}`;
  });
}

/**
 * Colocates the prefixes of the node's configuration that the cluster lacks, as soon as the list can change. So a
 * rolling restart applies a new line, and an outdated file undoes nothing.
 */
function colocateConfigured({ config, store, listChanges, log }: GrammeServer): void {
  const configured = config.list('colocated-keys');
  const isSpread = (prefix: string) => listChanges.spread.includes(prefix);
  if (configured.some(isSpread))
    log.warn(
      { command: commandFor('colocate', configured.filter(isSpread)) },
      'colocated-keys has prefixes that were spread by hand, and stay spread. Remove them from the configuration, or run this command',
    );
  if (configured.length === 0) return;
  listChanges.keepAsking(() => {
    const { groups } = store.keys;
    const missing = configured.filter((prefix) => !groups.colocation.covers(prefix) && !isSpread(prefix));
    return groups.withColocation(groups.colocation.with(missing));
  });
}

export function followGroupList(server: GrammeServer): void {
  const { config, store, listChanges, log, history, allKeys } = server;
  const { keys } = store;
  const configured = new KeyGroups(config.get('linearizable-keys'));
  if (configured.text !== keys.groups.groupsText) {
    const commands = [
      ...commandsFor('remove', keys.groups, configured),
      ...commandsFor('add', configured, keys.groups),
    ];
    log.warn(
      { configured: configured.text, list: keys.groups.groupsText, commands: commands.join('; ') },
      "linearizable-keys differs from the cluster's list of groups, which was changed online and stays in effect. Run CONFIG REWRITE, or update the configuration. To get the configured list instead, run these commands",
    );
  }
  colocateConfigured(server);
  const reflect = () => {
    config.reflect('linearizable-keys', keys.groups.groupsText);
    config.reflect('colocated-keys', keys.groups.colocation.prefixes.join(' '));
  };
  reflect();
  store.regrouper.onSwitch.push((partitions) => {
    reflect();
    // Keys may have moved on other nodes only, unless this node is alone.
    if (partitions.size > 0 || !allKeys.isAlone) allKeys.openCursors.onKeysMoved();
  });
  listChanges.ended.add(({ goal, why }) => {
    const list = listAtEnd(goal);
    if (why === null) log.info({ list }, 'the list of groups has changed');
    else log.warn({ list, why }, 'a change of the list of groups was abandoned, and has changed nothing');
    const what = why === null ? 'has changed' : `is unchanged, because a change was abandoned: ${why}`;
    history.note('group', `the list of groups ${what}`);
  });
}
