/**
 * Measures the cluster of `gramme init` beside a system that also has a write on two disks before it replies: a primary
 * with two replicas under `appendfsync always`, whose client sends `WAIT 1` behind each write. Both use TLS. The primary
 * still promises less, because nobody confirms its reads, and a failover may choose the replica that lacks a write.
 * The second opponent is etcd, which promises more: all its keys are linearizable, as only those of a group are here.
 */
import assert from 'node:assert/strict';
import type { Etcd3 } from 'etcd3';
import type { Redis } from 'ioredis';
import { startEtcd } from './etcd.ts';
import { CONNECTIONS, compare, KEYS, UNLOCK, VALUE, withFirstCluster } from './first-cluster.ts';
import { peerName } from './servers.ts';
import { machine, markdown, type Row, thousands } from './table.ts';

const CROWD = 64;
const PAGES = 200;
const PAGE = 'p'.repeat(16 * 1024);

/** One worker's view of a system. A write resolves when it is on two disks. */
interface Store {
  get(key: string): Promise<string | null>;
  set(key: string, value: string): Promise<unknown>;
  /** Takes a lock and releases it, unless another worker has it. */
  lock(key: string): Promise<unknown>;
}

type Write = (command: string, ...args: (string | number)[]) => Promise<unknown>;

const storeOf = (reader: Redis, write: Write): Store => ({
  get: (key) => reader.get(key),
  set: (key, value) => write('SET', key, value, 'EX', 3600),
  lock: async (key) => (await write('SET', key, 'owner', 'PX', 30_000, 'NX')) && write('EVAL', UNLOCK, 1, key, 'owner'),
});

/** `WAIT` blocks its connection, so each worker needs one of its own. */
const withWait =
  (own: Redis): Write =>
  async (command, ...args) => {
    const [[error, reply], [, copies]] = (await own
      .pipeline()
      .call(command, ...args)
      .wait(1, 0)
      .exec())!;
    assert.ok(error === null && Number(copies) >= 1);
    return reply;
  };

/** etcd's keys get no TTL, because each would take a further request for its lease. */
const storeOfEtcd = (etcd: Etcd3): Store => ({
  get: (key) => etcd.get(key).string(),
  set: (key, value) => etcd.put(key).value(value).exec(),
  lock: async (key) =>
    (await etcd.if(key, 'Create', '==', 0).then(etcd.put(key).value('owner')).commit()).succeeded &&
    etcd.if(key, 'Value', '==', 'owner').then(etcd.delete().key(key)).commit(),
});

const LOADS: [name: string, work: (store: Store, n: number) => Promise<unknown>][] = [
  ['`GET`', async (store, n) => assert.equal(await store.get(`key:${n}`), VALUE)],
  ['`GET` of 16 KB', async (store, n) => assert.equal(await store.get(`page:${n % PAGES}`), PAGE)],
  ['`SET`', (store, n) => store.set(`key:${n}`, VALUE)],
  ['a lock and its release', (store, n) => store.lock(`lock:${n}`)],
];

export function equalPromiseTable(rounds: number): Promise<string> {
  return withFirstCluster(async ([openOurs, openTheirs], scope) => {
    const etcd = await startEtcd(scope);
    const [ours, theirs] = [Array.from({ length: CONNECTIONS }, openOurs), Array.from({ length: CROWD }, openTheirs)];
    const systems = [
      ours.map((client) => storeOf(client, (...words) => client.call(...words))),
      theirs.map((own, i) => storeOf(theirs[i % CONNECTIONS], withWait(own))),
      Array.from({ length: CONNECTIONS }, etcd.open).map(storeOfEtcd),
    ];
    for (const stores of systems) {
      for (let n = 0; n < KEYS; n++) await stores[0].set(`key:${n}`, VALUE);
      for (let n = 0; n < PAGES; n++) await stores[0].set(`page:${n}`, PAGE);
    }
    const rows: Row[] = [];
    // The crowd comes first, so that the code is compiled for the lone worker.
    for (const atOnce of [CROWD, 1])
      for (const [name, work] of LOADS)
        rows.push([
          `${name}, ${atOnce === 1 ? 'one at a time' : `${atOnce} at once`}`,
          ...(await compare(systems, work, atOnce, rounds)),
        ]);
    const how = `${thousands(KEYS)} keys of ${VALUE.length} bytes; the middle of ${rounds} warm rounds`;
    return markdown(
      rows,
      [`${machine()}; ${how}`],
      ['', 'Gramme', `${peerName()} with \`WAIT 1\``, 'ratio', etcd.name, 'ratio'],
    );
  });
}
