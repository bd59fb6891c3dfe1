/**
 * Evaluates a JSONPath on a document. The work is bounded, because a short path such as `$..*..*` multiplies its
 * matches.
 */
import { RE2JS } from 're2js';
import { OwnError, tryOr } from '../base/errors.ts';
import { atOnce, type Work } from '../base/time-slices.ts';
import { type Comparison, isStatic, type Operand, type Selector, type Step, type Test } from './path.ts';
import { compare, isArray, isContainer, isEqual, isObject, isString, unquote } from './text.ts';

/** A command's paths may visit this many values, plus a further allowance for each byte of the document. */
export const FREE_VISITS = 200_000;
const VISITS_PER_BYTE = 1.25;
/** This many steps of filters take one visit from that allowance. A step is a part of a filter or a compared pair. */
const FILTER_STEPS_PER_VISIT = 8;
/** Most visits and steps of filters that a command's paths may take together, however large the document is. */
export const MAX_WORK = 5_000_000;
/** Reading this much text counts as a visit. */
const VISIT_BYTES = 64;
const SHORT_VALUE_BYTES = 8;
const SLICE_VISITS = 2048;
export const MAX_MATCHES = 1_000_000;
/** A pattern of `=~`: its length, and that of its program, which grows with repeats. */
export const MAX_PATTERN_BYTES = 1024;
const MAX_PATTERN_INSTRUCTIONS = 4096;
/** Compiling one counts as this many visits. */
const PATTERN_VISITS = 200;

const TOO_MUCH_WORK = new OwnError('ERR the path looks at too many values; use fewer `..`, `*` and filters');
const TOO_MANY_MATCHES = new OwnError(`ERR the path matches more than ${MAX_MATCHES} values`);
const LONG_PATTERN = new OwnError('ERR the pattern of `=~` is too long, or has too many repeats');

export interface Node {
  /** The JSON text of a scalar. For a container only the first character is meaningful. */
  readonly text: string;
}

export interface Tree<N extends Node> {
  readonly root: N;
  /** Roughly the length of its text. */
  readonly bytes: number;
  /** How often it has searched its storage. Each counts as a visit. */
  readonly looks: number;
  member(object: N, name: string): N | null;
  elements(array: N): { readonly length: number; at(i: number): N };
  /** Returns the children in order. An undefined element marks a point at which the caller may yield. */
  children(container: N): Iterable<N | undefined>;
  print(value: N): string;
}

const decoded = (string: string) => Buffer.from(unquote(string), 'latin1').toString();

/** All that one command selects in one document. */
export class Selection<N extends Node> {
  private readonly tree: Tree<N>;
  private visits = 0;
  private filterSteps = 0;
  private rested = 0;
  /** What filters find from the root is the same for all values that they test. */
  private fromRoot: Map<Operand, N[]> | null = null;
  private patterns: Map<string, RE2JS | null> | null = null;

  constructor(tree: Tree<N>) {
    this.tree = tree;
  }

  all(steps: readonly Step[], from = this.tree.root): N[] {
    if (!steps.every(isStatic)) return atOnce(this.select(steps, from));
    let node: N | null = from;
    for (let i = 0; i < steps.length && node !== null; i++) node = this.child(node, steps[i].selectors[0]);
    return node === null ? [] : [node];
  }

  /** Returns the matches. A value is first listed before any match inside it, which writes rely on. */
  *select(steps: readonly Step[], from = this.tree.root): Work<N[]> {
    let nodes = [from];
    for (let i = 0; i < steps.length && nodes.length > 0; i++) {
      const found: N[] = [];
      for (const node of nodes) if (isContainer(node.text)) yield* this.apply(steps[i], node, found);
      nodes = found;
    }
    return nodes;
  }

  private get work(): number {
    return this.visits + this.tree.looks + this.filterSteps;
  }

  /** Counts work. Returns whether a slice is over. */
  private spend(visits: number, filterSteps = 0): boolean {
    this.visits += visits;
    this.filterSteps += filterSteps;
    const excess = this.visits + this.tree.looks + this.filterSteps / FILTER_STEPS_PER_VISIT - FREE_VISITS;
    if (this.work > MAX_WORK || (excess > 0 && excess > VISITS_PER_BYTE * this.tree.bytes)) throw TOO_MUCH_WORK;
    return this.work - this.rested > SLICE_VISITS;
  }

  /** Counts text that was gone through value by value. */
  countText(bytes: number): void {
    this.spend(bytes / SHORT_VALUE_BYTES);
  }

  private visit({ text }: N): boolean {
    return this.spend(1 + text.length / VISIT_BYTES);
  }

  private *rest(found: N[]): Work<void> {
    if (found.length > MAX_MATCHES) throw TOO_MANY_MATCHES;
    this.rested = this.work;
    yield;
  }

  private *apply(step: Step, node: N, found: N[]): Work<void> {
    const { tree } = this;
    for (const selector of step.selectors) {
      if (selector.is === 'name' || selector.is === 'index') {
        const child = this.child(node, selector);
        if (child !== null) found.push(child);
      } else
        for (const child of selector.is === 'slice' ? this.slice(node, selector) : tree.children(node)) {
          if (child === undefined ? this.spend(SLICE_VISITS) : this.visit(child)) yield* this.rest(found);
          if (child !== undefined && (selector.is !== 'filter' || this.holds(selector.test, child))) found.push(child);
        }
      if (this.spend(1)) yield* this.rest(found);
    }
    if (!step.isDeep) return;
    for (const child of tree.children(node)) {
      if (child === undefined ? this.spend(SLICE_VISITS) : this.visit(child)) yield* this.rest(found);
      if (child !== undefined && isContainer(child.text)) yield* this.apply(step, child, found);
    }
  }

  private child(node: N, selector: Selector): N | null {
    let child: N | null = null;
    this.visit(node);
    if (selector.is === 'name' && isObject(node.text)) child = this.tree.member(node, selector.name);
    else if (selector.is === 'index' && isArray(node.text)) {
      const elements = this.tree.elements(node);
      const i = selector.index < 0 ? elements.length + selector.index : selector.index;
      if (i >= 0 && i < elements.length) child = elements.at(i);
    }
    if (child !== null) this.visit(child);
    return child;
  }

  private *slice(node: N, { start, end, step }: Selector & { is: 'slice' }): Generator<N> {
    if (!isArray(node.text)) return;
    this.visit(node);
    const elements = this.tree.elements(node);
    const [from, to] = [start, end].map((i) =>
      i < 0 ? Math.max(0, elements.length + i) : Math.min(i, elements.length),
    );
    for (let i = from; i < to; i += step) yield elements.at(i);
  }

  // ------------------------------------------------------------------ filters

  private holds(test: Test, node: N): boolean {
    this.spend(0, 1);
    switch (test.is) {
      case 'any':
        return test.tests.some((inner) => this.holds(inner, node));
      case 'every':
        return test.tests.every((inner) => this.holds(inner, node));
      case 'exists':
        return this.valuesOf(test.operand, node).length > 0;
      case 'compare': {
        const right = this.valuesOf(test.right, node);
        const left = this.valuesOf(test.left, node);
        // As in Redis, `!=` is the negation of `==`, so it holds if a side has no value.
        const by = test.by === '!=' ? '==' : test.by;
        const hasPair = left.some((a) => right.some((b) => this.compares(a, by, b)));
        return test.by === '!=' ? !hasPair : hasPair;
      }
    }
  }

  private valuesOf(operand: Operand, node: N): N[] {
    // a literal is never a container, so the tree is not asked about it
    if (typeof operand === 'string') return [{ text: operand } as N];
    if (!operand.isFromRoot) return this.all(operand.steps, node);
    this.fromRoot ??= new Map();
    return this.fromRoot.getOrInsertComputed(operand, () => this.all(operand.steps));
  }

  private compares(a: N, by: Exclude<Comparison, '!='>, b: N): boolean {
    this.spend((a.text.length + b.text.length) / VISIT_BYTES, 1);
    if (by === '=~') return isString(a.text) && isString(b.text) && this.matches(a.text, b.text);
    const sign = compare(a.text, b.text);
    if (by === '==') return sign === 0 || this.isEqual(a, b);
    return (sign === 0 && by.endsWith('=')) || sign === (by.startsWith('<') ? -1 : 1);
  }

  private isEqual(a: N, b: N): boolean {
    if (a === b || !isContainer(a.text) || a.text[0] !== b.text[0]) return a.text === b.text;
    const [x, y] = [this.tree.print(a), this.tree.print(b)];
    this.countText(x.length + y.length);
    return isEqual(x, y);
  }

  /** Returns true if the regular expression matches. An invalid one (it may come from the document) never matches. */
  private matches(string: string, source: string): boolean {
    this.patterns ??= new Map();
    const pattern = this.patterns.getOrInsertComputed(source, () => this.compile(source));
    if (pattern === null) return false;
    this.spend((string.length * pattern.programSize()) / VISIT_BYTES);
    return pattern.test(decoded(string));
  }

  private compile(source: string): RE2JS | null {
    if (source.length > MAX_PATTERN_BYTES) throw LONG_PATTERN;
    this.spend(PATTERN_VISITS + source.length);
    const pattern = tryOr(() => RE2JS.compile(decoded(source)), null);
    if (pattern === null) return null;
    if (pattern.programSize() > MAX_PATTERN_INSTRUCTIONS) throw LONG_PATTERN;
    this.spend(pattern.programSize());
    return pattern;
  }
}
