/**
 * The *one order* checker: the concurrent commands of a contest must fit one order in which a single node gives the
 * same replies. That is linearizability, with a real node as the model (the search is that of Wing and Gong, with
 * Lowe's cache of states). The checker therefore needs to know nothing about what a command does.
 */
import type { Resp } from '../world/resp-reader.ts';
import { shown, type Words } from '../world/strict-client.ts';

/** One thing that a client has asked for, and that must take effect at one moment or not at all. */
export interface Step {
  /** The client and its node, for reports. */
  who: string;
  db: number;
  /** The commands that do the same on the model. There are several for a transaction. */
  commands: readonly Words[];
  mayWrite: boolean;
  invokeMs: number;
  /** When the reply arrived. It is infinite if the step is in doubt, which means that it may have run or not. */
  respondMs: number;
  /** What the client has seen, in the form that `compare` returns. Null if any reply of the model will do. */
  seen: string | null;
  /** Turns the model's reply to the last command into a text that can be compared. */
  compare(reply: Resp): string;
  /** The earlier steps of the same pipeline that must take effect first. */
  follows: readonly Step[];
}

/** A single node. */
export interface Model {
  /** Deletes everything if `isAnew` is true, runs the steps, and returns the last reply. */
  run(steps: readonly Step[], isAnew: boolean): Promise<Resp>;
  /** Returns a text that is equal for two states only if no command can tell them apart. */
  state(): Promise<string>;
}

/** A search that has tried this many steps gives up. */
const MAX_TRIES = 4000;
/** A report shows this many steps before the one that can't be explained. */
const SHOWN_STEPS = 14;

const isSure = (step: Step) => Number.isFinite(step.respondMs);

/** Returns null if the steps fit one order, and otherwise a report. */
export async function findOneOrder(steps: readonly Step[], model: Model): Promise<string | null | 'undecided'> {
  const search = new Search(steps, model);
  if (await search.from([])) return null;
  return search.tries > MAX_TRIES ? 'undecided' : search.report();
}

class Search {
  tries = 0;
  /** Sorted by the times of their replies, which is nearly always an order that fits. */
  private readonly steps: readonly Step[];
  private readonly model: Model;
  /** The writes that the model has run since it was emptied. Null before it is first emptied. */
  private applied: readonly Step[] | null = null;
  /** The combinations of finished steps and a state of the model from which no order leads on. */
  private readonly deadEnds = new Set<string>();
  /** The longest order that has fitted, and a step that did not fit after it. */
  private furthest = { order: [] as readonly Step[], step: null as Step | null, given: '' };

  constructor(steps: readonly Step[], model: Model) {
    this.steps = steps.toSorted((a, b) => Math.sign(a.respondMs - b.respondMs) || 0);
    this.model = model;
  }

  /** Returns true if the remaining steps can follow this order. */
  async from(order: readonly Step[]): Promise<boolean> {
    const done = new Set(order);
    const rest = this.steps.filter((step) => !done.has(step));
    if (!rest.some(isSure)) return true;
    if (this.tries > MAX_TRIES) return false;
    const next = rest.filter((step) => step.invokeMs <= rest[0].respondMs && step.follows.every((x) => done.has(x)));
    // A read that fits now can't fit better later, so no other choice needs to be tried.
    for (const read of next.filter((step) => !step.mayWrite))
      if (await this.fits(order, read)) return this.from([...order, read]);
    for (const write of next.filter((step) => step.mayWrite)) {
      if (!(await this.fits(order, write))) continue;
      const longer = [...order, write];
      const name = next.length === 1 ? null : await this.nameOf(longer);
      if (name !== null && this.deadEnds.has(name)) continue;
      if (await this.from(longer)) return true;
      if (name !== null) this.deadEnds.add(name);
    }
    return false;
  }

  private async nameOf(order: readonly Step[]): Promise<string> {
    const done = new Set(order);
    return this.steps.map((step) => Number(done.has(step))).join('') + (await this.model.state());
  }

  /** Runs a step after this order, and returns true if the model gives the reply that the client has seen. */
  private async fits(order: readonly Step[], step: Step): Promise<boolean> {
    this.tries++;
    const writes = order.filter((x) => x.mayWrite);
    const { applied } = this;
    const isThere = applied?.length === writes.length && applied.every((x, i) => x === writes[i]);
    const given = step.compare(await this.model.run(isThere ? [step] : [...writes, step], !isThere));
    this.applied = step.mayWrite ? [...writes, step] : writes;
    if (step.seen === null || step.seen === given) return true;
    if (this.furthest.step === null || order.length > this.furthest.order.length)
      this.furthest = { order, step, given };
    return false;
  }

  report(): string {
    const { order, step, given } = this.furthest;
    const beside = this.steps.filter((x) => x !== step && !order.includes(x) && x.invokeMs <= step!.respondMs);
    return [
      `no order explains ${show(step!)}`,
      `a single node gives ${given.slice(0, 600)} after these writes:`,
      ...order
        .filter((x) => x.mayWrite)
        .map(show)
        .slice(-SHOWN_STEPS),
      ...beside.map((x) => `not placed: ${show(x)}`),
    ].join('\n           ');
  }
}

function show({ who, db, commands, invokeMs, respondMs, seen }: Step): string {
  const times = `${invokeMs.toFixed(1)} to ${respondMs.toFixed(1)}`;
  return `${who}${db === 0 ? '' : ` db ${db}`} (${times}) ${commands.map(shown).join('; ')} -> ${seen?.slice(0, 600) ?? '?'}`;
}
