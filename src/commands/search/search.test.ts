// @isolation simulated
/**
 * Tests the search commands on a single node: replies, syntax, limits, rights, and each way in which a key can change.
 */
import assert from 'node:assert/strict';
import { cases, longTest, scaledTest, test } from '../../sim/effort.ts';
import { playSearch, SearchClient } from '../../sim/scenes/search-client.ts';

const VECTOR = 'VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC';
const CREATE = `FT.CREATE i PREFIX 1 d SCHEMA t TAG n NUMERIC w TEXT v ${VECTOR} L2`;
const floats = (...list: number[]) => Buffer.from(new Float32Array(list).buffer);
const search = (query: string, options = 'DIALECT 2') => ['FT.SEARCH', 'i', query, ...options.split(' ')];
const many = (count: number, line: (i: number) => string) => Array.from({ length: count }, (_, i) => line(i));

test('replies have the fields that are asked for', () =>
  playSearch({}, async (c) => {
    await c.run(CREATE, 'HSET d1 t a n 2 x y', 'HSET d2 n 1', 'HSET d3 n none');
    assert.deepEqual(await c.run('FT.SEARCH i * SORTBY n'), [2, 'd2', ['n', '1'], 'd1', 'n 2 t a x y'.split(' ')]);
    assert.deepEqual(await c.run('FT.SEARCH i * RETURN 4 x AS z t'), [2, 'd1', ['z', 'y', 't', 'a'], 'd2', []]);
    assert.deepEqual(await c.run('FT.SEARCH i * RETURN 0 INKEYS 3 d2 d2 d3'), [1, 'd2']);
    assert.match(
      String(await c.run('FT.INFO i')),
      /num_docs,2,.*hash_indexing_failures,1,.*stemming,english,ranking,BM25STD,vector_search,exact$/,
    );
    const text = '{"a":["x,y","z"],"n":1.0}';
    await c.run('FT.CREATE j ON JSON SCHEMA $.a[*] AS a TAG $.n AS n NUMERIC', `JSON.SET k $ ${text}`);
    assert.deepEqual(await c.run('FT.SEARCH j @a:{x\\,y} SORTBY n'), [1, 'k', ['n', '1.0', '$', text]]);
    assert.deepEqual(await c.run('FT.SEARCH j * RETURN 3 a $.n no'), [1, 'k', ['a', 'x,y', '$.n', '1.0']]);
    assert.deepEqual(await c.run('FT.SEARCH j * RETURN 1 a DIALECT 3'), [1, 'k', ['a', '["x,y","z"]']]);
    assert.deepEqual(await c.run('JSON.NUMINCRBY k $.n 2', 'FT.SEARCH j @n:[3] NOCONTENT'), [1, 'k']);
    assert.deepEqual(await c.run('FT._LIST'), ['i', 'j']);
  }));

test('each metric gives its distance', () =>
  playSearch({}, async (c) => {
    await c.run(['HSET', 'd', 'v', floats(0, 2)], ['HSET', 'short', 'v', floats(1)], 'HSET none x y');
    for (const [metric, distance] of Object.entries({ L2: '13', IP: '-7', COSINE: '0.20000000298' })) {
      const knn = search('*=>[KNN $k @v $v]=>{$YIELD_DISTANCE_AS: far}', 'DIALECT 2 RETURN 1 far PARAMS 4 k 5 v');
      await c.run(`FT.CREATE i SCHEMA v ${VECTOR} ${metric}`);
      assert.deepEqual(await c.run([...knn, floats(3, 4)]), [1, 'd', ['far', distance]]);
      await c.fails([...knn, floats(3, Number.NaN)], /2 finite numbers/);
      await c.run('FT.DROPINDEX i');
    }
  }));

test('words, tags and dialects', () =>
  playSearch({}, async (c) => {
    await c.run(
      'FT.CREATE i SCHEMA t TAG INDEXEMPTY INDEXMISSING w TEXT u TEXT',
      ['HSET', 'a', 't', 'New York , voilà', 'w', 'The ÉTÉ of red-wine'],
      ['HSET', 'b', 't', '', 'w', 'red', 'u', 'wine e\\-mail'],
      ['HSET', 'c', 'w', 'wines'],
    );
    await c.finds('@t:{ new york } @t:{VOILÀ} été', 'a');
    await c.finds('the wine', 'c a b');
    assert.deepEqual(await c.run(search('the wine', 'NOCONTENT VERBATIM')), [2, 'a', 'b']);
    await c.finds('the', '');
    await c.finds('e\\-mail', 'b');
    await c.finds('@w:red wine', 'a');
    await c.finds('-red été', 'b c');
    await c.finds('@unknown:{x}', '');
    for (const query of ['-@t:{x} red', '~red @t:{x}']) await c.fails(search(query, 'DIALECT 1'), /ambiguous/);
    await c.finds('red ~été ~mail', 'a b');
    const second = {
      '@w:red wine': '2,a,b',
      'red été|wines': '3,c,a,b',
      '@t:{""}': '1,b',
      'ismissing(@t)': '1,c',
      $p: '3,c,a,b',
    };
    for (const [query, found] of Object.entries(second))
      assert.equal(String(await c.run(search(query, 'NOCONTENT DIALECT 2 PARAMS 2 p WINES'))), found, query);
  }));

test('what is not built, wrong or too much gets an error that names it', () =>
  playSearch({}, async (c) => {
    await c.run(CREATE, ['HSET', 'd', 'w', 'x '.repeat(5000)]);
    for (const option of 'HIGHLIGHT SUMMARIZE INFIELDS EXPLAINSCORE WITHSORTKEYS WITHPAYLOADS NOSTOPWORDS'.split(' '))
      await c.fails(search('*', option), new RegExp(`${option} of FT.SEARCH is not built`));
    const options = {
      'SCORER HAMMING': /HAMMING is not built/,
      'SCORER BEST': /No such scorer BEST/,
      'LANGUAGE chinese': /chinese is not built/,
      'LANGUAGE elvish': /Invalid language/,
      'FILTER t 1 2 DIALECT 2': /needs an indexed NUMERIC field/,
      'FILTER n 1 x': /bad value for FILTER/,
      'GEOFILTER n 1 1 1 km DIALECT 2': /needs an indexed GEO field/,
      'SLOP far': /bad value for SLOP/,
    };
    for (const [option, why] of Object.entries(options)) await c.fails(search('x', option), why);
    const queries: [string, RegExp][] = [
      ["w'x?'", /wildcard/],
      ['@t:{x*y}', /only at its start or end/],
      ['x=>{$phonetic:true}', /PHONETIC is not built/],
      ['x=>{$yield_distance_as:d}', /Invalid attribute yield_distance_as/],
      ['x=>{$weight:-1}', /bad value for \$weight/],
      ['@v:[WITHIN $v]', /WITHIN is not built/],
      ['@v:[VECTOR_RANGE -1 $v]', /must not be negative/],
      ['@n:[VECTOR_RANGE 1 $v]', /no VECTOR field/],
      ['@v:[VECTOR_RANGE 1 $v]=>{$yield_distance_as:n}', /already exists in schema/],
      ['@v:[VECTOR_RANGE 1 $v]=>{$yield_distance_as:d}=>[KNN 1 @v $v AS d]', /more than once/],
      ['*=>[KNN 1 @v $v HYBRID_POLICY ANY]', /bad value for HYBRID_POLICY/],
      ['*=>[KNN 1 @v $v RERANK 1]', /RERANK of KNN is not built/],
      ['@n:{1}', /NUMERIC field/],
      ['@n:[1 x]', /not a number/],
      [`@n:[${'1'.repeat(250_000)}x]`, /not a number/],
      ['@no:x', /Unknown field/],
      ['$p', /No such parameter/],
      ['(x', /expected \)/],
      ['('.repeat(100_000), /128 levels/],
      ['x '.repeat(5000), /4096 terms/],
      ['x'.repeat(300_000), /262144 bytes/],
      ['x '.repeat(2040), /too much work/],
    ];
    for (const [query, why] of queries) await c.fails([...search(query, 'DIALECT 2 PARAMS 2 v'), floats(1, 2)], why);
    await c.fails('FT.SPELLCHECK i x', /FT.SPELLCHECK.*not built/);
    await c.fails('FT.CREATE j SCORE_FIELD x SCHEMA t TAG', /SCORE_FIELD.*not built/);
    await c.fails('FT.CREATE j SCHEMA t GEOSHAPE', /GEOSHAPE/);
    await c.fails('FT.CREATE j SCHEMA t TAG t TEXT', /Duplicate/);
    await c.fails(CREATE, /^-Index already exists$/);
    await c.fails('FT.DROPINDEX j', /^-Unknown Index name$/);
    await c.fails("EVAL return(redis.call('FT.SEARCH','i','*')) 0", /not allowed from script/);
    assert.match(String(await c.pipeline('MULTI', 'FT.SEARCH i *', 'EXEC')), /inside a transaction.*EXECABORT/);
    await c.run(['HSET', 'd2', 'w', 'x'.repeat(1_100_000)]);
    await c.fails(search('x'), /'d2' is too large/);
    await c.finds('x', 'd', 'DEL d2');
  }));

test('DD also deletes a key that is too large for the index', () =>
  playSearch({}, async (c) => {
    await c.run(CREATE, 'HSET d1 w small', ['HSET', 'd2', 'w', 'x'.repeat(1_100_000)], 'HSET other w x');
    assert.deepEqual(await c.run('FT.DROPINDEX i DD', 'KEYS *'), ['other']);
  }));

test('FT.INFO shows the options of a field only as they were given', () =>
  playSearch({}, async (c) => {
    const tuned = 'VECTOR HNSW 10 TYPE FLOAT32 DIM 2 DISTANCE_METRIC IP M 7 EF_CONSTRUCTION 33';
    const info = String(await c.run(`FT.CREATE i SCHEMA w TEXT v ${tuned}`, 'FT.INFO i'));
    assert.match(info, /distance_metric,IP,M,7,ef_construction,33,/);
    assert.doesNotMatch(info, /NOSTEM|stopwords_list/);
    const asked = await c.run('FT.CREATE j STOPWORDS 1 um SCHEMA w TEXT NOSTEM', 'FT.INFO j');
    assert.match(String(asked), /NOSTEM.*stopwords_list,um/);
  }));

test('a reply can show the key, the alias of SORTBY, scores and distances', () =>
  playSearch({}, async (c) => {
    await c.run(`FT.CREATE i SCHEMA cm AS size NUMERIC w TEXT v ${VECTOR} L2`, 'HSET a cm 9 w x');
    assert.deepEqual(await c.run('FT.SEARCH i * RETURN 2 __key size'), [1, 'a', ['__key', 'a', 'size', '9']]);
    assert.deepEqual(await c.run('FT.SEARCH i * SORTBY size'), [1, 'a', 'size 9 cm 9 w x'.split(' ')]);
    assert.deepEqual(await c.run('FT.SEARCH i x SCORER TFIDF WITHSCORES RETURN 1 no'), [1, 'a', '1', []]);
    await c.run(['HSET', 'b', 'v', floats(0, 0)]);
    const near = (query: string, options = '') =>
      c.run([...search(query, `${options}DIALECT 2 PARAMS 2 v`), floats(0, 2)]);
    const vector = ['v', floats(0, 0).latin1Slice()];
    assert.deepEqual(await near('*=>[KNN 1 @v $v]'), [1, 'b', ['__v_score', '4', ...vector]]);
    assert.deepEqual(await near('@v:[VECTOR_RANGE 4 $v]'), [1, 'b', vector]);
    // A hit that is outside of the range has no distance.
    const either = await near('x | @v:[VECTOR_RANGE 4 $v]=>{$yield_distance_as: d}', 'SORTBY d RETURN 3 d AS far ');
    assert.deepEqual(either, [2, 'b', ['far', '4'], 'a', []]);
  }));

test('tags and parameters may be escaped or quoted, and may have blanks', () =>
  playSearch({}, async (c) => {
    const tags = { a: 'k-9.z', b: 'to be or not', c: "Ann's {1|2}", d: '$p', e: 'C:\\temp', f: 'ann@example.org' };
    await c.run('FT.CREATE i SCHEMA t TAG w TEXT', ['HSET', 'g', 'w', 'wing\\ nut x\\-ray']);
    await c.run(...Object.entries(tags).map(([key, tag]) => ['HSET', key, 't', tag]));
    const queries: [query: string, keys: string, parameter?: string][] = [
      ['@t:{k\\-9\\.z}', 'a'],
      ['@t:{k-9.z}', 'a'],
      ['@t:{ "K-9.z" | \'to be or not\' }', 'a,b'],
      ['@t:{ to be or not }', 'b'],
      ['@t:{to\\ be\\ o*}', 'b'],
      ['@t:{to be}', ''],
      ["@t:{Ann\\'s \\{1\\|2\\}}", 'c'],
      ['@t:{"Ann\'s {1|2}"}', 'c'],
      ['@t:{\\$p}', 'd'],
      ['@t:{"$p"}', 'd'],
      ['@t:{C\\:\\\\temp}', 'e'],
      ['@t:{"ann@"*}', 'f'],
      ['@t:{*"@example.org"}', 'f'],
      ['@t:{*"{1|2"* | *"-9."*}', 'a,c'],
      ['@t:{$p}', 'a', 'k\\-9\\.z'],
      ['@t:{$p}', 'a', 'k-9.z'],
      ['@t:{$p*}', 'a', 'k-9'],
      ['@t:{$p}', 'b', 'to be or not'],
      ['@t:{to $p or not}', 'b', 'be'],
      ['@t:{$p}', 'c', "Ann's {1|2}"],
      ['@t:{$p}', 'e', 'C:\\temp'],
      ['@t:{$p}', '', 'k-9.z | $p'],
      ['@t:{$p}', '', 'k*'],
      ['@w:($p)', 'g', 'wing\\ nut'],
      ['@w:$p', 'g', 'X\\-ray'],
      ['"wing\\ nut x\\-ray"', 'g'],
      ['wing', ''],
    ];
    for (const [query, keys, parameter = 'unused'] of queries) {
      const [, ...found] = (await c.run([...search(query, 'NOCONTENT DIALECT 2 PARAMS 2 p'), parameter])) as string[];
      assert.deepEqual([query, parameter, found.join()], [query, parameter, keys]);
    }
  }));

test('an attribute keeps what an inner attribute or a phrase has set', () =>
  playSearch({}, async (c) => {
    await c.run('FT.CREATE i SCHEMA w TEXT', ['HSET', 'a', 'w', 'x y'], ['HSET', 'b', 'w', 'x z y']);
    await c.run(['HSET', 'c', 'w', 'y x']);
    const scores = async (query: string) =>
      String(await c.run(search(query, 'SCORER DISMAX WITHSCORES NOCONTENT DIALECT 2')));
    assert.equal(await scores('((x y)=>{$weight: 3})=>{$slop: 0}'), '2,a,6,c,6');
    assert.equal(await scores('((x y)=>{$slop: 0})=>{$inorder: true}'), '1,a,2');
    assert.equal(await scores('"x y"=>{$inorder: true}'), '1,a,2');
    assert.equal(await scores('((z=>{$weight: 1e308})=>{$weight: 1e308})=>{$weight: 0}'), '1,b,0');
  }));

/** For each language, a word of a query and another form of it. */
const FORMS = {
  english: 'skies sky',
  german: 'Kindern Kinder',
  greek: 'ανθρώπους ΑΝΘΡΩΠΟΣ',
  arabic: 'معلم المعلمون',
  armenian: 'աշակերտները աշակերտների',
  danish: 'hestene hesten',
  dutch: 'boek boeken',
  finnish: 'talossa talot',
  french: 'cheval chevaux',
  hindi: 'लड़कों लड़का',
  hungarian: 'házak házban',
  indonesian: 'makanan dimakan',
  irish: 'gcapall capall',
  italian: 'gatti gatto',
  lithuanian: 'namas namai',
  nepali: 'किताबहरू किताबमा',
  norwegian: 'hestene hesten',
  portuguese: 'meninos menina',
  romanian: 'cărțile cărților',
  russian: 'книги книгами',
  serbian: 'књиге knjigama',
  spanish: 'gatos gata',
  swedish: 'hästarna hästen',
  tamil: 'புத்தகங்கள் புத்தகங்களை',
  turkish: 'kitaplar kitabı',
};

scaledTest('a word finds its other forms in the language of the index', () =>
  playSearch({}, async (c) => {
    const all = Object.entries(FORMS);
    for (const [language, forms] of cases(all.slice(0, 3), all.slice(3))) {
      const [asked, written] = forms.split(' ');
      await c.finds(asked, 'k', `FT.CREATE i LANGUAGE ${language} SCHEMA w TEXT`, `HSET k w ${written}`);
      assert.deepEqual(await c.run(search(asked, 'VERBATIM')), [0]);
      await c.run('FT.DROPINDEX i');
    }
  }),
);

for (const nodes of [1, 3])
  test(`a search follows each kind of change, on ${nodes}`, () =>
    playSearch({ nodes }, async (c, { time }) => {
      const after = (keys: string, ...lines: string[]) => c.finds('@t:{a}', keys, ...lines);
      await after('d1 d2', 'HSET d1 t a', CREATE, 'HSET d2 t a n 1', 'HSET out t a');
      await after('d2 d3 d4', 'RENAME d1 away', 'RENAME out d3', 'COPY d2 d4');
      await after('d2', 'SET d3 text', 'MOVE d4 1');
      await after('d2 d5', "EVAL redis.call('RESTORE',KEYS[2],0,redis.call('DUMP',KEYS[1])) 2 d2 d5");
      await after('d2 d5 d6', 'MULTI', 'HSET d6 t a', 'PEXPIRE d5 300', 'HPEXPIRE d2 300 FIELDS 1 t', 'EXEC');
      await time.sleep(301);
      await after('d6');
      await c.finds('-@t:{a}', 'd2');
      await after('', 'DEL d6');
      assert.deepEqual(await c.run('FLUSHDB', 'FT._LIST'), []);
      await after('d7', CREATE, 'HSET d7 t a');
    }));

test('an index goes with its database, also through a restart', () =>
  playSearch({ appendfsync: 'always' }, async (c, cluster) => {
    await c.run(CREATE, 'HSET d1 t a', 'SWAPDB 0 1', 'FT.CREATE j SCHEMA t TAG', 'FLUSHDB', 'HSET d2 t a');
    await c.fails(search('*'), /no such index/);
    await c.finds('*', 'd1', 'SELECT 1');
    cluster.powerCut(cluster.machines[0]);
    await cluster.startAll();
    const again = new SearchClient(cluster);
    assert.deepEqual(await again.run('FT._LIST'), []);
    await again.finds('*', 'd1', 'SELECT 1');
  }));

longTest('keys on disk are found, and evicted ones are not', () =>
  playSearch({}, async (c, { time, machines }) => {
    const { store } = machines[0].server!;
    await c.run(...many(300, (i) => `HSET d${i} n ${i} pad ${'x'.repeat(1000)}`));
    await c.run(`HSET d7 ${many(2000, (i) => `f${i} v`).join(' ')}`);
    await store.checkpointer.drain();
    store.setMemoryLimit(30_000, store.keyCache.objectLimit);
    store.keyCache.clear();
    await c.finds('@n:[7 8]', 'd7 d8', CREATE);
    store.keyCache.clear();
    const all = many(300, String).flatMap((i) => [`d${i}`, ['n', i]]);
    assert.deepEqual(await c.run('FT.SEARCH i * SORTBY n RETURN 1 n LIMIT 0 300'), [300, ...all]);
    await c.run('CONFIG SET maxmemory 100000 maxmemory-policy allkeys-lru');
    await time.sleep(10_000);
    const left = (await c.run('KEYS *')) as string[];
    assert.ok(left.length < 300);
    await c.finds('*', left.sort().join(' '));
  }),
);

test('hits that change while they are read from disk make way for others', () =>
  playSearch({}, async (c, cluster) => {
    const { checkpointer, keyCache } = cluster.machines[0].server!.store;
    await c.run(CREATE, ...many(50, (i) => `HSET d${i} t a n ${i}`), 'FT.INFO i');
    await checkpointer.drain();
    keyCache.clear();
    const { load } = keyCache;
    keyCache.load = async () => {
      keyCache.load = load;
      await new SearchClient(cluster).run(
        ...many(30, (i) => [`DEL d${i}`, `HSET d${i} t b`, `HSET d${i} n 99`][i % 3]),
      );
    };
    assert.deepEqual(await c.run('FT.SEARCH i @t:{a} SORTBY n LIMIT 0 1'), [30, 'd30', ['n', '30', 't', 'a']]);
  }));

test('an index that does not fit is an error until it does', () =>
  playSearch({}, async (c, { machines, time }) => {
    machines[0].server!.host.heapLimitBytes = () => 1_000_000;
    await c.run(CREATE, ['HSET', 'd1', 'w', 'x'.repeat(400_000)], 'HSET d2 t a');
    await c.fails(search('*'), /^-OOM/);
    await c.run('DEL d1');
    await time.sleep(60_000);
    await c.finds('*', 'd2');
  }));

test('a user finds, counts and deletes only what it may', () =>
  playSearch({ nodes: 3 }, async (c, cluster) => {
    await c.run(CREATE, ...many(12, (i) => `HSET d${i} t a`), 'HSET dx n none');
    await c.run(['ACL', 'SETUSER', 'ann', 'on', '>p', '+@search', '~d1*', '%R~d2', '%W~d3', '(+get ~*)']);
    const ann = new SearchClient(cluster, cluster.machines[1]);
    await ann.finds('*', 'd1 d10 d11 d2', 'AUTH ann p');
    assert.match(String(await ann.run('FT.INFO i')), /num_docs,4,.*hash_indexing_failures,0/);
    await ann.fails('FT.DROPINDEX i DD', /^-NOPERM/);
    assert.equal(await c.run('DBSIZE'), 13);
    await ann.run('FT.CREATE own PREFIX 1 d1 SCHEMA t TAG', 'FT.DROPINDEX own DD');
    assert.equal(await c.run('DBSIZE'), 10);
  }));

test('a JSON field is missing only if its path matches nothing', () =>
  playSearch({}, async (c) => {
    const types = { t: 'TAG', w: 'TEXT', n: 'NUMERIC', g: 'GEO', v: `${VECTOR} L2` };
    const fields = Object.entries(types).map(([name, type]) => `$.${name} AS ${name} ${type} INDEXMISSING`);
    await c.run(`FT.CREATE i ON JSON SCHEMA ${fields.join(' ')}`);
    const missing = async (name: string) => String(await c.run(search(`ismissing(@${name})`, 'NOCONTENT DIALECT 2')));
    await c.run('JSON.SET absent $ {}');
    for (const value of ['null', '[]', '[null]']) {
      await c.run(`JSON.SET k $ {"t":${value},"w":${value},"n":${value},"g":${value},"v":null}`);
      for (const name of Object.keys(types)) assert.equal(await missing(name), '1,absent', `${name} ${value}`);
      assert.deepEqual(await c.run([...search('*=>[KNN 1 @v $v]', 'DIALECT 2 PARAMS 2 v'), floats(1, 2)]), [0]);
    }
    await c.run('JSON.DEL k $.v');
    assert.equal(await missing('v'), '2,absent,k');
  }));

test('a path that could match several vectors may match one array of them', () =>
  playSearch({}, async (c) => {
    await c.run('JSON.SET k $ {"v":[[1,2],null,[3,4]]}');
    const knn = [...search('*=>[KNN 1 @v $v AS d]', 'RETURN 1 d DIALECT 2 PARAMS 2 v'), floats(3, 5)];
    for (const [path, reply] of Object.entries({ '$..v': '1,k,d,1', '$.*': '1,k,d,1', '$.v': '0' })) {
      assert.equal(String(await c.run(`FT.CREATE i ON JSON SCHEMA ${path} AS v ${VECTOR} L2`, knn)), reply, path);
      await c.run('FT.DROPINDEX i');
    }
  }));

test('an empty tag needs INDEXEMPTY in its own field or in that of an earlier tag, unless it is a parameter', () =>
  playSearch({}, async (c) => {
    await c.run('FT.CREATE i SCHEMA e TAG INDEXEMPTY t TAG', ['HSET', 'a', 'e', ''], ['HSET', 'b', 't', '']);
    const line = (query: string) => [...search(query, 'NOCONTENT DIALECT 2 PARAMS 2 p'), ''];
    for (const empty of ['$p', '""']) {
      assert.deepEqual(await c.run(line(`@e:{${empty}} | @t:{${empty}}`)), [1, 'a']);
      assert.deepEqual(await c.run(line(`@e:{x} | @t:{${empty}}`)), [0]);
      for (const query of [`@t:{x} | @t:{${empty}}`, `@t:{${empty}} | @e:{x}`])
        if (empty === '$p') assert.deepEqual(await c.run(line(query)), [0]);
        else await c.fails(line(query), /Use `INDEXEMPTY`/);
    }
  }));
