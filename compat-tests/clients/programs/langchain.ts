// LangGraph's checkpoints and store, and LangChain's vector stores. The embeddings are made up: they count a few words.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { Annotation, Command, END, interrupt, START, StateGraph } from '@langchain/langgraph';
import { RedisSaver } from '@langchain/langgraph-checkpoint-redis';
import { ShallowRedisSaver } from '@langchain/langgraph-checkpoint-redis/shallow';
import { RedisStore } from '@langchain/langgraph-checkpoint-redis/store';
import { FluentRedisVectorStore, Num, RedisVectorStore, type RedisVectorStoreConfig, Tag } from '@langchain/redis';
import { createClient } from 'redis4';
import { laterTest } from '../../../src/sim/effort.ts';
import { onEveryShape, urlOf } from './targets.ts';

const TOPICS = ['tea', 'rain', 'train'];
const embed = (text: string) => TOPICS.map((topic) => 0.1 + text.split(' ').filter((word) => word === topic).length);
const embeddings = {
  embedQuery: async (text: string) => embed(text),
  embedDocuments: async (texts: string[]) => texts.map(embed),
};
const NOTES = [
  { pageContent: 'green tea', metadata: { kind: 'food', year: 2020 } },
  { pageContent: 'tea in the rain', metadata: { kind: 'day-trip', year: 2022 } },
  { pageContent: 'a night train', metadata: { kind: 'day-trip', year: 2024 } },
];

const State = Annotation.Root({ said: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) });
const graph = new StateGraph(State)
  .addNode('draft', () => ({ said: ['draft'] }))
  .addNode('review', () => ({ said: [interrupt<string, string>('is it good?')] }))
  .addEdge(START, 'draft')
  .addEdge('draft', 'review')
  .addEdge('review', END);

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const item of items) list.push(item);
  return list;
}

onEveryShape('LangGraph and LangChain', (target) => {
  async function connect(t: TestContext) {
    const client = await createClient({ url: urlOf(target) }).connect();
    t.after(() => client.quit());
    return client;
  }

  for (const Saver of [RedisSaver, ShallowRedisSaver])
    laterTest(`${Saver.name} lets a graph go on at another node`, async (t) => {
      const [one, other] = [await Saver.fromUrl(urlOf(target)), await Saver.fromUrl(urlOf(target.others[0]))];
      t.after(() => Promise.all([one.end(), other.end()]));
      // without its index a saver would quietly list keys
      assert.ok((await (await connect(t)).ft._list()).includes('checkpoints'));
      // the shallow saver may overwrite a checkpoint with the one before it while a graph runs, also on Redis
      const durability = Saver === RedisSaver ? 'async' : 'exit';
      const thread = { configurable: { thread_id: 'talk-1' }, durability } as const;
      await graph.compile({ checkpointer: one }).invoke({ said: ['hello'] }, thread);
      const { said } = await graph.compile({ checkpointer: other }).invoke(new Command({ resume: 'yes' }), thread);
      assert.deepEqual(said, ['hello', 'draft', 'yes']);

      const steps = async (filter: object) =>
        (await all(one.list(Saver === RedisSaver ? thread : {}, { filter } as object)))
          .map((x) => x.metadata!.step)
          .sort();
      assert.deepEqual(await steps({ source: 'loop' }), Saver === RedisSaver ? [0, 1, 2] : [2]);
      assert.deepEqual(await steps({ step: 2 }), [2]);
      await other.deleteThread('talk-1');
      assert.deepEqual(await steps({}), []);
    });

  laterTest('the store finds memories by name and by meaning', async (t) => {
    const store = await RedisStore.fromConnString(urlOf(target), { index: { dims: 3, embed: embeddings } });
    t.after(() => store.close());
    const ada = ['users', 'ada-1815'];
    await store.put(ada, 'note:0', { text: 'to be replaced' });
    for (const [i, { pageContent, metadata }] of NOTES.entries())
      await store.put(ada, `note:${i}`, { text: pageContent, ...metadata });
    await store.put(['teams'], 'note:0', { text: 'train' });

    const keys = async (options: Parameters<RedisStore['search']>[1]) =>
      (await store.search(['users'], options)).map(({ key }) => key);
    assert.equal((await store.get(ada, 'note:0'))?.value.text, 'green tea');
    assert.deepEqual(await keys({ filter: { year: { $gt: 2020 } } }), ['note:2', 'note:1']);
    assert.deepEqual(await keys({ query: 'tea', limit: 2 }), ['note:0', 'note:1']);
    assert.deepEqual(await keys({ query: 'train', similarityThreshold: 0.99 }), ['note:2']);
    assert.deepEqual(await store.listNamespaces(), [['teams'], ada]);
    await store.delete(ada, 'note:1');
    assert.equal(await store.get(ada, 'note:1'), null);
    const { totalDocuments, vectorDocuments, indexInfo } = await store.getStatistics();
    assert.deepEqual([totalDocuments, vectorDocuments, indexInfo?.['numDocs']], [3, 3, 3]);
  });

  laterTest('the vector store finds the nearest texts', async (t) => {
    const redisClient = await connect(t);
    const config = {
      redisClient,
      indexName: 'notes',
      customSchema: { kind: { type: 'TAG' }, year: { type: 'NUMERIC' } },
    };
    const store = new RedisVectorStore(embeddings, config as unknown as RedisVectorStoreConfig);
    // it numbers its keys by what FT.INFO counts
    for (const note of NOTES) await store.addDocuments([note]);
    const [[first, distance], [second]] = await store.similaritySearchWithScore('tea', 2);
    assert.deepEqual([first.metadata, distance, second.pageContent], [NOTES[0].metadata, 0, 'tea in the rain']);
    const filter = { kind: ['day-trip', 'work'], year: { min: 2023 } };
    const found = await store.similaritySearchVectorWithScoreAndMetadata(embed('tea'), 3, filter);
    assert.deepEqual(
      found.map(([note]) => note.pageContent),
      ['a night train'],
    );
    await store.delete({ deleteAll: true });
    assert.deepEqual([await store.checkIndexExists(), await redisClient.keys('*')], [false, []]);
  });

  laterTest('the fluent vector store filters', async (t) => {
    const store = await FluentRedisVectorStore.fromDocuments(NOTES, embeddings, {
      redisClient: (await connect(t)) as unknown as RedisVectorStoreConfig['redisClient'],
      indexName: 'notes',
      customSchema: [
        { name: 'kind', type: 'tag' },
        { name: 'year', type: 'numeric' },
      ],
    });
    const found = await store.similaritySearch('train', 3, Tag('kind').ne('day-trip').or(Num('year').gt(2022)));
    assert.deepEqual(
      found.map((note) => note.pageContent),
      ['a night train', 'green tea'],
    );
  });
});
