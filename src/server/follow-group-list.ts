/**
 * Keeps a server in step with the list of key groups, which can change while it runs. `linearizable-keys` always shows
 * the list in effect, so that `CONFIG REWRITE` brings a configuration file up to date.
 */
import { KeyGroups } from '../ring/key-groups.ts';
import type { GrammeServer } from './server.ts';

export function followGroupList({ config, store, listChanges, log, history, allKeys }: GrammeServer): void {
  const { keys } = store;
  const configured = new KeyGroups(config.get('linearizable-keys')).text;
  if (configured !== keys.groups.text) {
    log.warn(
      { configured, list: keys.groups.text },
      "linearizable-keys differs from the cluster's list of groups, which was changed online and stays in effect. Run CONFIG REWRITE, or update the configuration",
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
