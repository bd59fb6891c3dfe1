// @isolation simulated
/**
 * Compares random JSON commands on random paths with a model that uses plain objects. Three sides of a network
 * partition merge now and then. Each command must change its side's document as it changes the model, and all sides
 * must converge.
 */
// biome-ignore-all lint/suspicious/noExplicitAny: the model is any JSON

import assert from 'node:assert/strict';
import { listOf } from '../../crdt/core/item-counter.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { Document } from '../../crdt/documents/document.ts';
import { orphansOf } from '../../crdt/documents/leftovers.ts';
import { documentText } from '../../crdt/documents/print.ts';
import { canonical } from '../../json/scanner.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { bulkSeeds, runs, SEED, scaledTest, tieredTest } from '../../sim/effort.ts';
import { Side } from '../../sim/sides.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';

/** A container, and a name or an index in it. */
type Place = [any, string | number];

const text = JSON.stringify;
const at = ([parent, key]: Place) => parent[key];
const isContainer = (x: any) => typeof x === 'object' && x !== null;
const isObject = (x: any) => isContainer(x) && !Array.isArray(x);
const inside = (x: any): Place[] => (isContainer(x) ? Object.keys(x).map((k, i) => [x, Array.isArray(x) ? i : k]) : []);
const below = (place: Place): Place[] => [place, ...inside(at(place)).flatMap(below)];

function patched(target: any, patch: any): any {
  if (!isObject(patch)) return structuredClone(patch);
  const result = isObject(target) ? target : {};
  // An undefined member is not printed, but keeps its place if the patch of an outer match sets it again.
  for (const [name, value] of Object.entries(patch))
    if (value === null) result[name] = undefined;
    else result[name] = patched(result[name], value);
  return result;
}

class Maker extends SeededRandom {
  name(): string {
    return this.pick(['a', 'b', 'ab', 'q"\\,}', `m${this.int(30)}`]);
  }

  /** Returns a random value. Its long strings make some containers large enough to be split into parts. */
  value(levels: number): any {
    const kind = this.int(levels > 0 ? 10 : 4);
    if (kind < 2) return this.int(20) - 5;
    if (kind < 4) return this.pick([null, true, 'x', '"],', 's'.repeat(300), 's'.repeat(600), 'l'.repeat(4200)]);
    const members = Array.from({ length: this.pick([0, 1, 3, 5, 14]) }, () => this.value(levels - 1 - this.int(2)));
    return kind < 7 ? members : Object.fromEntries(members.map((x) => [this.name(), x]));
  }

  /** Returns a random step of a path, and a predicate for the members that the step selects. */
  step(sample: any, isStatic: boolean): [string, (place: Place) => boolean] {
    const [n, m] = [this.int(9) - 4, this.int(9) - 4];
    const key = this.pick(inside(sample))[1];
    switch (isStatic ? -1 : this.int(7)) {
      case 0:
        return ['[*]', () => true];
      case 1:
        return [
          `[${n}:${m}:2]`,
          ([x, i]) => Array.isArray(x) && [...x.keys()].slice(n, m).indexOf(i as number) % 2 === 0,
        ];
      case 2:
        return [
          `[?(@>=${n}&&@<9||@=='x')]`,
          (p) => (typeof at(p) === 'number' && at(p) >= n && at(p) < 9) || at(p) === 'x',
        ];
      case 3:
        return ['[?(@.a||@=~"^s")]', (p) => at(p)?.a !== undefined || (typeof at(p) === 'string' && at(p)[0] === 's')];
      default:
        if (typeof key === 'number' && n < 0)
          return [`[${key - sample.length}]`, ([x, i]) => i === x.length + key - sample.length];
        return [`[${text(key)}]`, ([, k]) => k === key];
    }
  }

  path(root: Place, isStatic: boolean): [string, Place[]] {
    let [path, places] = ['$', [root]];
    for (let steps = this.int(4); steps > 0; steps--) {
      const sample = places.map(at).find((x) => inside(x).length > 0);
      if (sample === undefined) break;
      const [step, takes] = this.step(sample, isStatic);
      const isDeep = !isStatic && !path.includes('..') && this.int(4) === 0;
      path += (isDeep ? '..' : '') + step;
      places = (isDeep ? places.flatMap(below) : places).flatMap((place) => inside(at(place)).filter(takes));
    }
    return [path, places];
  }

  /** Changes the model. Returns the command that should do the same, and its reply if that is checked. */
  command(root: Place): [string, unknown?] {
    const kind = this.int(14);
    const [path, places] = this.path(root, kind < 2 || this.int(2) === 0);
    const [value, n, m] = [this.value(this.int(3)), this.int(7) - 3, this.int(20) - 3];
    const found = places.map(at);
    const arrays = (change: (array: any[]) => unknown) => found.map((x) => (Array.isArray(x) ? change(x) : null));
    const replace = (make: (old: any) => any) => places.map(([parent, key]) => (parent[key] = make(parent[key])));
    if (kind === 0 && isObject(found[0])) {
      const name = this.name();
      found[0][name] = value;
      return [`SET k ${path}[${text(name)}] ${text(value)}`, 'OK'];
    }
    if (kind <= 1 && Array.isArray(found[0])) {
      const i = this.int(found[0].length + 1);
      found[0].splice(i, 0, value, n);
      return [`ARRINSERT k ${path} ${i} ${text(value)} ${n}`, [found[0].length]];
    }
    if (kind === 2 && path !== '$') {
      replace(() => structuredClone(value));
      return [`SET k ${path} ${text(value)} XX`, places.length > 0 ? 'OK' : null];
    }
    if (kind === 3 && places.length > 0 && (path !== '$' || isObject(value))) {
      // Inner matches are patched first.
      places.reverse();
      replace((old) => patched(old, value));
      return [`MERGE k ${path} ${text(value)}`, 'OK'];
    }
    if (kind === 4 && path !== '$') {
      for (const [parent, key] of places.reverse())
        Array.isArray(parent) ? parent.splice(key as number, 1) : delete parent[key];
      return [`DEL k ${path}`];
    }
    if (kind === 5 && n > 1) {
      replace((x) => (typeof x === 'number' ? 0 : isObject(x) ? {} : isContainer(x) ? [] : x));
      return [`CLEAR k ${path}`];
    }
    if (kind === 6) return [`ARRAPPEND k ${path} ${text(value)}`, arrays((x) => x.push(structuredClone(value)))];
    if (kind === 7)
      return [`ARRPOP k ${path} ${n}`, arrays((x) => text(x.splice(Math.min(n, x.length - 1), 1)[0]) ?? null)];
    if (kind === 8 && m >= 0)
      return [`ARRTRIM k ${path} ${n} ${m}`, arrays((x) => x.splice(0, x.length, ...x.slice(n, m + 1)) && x.length)];
    if (kind === 9 || kind === 10) {
      const results = replace((x) => (typeof x === 'number' ? x + m : x));
      return [`NUMINCRBY k ${path} ${m}`, text(results.map((x) => (typeof x === 'number' ? x : null)))];
    }
    if (kind === 11) return [`OBJLEN k ${path}`, found.map((x) => (isObject(x) ? inside(x).length : null))];
    if (kind === 12) return [`ARRINDEX k ${path} ${m}`, arrays((x) => x.indexOf(m))];
    return [`GET k ${path}`, text(found)];
  }
}

const shown = (side: Side, key = 'k') => side.run(`JSON.GET ${key}`) as string | null;

function play(side: Side, maker: Maker, mayUndo: boolean): void {
  const before = shown(side);
  const model = [JSON.parse(before ?? 'null')];
  const isAnew = inside(model[0]).length === 0 || before!.length > 200_000 || maker.int(60) === 0;
  const [line, reply] = isAnew ? [`SET k $ ${text((model[0] = maker.value(3)))}`, 'OK'] : maker.command([model, 0]);
  const what = line.slice(0, 200);
  if (mayUndo && maker.int(5) === 0) {
    const failure = new Error('undo');
    const fails = () => {
      side.reply(`JSON.${line}`);
      throw failure;
    };
    assert.throws(() => side.store.keys.undo.allOrNothing(fails), failure);
    assert.ok(shown(side) === before, `undone: ${what}`);
  }
  const replied = side.run(`JSON.${line}`);
  if (reply !== undefined) assert.deepEqual(replied, reply, what);
  assert.ok(shown(side) === text(model[0]), what);
}

tieredTest('one writer: each command does what it does to a plain document, and leaves no item behind', async () => {
  for (const seed of bulkSeeds(1, 15, 400)) {
    const side = await Side.open(seed, new VirtualTime(), seed % 2 === 0);
    const maker = new Maker(seed);
    for (let i = 0; i < 300; i++) {
      play(side, maker, true);
      assert.deepEqual(
        orphansOf(new Document(side.state('k').itemsOf(DOCUMENT)!), () => true),
        [],
        `seed ${seed}`,
      );
    }
  }
});

tieredTest('three sides: the same on each, and all end alike, with copies that are equal', async () => {
  for (const seed of bulkSeeds(1, 14, 400)) {
    const time = new VirtualTime();
    const sides = await Promise.all([1, 2, 3].map((n) => Side.open(n, time)));
    const maker = new Maker(seed);
    for (let i = 0; i < 600; i++) {
      const [side, other] = [maker.pick(sides), maker.pick(sides)];
      const dice = maker.int(100);
      await time.advance(1);
      if (dice < 25) side.join('k', other.state('k'));
      else if (dice < 35 && other.made.length > 0) side.receive(maker.pick(other.made.slice(-4)));
      else if (dice === 35) side.run('JSON.DEL k');
      else if (dice < 40 && side.run('COPY k copy REPLACE') === 1)
        assert.ok(shown(side, 'copy') === shown(side), `seed ${seed}`);
      else play(side, maker, true);
    }
    for (const side of sides) for (const other of sides) side.join('k', other.state('k'));
    assert.equal(new Set(sides.map((side) => fingerprint(side.state('k')) + shown(side))).size, 1, `seed ${seed}`);
  }
});

/** Returns an object of the same shape, in which some members differ. */
function variantOf(object: any, maker: Maker): any {
  const vary = (x: any) => (maker.int(8) === 0 ? maker.value(1) : isObject(x) ? variantOf(x, maker) : x);
  return Object.fromEntries(Object.entries(object).map(([name, member]) => [name, vary(member)]));
}

tieredTest('documents that three sides have created with NX act as one, and merge in any order', async () => {
  for (const seed of bulkSeeds(6, 60, 2000)) {
    const time = new VirtualTime();
    const sides = await Promise.all([1, 2, 3].map((n) => Side.open(n, time)));
    const maker = new Maker(seed);
    const shape = { n: 1, list: [], b: [1, { a: [] }, 3], ab: { a: 5, b: [] }, a: maker.value(seed % 3) };
    const create = (side: Side) => {
      const document = text({ ...variantOf(shape, maker), made: time.now() });
      side.run(maker.int(5) === 0 ? `JSON.MERGE k $ ${document}` : `JSON.SET k $ ${document} NX`);
    };
    for (const side of sides) create(side);
    for (let i = 0; i < 80; i++) {
      const [side, other] = [maker.pick(sides), maker.pick(sides)];
      const dice = maker.int(100);
      await time.advance(1);
      if (shown(side) === null) create(side);
      else if (dice < 20) side.join('k', other.state('k'));
      else if (dice < 25) side.receive(maker.pick(other.made.slice(-4)));
      else if (dice === 25) side.run('JSON.DEL k');
      else if (dice < 35) side.run(`JSON.SET k $.ab.q ${text(variantOf(shape, maker))} NX`);
      else if (dice < 40 && side.run('COPY k copy REPLACE') === 1)
        assert.ok(shown(side, 'copy') === shown(side), `seed ${seed}`);
      else play(side, maker, true);
    }
    const [a, b, c] = sides.map((side) => side.state('k').clone());
    const results = new Set<string>();
    for (const [i, states] of [
      [b, c],
      [c, a, c],
      [b, a, b],
    ].entries()) {
      for (const state of states) sides[i].join('k', state);
      results.add(fingerprint(sides[i].state('k')) + shown(sides[i]));
    }
    assert.equal(results.size, 1, `seed ${seed}`);

    // Sweeping orphans must take nothing that a twin shows.
    const [side] = sides;
    const before = shown(side);
    if (before === null) continue;
    const items = side.state('k').clone().itemsOf(DOCUMENT)!;
    for (const field of orphansOf(new Document(items), () => true))
      for (const e of listOf(items.entry(field))) items.remove(e);
    assert.ok(documentText(items) === before, `seed ${seed}`);
  }
});

tieredTest('no element is lost that any side has appended to a cart of its own', async () => {
  for (const seed of bulkSeeds(2, 15, 2000)) {
    const time = new VirtualTime();
    const sides = await Promise.all([1, 2, 3].map((n) => Side.open(n, time)));
    const maker = new Maker(seed);
    const appended: number[] = [];
    for (let i = 0; i < 40; i++) {
      const side = maker.pick(sides);
      await time.advance(1);
      side.run(`JSON.SET k $ {"made":${i},"count":0,"items":[]} NX`);
      side.run(`JSON.ARRAPPEND k $.items ${i}`);
      side.run('JSON.NUMINCRBY k $.count 1');
      appended.push(i);
      if (maker.int(4) === 0) side.join('k', maker.pick(sides).state('k'));
    }
    for (const other of sides) sides[0].join('k', other.state('k'));
    assert.equal(sides[0].run('JSON.GET k $["count","items"]'), text([appended.length, appended]), `seed ${seed}`);
    for (const i of appended) assert.equal(sides[0].run(`JSON.GET k $.items[${i}]`), `[${i}]`, `seed ${seed}`);
  }
});

scaledTest('a damaged path gets an answer or an error', async () => {
  const side = await Side.open(1, new VirtualTime(), true);
  const maker = new Maker(SEED);
  const model = { a: [1, 'x', { a: [2, 3], b: null }], b: { ab: 's' } };
  side.run(`JSON.SET k $ ${text(model)}`);
  for (let i = runs(30_000, 1e6); i > 0; i--) {
    const path = [...maker.path([[model], 0], false)[0]];
    for (let n = 0; n <= i % 3; n++)
      path.splice(maker.int(path.length + 1), maker.int(2), maker.pick([...'$@.[]()?*:,\'"\\-09=~!&|a\0\xff']));
    const reply = side.run(`JSON.GET k ${path.join('')}`) as string;
    if (!/^(ERR |Error occurred on position )|^[^[{"].* at line 1 column \d+$/.test(reply))
      assert.equal(canonical(reply), reply);
  }
});
