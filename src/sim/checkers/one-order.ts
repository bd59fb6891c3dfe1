/**
 * The *one order* checker: the concurrent commands of a contest must fit one order in which a single node gives the
 * same replies. That is linearizability, with a real node as the model (the search is that of Wing and Gong, with
 * Lowe's cache of states). The checker therefore needs to know nothing about what a command does.
 *
 * If clients have listened to side effects, that order must also explain what they have heard (`effects`).
 */
import { noteProgress } from '../world/progress.ts';
import type { Resp } from '../world/resp-reader.ts';
import { shown, type Words } from '../world/strict-client.ts';
import { explain, type Heard, NOTHING_HEARD, type SideEffects, showEvents } from './effects.ts';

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
  /** Turns the model's side effects into those of the client's command, if `commands` only imitate that command. */
  translate?(effects: SideEffects): SideEffects;
  /** Set if the step sets a short TTL and lasts until that has run out. It is a command that leaves the same state. */
  lapsesLike?: Words;
  /** The earlier steps of the same pipeline that must take effect first. */
  follows: readonly Step[];
}

/** A single node. */
export interface Model {
  /** Deletes everything, and runs these steps. */
  replay(steps: readonly Step[]): Promise<void>;
  /** Runs one more step, and returns its last reply and its side effects. */
  run(step: Step): Promise<SideEffects & { reply: Resp }>;
  /** Returns a text that is equal for two states only if no command can tell them apart. */
  state(): Promise<string>;
}

/** A search that has tried this many steps gives up. */
const MAX_TRIES = 4000;
/** A report shows this many steps before the one that can't be explained. */
const SHOWN_STEPS = 14;

const isSure = (step: Step) => Number.isFinite(step.respondMs);

/** Returns null if the steps fit one order that also explains what was `heard`, and otherwise a report. */
export async function findOneOrder(
  steps: readonly Step[],
  model: Model,
  heard = NOTHING_HEARD,
): Promise<string | null | 'undecided'> {
  const search = new Search(steps, model);
  if (await search.from([], heard)) return null;
  return search.tries > MAX_TRIES ? 'undecided' : search.report();
}

/** An order that has fitted, a step that did not fit after it, and what a single node does instead. */
interface Misfit {
  order: readonly Step[];
  /** Null if events are left over that no further step can explain. */
  step: Step | null;
  complaint: string;
}

type Cause = 'reply' | 'side effects';

class Search {
  tries = 0;
  /** Sorted by the times of their replies, which is nearly always an order that fits. */
  private readonly steps: readonly Step[];
  private readonly model: Model;
  /** The writes that the model has run since it was emptied. Null before it is first emptied. */
  private applied: readonly Step[] | null = null;
  /** The combinations of finished steps and a state of the model from which no order leads on. */
  private readonly deadEnds = new Set<string>();
  /** For each cause of a misfit, the misfit that came after the longest order. */
  private readonly furthest = new Map<Cause, Misfit>();

  constructor(steps: readonly Step[], model: Model) {
    this.steps = steps.toSorted((a, b) => Math.sign(a.respondMs - b.respondMs) || 0);
    this.model = model;
  }

  /** Returns true if the remaining steps can follow this order, and explain the rest of what was heard. */
  async from(order: readonly Step[], heard: Heard): Promise<boolean> {
    const done = new Set(order);
    const rest = this.steps.filter((step) => !done.has(step));
    // No step can explain an event that had arrived before the step was sent.
    const surplus = heard.events.filter(({ atMs }) => rest.every(({ invokeMs }) => invokeMs > atMs));
    if (surplus.length > 0) {
      this.noteMisfit('side effects', { order, step: null, complaint: `does not publish ${showEvents(surplus)}` });
      return false;
    }
    if (heard.events.length === 0 && !rest.some(isSure)) return true;
    if (this.tries > MAX_TRIES) return false;
    const next = rest.filter((step) => step.invokeMs <= rest[0].respondMs && step.follows.every((x) => done.has(x)));
    // A read that fits now can't fit better later, so no other choice needs to be tried.
    for (const read of next.filter((step) => !step.mayWrite))
      if (await this.place(order, read, heard)) return this.from([...order, read], heard);
    for (const write of next.filter((step) => step.mayWrite)) {
      const left = await this.place(order, write, heard);
      if (left === null) continue;
      const longer = [...order, write];
      const name = next.length === 1 ? null : await this.nameOf(longer, left);
      if (name !== null && this.deadEnds.has(name)) continue;
      if (await this.from(longer, left)) return true;
      if (name !== null) this.deadEnds.add(name);
    }
    return false;
  }

  private async nameOf(order: readonly Step[], heard: Heard): Promise<string> {
    const done = new Set(order);
    const finished = this.steps.map((step) => Number(done.has(step))).join('');
    return finished + showEvents(heard.events) + (await this.model.state());
  }

  /**
   * Runs a step after this order, and returns what is then left to explain. Returns null if the model's reply or side
   * effects are not those that the clients have seen.
   */
  private async place(order: readonly Step[], step: Step, heard: Heard): Promise<Heard | null> {
    this.tries++;
    noteProgress();
    const writes = order.filter((x) => x.mayWrite);
    const { applied } = this;
    const isThere = applied?.length === writes.length && applied.every((x, i) => x === writes[i]);
    if (!isThere) await this.model.replay(writes);
    const { reply, ...effects } = await this.model.run(step);
    this.applied = step.mayWrite ? [...writes, step] : writes;
    const given = step.compare(reply);
    if (step.seen !== null && step.seen !== given) {
      this.noteMisfit('reply', { order, step, complaint: `gives ${given.slice(0, 600)}` });
      return null;
    }
    const left = explain(heard, step.invokeMs, step.translate?.(effects) ?? effects);
    if (typeof left !== 'string') return left;
    this.noteMisfit('side effects', { order, step, complaint: left });
    return null;
  }

  private noteMisfit(cause: Cause, misfit: Misfit): void {
    if (misfit.order.length > (this.furthest.get(cause)?.order.length ?? -1)) this.furthest.set(cause, misfit);
  }

  report(): string {
    const misfits = [...this.furthest.values()].sort((a, b) => b.order.length - a.order.length);
    return misfits.map((misfit) => this.describe(misfit)).join('\n         ');
  }

  private describe({ order, step, complaint }: Misfit): string {
    const untilMs = (step ?? order.at(-1))?.respondMs ?? 0;
    const beside = this.steps.filter((x) => x !== step && !order.includes(x) && x.invokeMs <= untilMs);
    return [
      `no order explains ${step === null ? 'all events' : show(step)}`,
      `a single node ${complaint} after these writes:`,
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
