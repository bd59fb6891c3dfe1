// Redis OM: objects as JSON documents or hashes, found by their fields.

import assert from 'node:assert/strict';
import { createClient as createLatest } from 'redis';
import { type RedisConnection, Repository, Schema, type Search } from 'redis-om';
import { createClient } from 'redis4';
import { cases, tieredTest } from '../../../src/sim/effort.ts';
import { onEveryShape, urlOf } from './targets.ts';

const FIELDS = {
  maker: { type: 'string' },
  story: { type: 'text', sortable: true },
  price: { type: 'number', sortable: true },
  colors: { type: 'string[]' },
  sold: { type: 'boolean' },
  made: { type: 'date' },
  shop: { type: 'point' },
} as const;

const [PARIS, OSLO] = [
  { longitude: 2.35, latitude: 48.85 },
  { longitude: 10.75, latitude: 59.91 },
];
const BIKES = {
  a: { maker: 'Vélo & Co.', story: 'A light bike for the city', price: 300, colors: ['red', 'dark blue'], shop: PARIS },
  b: { maker: 'Fjell', story: 'Heavy mountain bike, with a light', price: 900.5, colors: ['red'], shop: OSLO },
  c: { maker: 'Fjell', story: 'Folds for the train', price: 650, sold: true, made: new Date('2024-05-01') },
};

onEveryShape('search with node-redis', (target) => {
  for (const RESP of [2, 3] as const)
    tieredTest(`reads the replies of RESP${RESP}`, async (t) => {
      const client = await createLatest({ url: urlOf(target), RESP }).connect();
      t.after(() => client.close());
      await client.ft.create('bikes', { price: 'NUMERIC' });
      await client.hSet('a', { price: 3 });
      const { total, documents } = await client.ft.search('bikes', '@price>2');
      assert.deepEqual([total, documents[0].id, { ...documents[0].value }], [1, 'a', { price: '3' }]);
      const { num_docs, attributes } = await client.ft.info('bikes');
      assert.deepEqual([num_docs, attributes[0]['type'], await client.ft._list()], [1, 'NUMERIC', ['bikes']]);
    });

  for (const RESP of [2, 3] as const)
    tieredTest(`aggregates, reads a cursor and gets scores in RESP${RESP}`, async (t) => {
      const client = await createLatest({ url: urlOf(target), RESP }).connect();
      t.after(() => client.close());
      await client.ft.create('bikes', { maker: 'TAG', story: 'TEXT', price: 'NUMERIC' });
      for (const [key, { maker, story, price }] of Object.entries(BIKES))
        await client.hSet(key, { maker, story, price });
      const rowsOf = ({ results }: { results: object[] }) => results.map((row) => ({ ...row }));

      const sums = await client.ft.aggregate('bikes', '*', {
        STEPS: [
          { type: 'GROUPBY', properties: '@maker', REDUCE: { type: 'SUM', property: '@price', AS: 'sum' } },
          { type: 'SORTBY', BY: { BY: '@sum', DIRECTION: 'DESC' }, MAX: 1 },
        ],
      });
      assert.deepEqual(rowsOf(sums), [{ maker: 'Fjell', sum: '1550.5' }]);

      const first = await client.ft.aggregateWithCursor('bikes', '*', { LOAD: '@price', COUNT: 2 });
      const last = await client.ft.cursorRead('bikes', first.cursor);
      assert.deepEqual([rowsOf(first), rowsOf(last)], [[{ price: '300' }, { price: '900.5' }], [{ price: '650' }]]);
      assert.equal(Number(last.cursor), 0);

      const { documents } = await client.ft.search('bikes', 'light', { WITHSCORES: true, SCORER: 'DOCSCORE' });
      assert.deepEqual(
        documents.map(({ id, score, value }) => [id, score, value['price']]),
        [
          ['a', 1, '300'],
          ['b', 1, '900.5'],
        ],
      );
    });
});

onEveryShape('Redis OM', (target) => {
  for (const dataStructure of new Set(cases<'JSON' | 'HASH'>(['JSON'], ['JSON', 'HASH'])))
    tieredTest(`saves and finds objects as ${dataStructure}`, async (t) => {
      const open = async (url: string) => {
        const client = await createClient({ url }).connect();
        t.after(() => client.quit());
        return new Repository(new Schema('bike', FIELDS, { dataStructure }), client as unknown as RedisConnection);
      };
      const [bikes, elsewhere] = [await open(urlOf(target)), await open(urlOf(target.others[0]))];
      await bikes.save('a', BIKES.a);
      await bikes.createIndex();
      await elsewhere.createIndex();
      await bikes.save('b', BIKES.b);
      await bikes.save('c', BIKES.c);

      const where = (field: keyof typeof FIELDS) => elsewhere.search().where(field);
      const finds = async (ids: string, search: Pick<Search, 'returnAllIds'>) =>
        assert.equal((await search.returnAllIds()).join(''), ids);
      await finds('a', where('maker').eq('vélo & co.'));
      await finds('a', where('maker').not.eq('Fjell'));
      await finds('bc', where('maker').eq('*jel*'));
      await finds('c', where('price').gt(300).and('price').lte(650));
      await finds('ac', where('colors').containsOneOf('dark blue', 'green').or('sold').true());
      await finds('c', where('made').after('2024-01-01'));
      await finds('ab', where('story').matches('the light bike'));
      await finds('a', where('story').matchesExactly('light bike'));
      await finds('b', where('story').matches('mount*'));
      await finds('c', where('story').matches('trein', { fuzzyMatching: true }));
      await finds(
        'b',
        where('shop').inRadius((circle) => circle.origin(10.7, 59.9).radius(20).kilometers),
      );
      await finds('bca', bikes.search().sortDescending('price'));
      await finds('acb', bikes.search().sortAscending('story'));
      assert.deepEqual(Object.fromEntries(Object.entries((await bikes.search().return.min('price'))!)), BIKES.a);

      await bikes.save({ ...(await bikes.fetch('a')), maker: 'Fjell' });
      await bikes.remove('b');
      await finds('ac', where('maker').eq('Fjell'));

      const prices = Array.from({ length: 95 }, (_, i) => i);
      await Promise.all(prices.map((price) => bikes.save({ price })));
      const paged = await where('price').lt(100).sortAscending('price').return.all();
      assert.deepEqual(
        paged.map((bike) => bike['price']),
        prices,
      );
      assert.equal(await bikes.search().return.count(), 97);
      await bikes.dropIndex();
      await assert.rejects(elsewhere.search().return.count(), /no such index/);
    });
});
