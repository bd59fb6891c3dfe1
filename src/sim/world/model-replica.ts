/**
 * A model of one key on one replica, for tests and the simulator. It creates events by the rules of
 * docs/internals/CAUSALITY.md, applies them in any order, merges states, and restarts from a snapshot. It uses the real
 * CRDT states. Only the creation of events is simplified: the caller names the fields.
 */
import { actorNumber } from '../../causality/actors.ts';
import type { Context } from '../../causality/context.ts';
import type { EntryRef, KeyEvent } from '../../crdt/core/event.ts';
import { joinInto } from '../../crdt/state/join.ts';
import { KeyState } from '../../crdt/state/state.ts';

export class Replica {
  readonly actor: number;
  state = new KeyState();
  /** The highest timestamp that was made or seen. */
  clock = 0;
  /** This replica's own timestamps up to this one come from before the last restart. */
  chainStart = 0;

  constructor(name: string) {
    this.actor = actorNumber(name.padEnd(8, '.'));
  }

  /**
   * Makes an event that adds `value` to `fields`, in place of what this replica sees there. It can clear the whole key
   * first.
   */
  write(
    fields: string[],
    value: string,
    options: { clear?: boolean; remove?: string[]; seen?: KeyState; aux?: string } = {},
  ): KeyEvent {
    const { clear = false, remove = [], seen, aux = '' } = options;
    const to = this.clock + 1;
    const previous = this.state.context.highestOf(this.actor);
    const removes: EntryRef[] = [];
    let covers: Context | null = null;
    let coversGone: EntryRef[] = [];
    if (clear) {
      const view = seen ?? this.state;
      covers = view.context.clone();
      coversGone = view.listRememberedRemovals();
    } else {
      for (const e of this.state.entries()) {
        if (fields.includes(e.field) || remove.includes(e.field))
          removes.push({ field: e.field, actor: e.actor, hlc: e.hlc });
      }
    }
    const event: KeyEvent = {
      actor: this.actor,
      from: previous > this.chainStart ? previous : to - 1,
      to,
      covers: covers !== null && covers.size > 0 ? covers : null,
      coversGone,
      removes,
      adds: fields.map((field) => ({ field, data: value, num: 0, aux })),
    };
    this.apply(event);
    return event;
  }

  apply(event: KeyEvent): void {
    this.clock = Math.max(this.clock, event.to);
    this.state.apply(event, true);
  }

  join(other: Replica): void {
    this.clock = Math.max(this.clock, other.clock);
    joinInto(this.state, other.state.clone());
  }

  /** Loses everything after the snapshot. The clock does not go back, because its highest value is leased. */
  restart(snapshot: KeyState): void {
    this.state = snapshot.clone();
    this.chainStart = this.clock;
  }

  /** Drops its copy. */
  forget(): void {
    this.state = new KeyState();
    this.chainStart = this.clock;
  }
}
