// @isolation simulated
/**
 * No list of a length that a client or the data can choose is spread into the arguments of a call, because the stack
 * overflows from about 120,000 arguments on. `base/lists.ts` has functions for such lists.
 */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { transformSync } from 'esbuild';
import { parseAst } from 'rollup/parseAst';

/** The lists that may be spread, by the reason why they are short. Each entry has the file and how the list begins. */
const BOUNDED: Record<string, string[]> = {
  'a tuple': [
    'commands/bloom/bloom.ts insertSettings(',
    'commands/collections/hash-expiry.ts TIMES[',
    'connect/lookup.ts known',
    'connect/lookup.ts result',
    'store/write/undo.ts event',
    'crdt/documents/texts.ts ordinalsOf(',
    'platform/net/tcp.ts whyNotConnected(',
    'rdb/streams.ts numbersIn(',
  ],
  'at most two names of keyspace events': [
    'commands/collections/hash-expiry.ts events',
    'commands/streams/groups.ts events',
    'commands/streams/groups.ts touchConsumer(',
    'commands/streams/pending.ts touchConsumer(',
  ],
  'at most SHORT_TEXT_BYTES codes': ['base/bytes.ts codes'],
  "the fixed fields of a message's kind": ['cluster/consensus/encoding.ts numbersOf('],
  'the few parameters of a fixed statement': [
    'platform/sqlite/digits.ts params',
    'platform/sqlite/row-reader.ts params',
    'platform/sqlite/thread.ts params',
  ],
  'arguments of a call of the program, which ioredis spreads too': [
    'connect/dynamo-methods.ts only(',
    'connect/dynamo-methods.ts forWrite',
    'connect/gramme-redis.ts commands === void 0 ?',
    'connect/gramme-redis.ts command.slice(',
  ],
  'at most three arguments, which the parser has counted': ['search/expressions/functions.ts texts'],
};

// biome-ignore lint/suspicious/noExplicitAny: the test walks nodes of all kinds
type Node = Record<string, any>;

/** Returns true if the list is written out, or is a rest parameter and so has been the arguments of a call before. */
function isShort(list: Node, rests: readonly string[]): boolean {
  if (list.type === 'ConditionalExpression') return isShort(list.consequent, rests) && isShort(list.alternate, rests);
  if (list.type === 'Identifier') return rests.includes(list.name);
  return list.type === 'ArrayExpression' && spreadIn(list.elements).every((inner) => isShort(inner, rests));
}

function spreadIn(elements: readonly (Node | null)[]): Node[] {
  return elements.flatMap((element) => (element?.type === 'SpreadElement' ? [element.argument] : []));
}

/** Returns the lists that a node passes as arguments, by spreading them or through `apply`. */
function listsPassedBy({ type, callee, arguments: args }: Node): Node[] {
  if (type !== 'CallExpression' && type !== 'NewExpression') return [];
  const method = callee.property?.name;
  if (callee.object?.name === 'Reflect' && method === 'apply') return [args[2]];
  if (callee.object?.name === 'Reflect' && method === 'construct') return [args[1]];
  // Many classes have a method `apply` of their own, so only a call that looks like `Function.apply` counts.
  const [self] = args;
  const isReceiver = self?.type === 'ThisExpression' || self?.raw === 'null' || self?.type === 'UnaryExpression';
  const isApply = method === 'apply' && args.length === 2 && (isReceiver || callee.object.type === 'MemberExpression');
  return isApply ? [args[1]] : spreadIn(args);
}

/** Returns the text of each list that the source passes as arguments, unless it is plainly short. */
function longSpreadsIn(source: string): string[] {
  const { code } = transformSync(source, { loader: 'ts' });
  const found: string[] = [];
  const walk = (node: Node, outer: readonly string[]) => {
    const rest = node.params?.at(-1);
    const rests = rest?.type === 'RestElement' ? [...outer, rest.argument.name] : outer;
    for (const list of listsPassedBy(node)) if (!isShort(list, rests)) found.push(code.slice(list.start, list.end));
    for (const child of Object.values(node)) if (typeof child === 'object' && child !== null) walk(child, rests);
  };
  walk(parseAst(code), []);
  return found;
}

test('the search finds each way to pass a list as arguments', () => {
  const long = 'f(1, ...a); new F(...b.c); x.push.apply(x, d); f.apply(null, e); f(...(g ? [...h] : []));';
  const short = 'f(...(a ? [1] : [])); x = (...rest) => f(...rest); x = [...a]; state.apply(event, true);';
  assert.deepEqual(longSpreadsIn(long + short), ['a', 'b.c', 'd', 'e', 'g ? [...h] : []']);
});

test('only short lists are spread into arguments', () => {
  const root = import.meta.dirname;
  const found = fs
    .globSync('**/*.{ts,cts,js}', { cwd: root, exclude: ['sim/**', '**/*.{test,d}.ts'] })
    .flatMap((file) => {
      const source = fs.readFileSync(path.join(root, file), 'utf8');
      return /[(,]\s*\.\.\.|\.apply\(|Reflect\./.test(source)
        ? longSpreadsIn(source).map((list) => `${file} ${list}`)
        : [];
    });
  const allowed = Object.values(BOUNDED).flat();
  const isAllowedBy = (spread: string, entry: string) =>
    /\w$/.test(entry) ? spread === entry : spread.startsWith(entry);
  assert.deepEqual(
    found.filter((spread) => !allowed.some((entry) => isAllowedBy(spread, entry))),
    [],
  );
  assert.deepEqual(
    allowed.filter((entry) => !found.some((spread) => isAllowedBy(spread, entry))),
    [],
  );
});
