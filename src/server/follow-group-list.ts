/**
 * Keeps a server in step with the list of key groups, which can change while it runs. `linearizable-keys` always shows
 * the list in effect, so that `CONFIG REWRITE` brings a configuration file up to date.
 */
import { textOf } from '../config/file-text.ts';
import { KeyGroups } from '../ring/key-groups.ts';
import type { GrammeServer } from './server.ts';

/** Returns the tool's commands that add or remove the prefixes which `list` has and `other` lacks. */
function commandsFor(verb: string, list: KeyGroups, other: KeyGroups): string[] {
  return list.list.flatMap(({ name, prefixes }) => {
    const more = prefixes.filter((prefix) => !other.named(name)?.prefixes.includes(prefix));
    const words = [name, ...more.map((prefix) => (prefix === '' ? '*' : textOf(prefix)))].map(shellWord);
    return more.length === 0 ? [] : `gramme group ${verb} ${words.join(' ')}`;
  });
}

const shellWord = (word: string) => (/^[\w:./@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

export function followGroupList({ config, store, listChanges, log, history, allKeys }: GrammeServer): void {
  const { keys } = store;
  const configured = new KeyGroups(config.get('linearizable-keys'));
  if (configured.text !== keys.groups.text) {
    const commands = [
      ...commandsFor('remove', keys.groups, configured),
      ...commandsFor('add', configured, keys.groups),
    ];
    log.warn(
      { configured: configured.text, list: keys.groups.text, commands: commands.join('; ') },
      "linearizable-keys differs from the cluster's list of groups, which was changed online and stays in effect. Run CONFIG REWRITE, or update the configuration. To get the configured list instead, run these commands",
    );
    config.reflect('linearizable-keys', keys.groups.text);
  }
  store.regrouper.onSwitch.push((partitions) => {
    config.reflect('linearizable-keys', keys.groups.text);
    // Keys may have moved on other nodes only, unless this node is alone.
    if (partitions.size > 0 || !allKeys.isAlone) allKeys.openCursors.onKeysMoved();
  });
  listChanges.ended.add(({ goal, why }) => {
    if (why === null) log.info({ list: goal }, 'the list of groups has changed');
    else log.warn({ list: goal, why }, 'a change of the list of groups was abandoned, and has changed nothing');
    const what = why === null ? 'has changed' : `is unchanged, because a change was abandoned: ${why}`;
    history.note('group', `the list of groups ${what}`);
  });
}
