// @isolation simulated
/**
 * Tests on whole servers that the runs of a script which are undone leave no trace. Each step is taken on two keys. One
 * of them also gets scripts that are refused, and its other scripts run twice. Both keys must give the same replies,
 * the same keyspace events and the same search results, through every node.
 */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { FILLS, KEY_WRITES, readsOf, WRITES } from '../../commands/typed-lines.ts';
import { cases, scaled, scaledTest } from '../../effort.ts';
import { SearchClient } from '../../scenes/search-client.ts';
import { CALM } from '../../world/network.ts';
import { SeededRandom } from '../../world/random.ts';

/** Runs the commands in its arguments, each of which has blanks between its words, and then the code that follows. */
const SCRIPT = `local replies = {}
  for i, line in ipairs(ARGV) do
    local words = {}
    for word in line:gmatch('%S+') do words[#words + 1] = word end
    local reply = redis.pcall(unpack(words))
    replies[i] = type(reply) == 'table' and reply.err and 'error' or reply
  end
  `;
/** A key of a group can't be used beside other keys. */
const REFUSED = `${SCRIPT} redis.call('GET', 'group:k')`;
/** Unnamed keys are fetched from their coordinators, and on a single node from disk. */
const RUN_AGAIN = `${SCRIPT} for i = 1, 8 do redis.call('GET', 'cold:' .. i) end return replies`;
const RUN_ONCE = `${SCRIPT} return replies`;

/** The two keys of a step. They have the same slot, and so the same coordinator. */
const [PLAIN, UNDONE] = ['{t}plain:', '{t}undone:'];
/** The short TTL is longer here, so that both keys have expired or neither has, however long their commands take. */
const TTL_MS = 3000;

const on = (prefix: string, line: string) =>
  line.replace(/ ([kj])(?= |$)/g, ` ${prefix}$1`).replace(/ 900\b/, ` ${TTL_MS}`);
const script = (source: string, prefix: string, lines: readonly string[]) => [
  'EVAL',
  source,
  '2',
  `${prefix}k`,
  `${prefix}j`,
  ...lines.map((line) => on(prefix, line)),
];
/** Leaves out what differs between the two keys: their names, and the ms of their expiry times. */
const masked = (reply: unknown) =>
  JSON.stringify(reply)
    .replace(/\{t\}\w+:/g, '')
    .replace(/\b17\d{11}\b/g, 'time');

async function play(nodes: number, type: string, steps: number): Promise<void> {
  const random = new SeededRandom(nodes);
  const settings = [
    ['notify-keyspace-events', 'KAnoc'],
    ['linearizable-keys', 'group', 'group:'],
  ];
  const cluster = new SimCluster({ seed: nodes, nodes, partitions: 8, settings });
  cluster.network.faults = CALM;
  await cluster.play(async () => {
    await cluster.time.sleep(1000);
    const clients = cluster.machines.map((machine) => new SearchClient(cluster, machine));
    let undoneRuns = 0;
    for (const { server } of cluster.machines) {
      const { undo, undoLog } = server!.keys;
      const undoFailedCommand = undo.undoFailedCommand.bind(undo);
      undo.undoFailedCommand = () => {
        if (undoLog.latest !== null) undoneRuns++;
        undoFailedCommand();
      };
    }
    const events: string[] = [];
    const listener = cluster.client();
    listener.onMessage = (message) => events.push((message as string[]).slice(2).join(' '));
    await listener.call(cluster.machines[0].address, ['PSUBSCRIBE', '__keyspace@0__:{t}*'], 1000);
    await clients[0].run(
      ...Array.from({ length: 8 }, (_, i) => `SET cold:${i + 1} v`),
      ...[PLAIN, UNDONE].map((prefix) => `FT.CREATE ${prefix}index PREFIX 1 ${prefix} SCHEMA a NUMERIC b NUMERIC`),
    );
    // Replies to DSET and DDEL have tokens, which depend on the key's name.
    const writes = [...WRITES[type], ...WRITES[type], ...KEY_WRITES].filter((line) => !/^D(SET|DEL)/.test(line));
    const someLines = () => Array.from({ length: 1 + random.int(3) }, () => random.pick(writes));
    const assertSame = async (client: SearchClient, lines: readonly string[], what: string) => {
      const replies = await client.pipeline(
        ...[PLAIN, UNDONE].flatMap((prefix) => lines.map((line) => on(prefix, line).replace('@', prefix))),
      );
      assert.equal(masked(replies.slice(lines.length)), masked(replies.slice(0, lines.length)), what);
    };
    // The first write of each type creates the key, so that the scripts find something to change.
    await assertSame(clients[0], [FILLS[type] ?? WRITES[type][0]], 'the first write');

    const history: string[] = [];
    for (let step = 0; step < steps; step++) {
      const client = random.pick(clients);
      const [refused, lines] = [someLines(), someLines()];
      history.push(`refused: ${refused.join(', ')}; run: ${lines.join(', ')}`);
      if (nodes === 1) await client.run('DEBUG RELOAD');
      if (nodes > 1) await client.fails(script(REFUSED, UNDONE, refused), /CROSSSLOT/);
      const [again, once] = await client.pipeline(script(RUN_AGAIN, UNDONE, lines), script(RUN_ONCE, PLAIN, lines));
      assert.equal(masked(again), masked(once), history.join('\n'));
      const reads = [...readsOf('k'), ...readsOf('j'), 'FT.SEARCH @index * SORTBY a'];
      await assertSame(random.pick(clients), reads, history.join('\n'));
      // Every short TTL ends during this wait. In a cluster the key then stays hidden for some seconds.
      if ([...refused, ...lines].some((line) => line.includes(' 900'))) await cluster.time.sleep(TTL_MS + 500);
    }
    await cluster.time.sleep(10_000);
    for (const key of ['k', 'j']) {
      const [plain, undone] = [PLAIN, UNDONE].map((prefix) =>
        events.filter((event) => event.includes(`${prefix}${key} `)).map(masked),
      );
      assert.deepEqual(undone, plain, history.join('\n'));
    }
    assert.ok(events.length > 0 && undoneRuns > 0, `${events.length} events, and ${undoneRuns} undone runs that wrote`);
    for (const copies of (await cluster.copies([`${UNDONE}k`, `${UNDONE}j`])).values())
      for (const { state } of copies) assert.equal(state, copies[0].state);
    await cluster.stopAll();
  });
}

for (const nodes of [1, 3])
  for (const type of cases(['hash with field TTLs'], Object.keys(WRITES)))
    scaledTest(`${nodes} nodes: undone runs of scripts on a ${type} leave no trace`, () =>
      play(nodes, type, scaled(6, 12, 200)),
    );
