/** Collects the entries of all command families for the command table. */

import { aclCommands } from './admin/acl.ts';
import { adminCommands } from './admin/admin.ts';
import { introspectionCommands } from './admin/command.ts';
import { configCommands } from './admin/config.ts';
import { debugCommands } from './admin/debug.ts';
import { hotkeysCommands } from './admin/hotkeys.ts';
import { infoCommands } from './admin/info.ts';
import { monitoringCommands } from './admin/monitoring.ts';
import { bloomCommands } from './bloom/bloom.ts';
import { clusterCommands } from './cluster/cluster.ts';
import { dynamoCommands } from './cluster/dynamo.ts';
import { sentinelCommands } from './cluster/sentinel.ts';
import { blockingCommands } from './collections/blocking.ts';
import { geoCommands } from './collections/geo.ts';
import { hashDeadlineCommands } from './collections/hash-expiry.ts';
import { hashCommands } from './collections/hashes.ts';
import { listCommands } from './collections/lists.ts';
import { setCommands } from './collections/sets.ts';
import { zsetRangeCommands } from './collections/zset-ranges.ts';
import { zsetUnionCommands } from './collections/zset-unions.ts';
import { zsetCommands } from './collections/zsets.ts';
import { clientCommands } from './connection/client.ts';
import { connectionCommands } from './connection/connection.ts';
import { pubsubCommands } from './connection/pubsub.ts';
import type { CommandSpec } from './core/command.ts';
import { jsonCommands } from './json/json.ts';
import { dumpCommands } from './keys/dump.ts';
import { expireCommands } from './keys/expire.ts';
import { keyCommands } from './keys/keys.ts';
import { readPartCommands } from './keys/read-parts.ts';
import { scanCommands } from './keys/scan.ts';
import { sortCommands } from './keys/sort.ts';
import { scriptingCommands } from './scripting/eval.ts';
import { functionCommands } from './scripting/functions.ts';
import { transactionCommands } from './scripting/transactions.ts';
import { searchCommands } from './search/search.ts';
import { streamDeletionCommands } from './streams/deletions.ts';
import { streamGroupCommands } from './streams/groups.ts';
import { streamInfoCommands } from './streams/info.ts';
import { streamPendingCommands } from './streams/pending.ts';
import { streamProducerCommands } from './streams/producers.ts';
import { streamCommands } from './streams/streams.ts';
import { bitCommands } from './strings/bits.ts';
import { conditionCommands } from './strings/conditions.ts';
import { counterCommands } from './strings/counters.ts';
import { hyperLogLogCommands } from './strings/hyperloglogs.ts';
import { increxCommand } from './strings/increx.ts';
import { lcsCommands } from './strings/lcs.ts';
import { multiStringCommands } from './strings/multi-strings.ts';
import { stringCommands } from './strings/strings.ts';

const FAMILIES: CommandSpec[] = [
  ...aclCommands,
  ...adminCommands,
  ...bitCommands,
  ...blockingCommands,
  ...bloomCommands,
  ...clientCommands,
  ...clusterCommands,
  ...conditionCommands,
  ...configCommands,
  ...connectionCommands,
  ...counterCommands,
  ...debugCommands,
  ...dumpCommands,
  ...dynamoCommands,
  ...expireCommands,
  ...geoCommands,
  ...functionCommands,
  ...hashCommands,
  ...hashDeadlineCommands,
  ...hotkeysCommands,
  ...hyperLogLogCommands,
  increxCommand,
  ...infoCommands,
  ...introspectionCommands,
  ...jsonCommands,
  ...keyCommands,
  ...lcsCommands,
  ...listCommands,
  ...monitoringCommands,
  ...multiStringCommands,
  ...pubsubCommands,
  ...scanCommands,
  ...searchCommands,
  ...sortCommands,
  ...setCommands,
  ...streamCommands,
  ...scriptingCommands,
  ...sentinelCommands,
  ...streamDeletionCommands,
  ...streamGroupCommands,
  ...streamInfoCommands,
  ...streamPendingCommands,
  ...streamProducerCommands,
  ...stringCommands,
  ...transactionCommands,
  ...zsetCommands,
  ...zsetRangeCommands,
  ...zsetUnionCommands,
];

export const COMMANDS: CommandSpec[] = FAMILIES.concat(readPartCommands(FAMILIES));
