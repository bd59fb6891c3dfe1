/**
 * The list of notable events that this node has seen, such as restarts, stalls and flushes, for `INFO events`. `gramme
 * status` merges the lists of all nodes, and treats equal texts at about the same time as one event.
 *
 * The list is only a diagnostic aid. If its file cannot be read or written, events are lost, but the node still starts
 * and accepts writes.
 */

import type { Clock } from '../../ports/clock.ts';
import type { HistoryFile } from '../../ports/history-file.ts';
import type { Log } from '../../ports/log.ts';

export const MAX_EVENTS = 500;
const MAX_TEXT_BYTES = 400;

export type EventKind =
  | 'started'
  | 'stopped'
  | 'down'
  | 'up'
  | 'joined'
  | 'left'
  | 'stalled'
  | 'flushed'
  | 'coordinators'
  | 'group'
  | 'site'
  | 'disk'
  | 'damage'
  | 'clock'
  | 'settings'
  | 'users';

export interface HistoryEvent {
  /** Ms since 1970. */
  readonly at: number;
  readonly kind: string;
  /** The id of the node that the text is about, and its address at that time if that was known; or ''. */
  readonly node: string;
  readonly address: string;
  readonly text: string;
}

/** One line, in the file and in `INFO`. The text comes last, so it may have commas. */
export function eventLine({ at, kind, node, address, text }: HistoryEvent): string {
  return `time=${at},kind=${kind},node=${node},address=${address},text=${text}`;
}

export function eventOf(line: string): HistoryEvent | null {
  const found = /^time=(\d{1,15}),kind=([a-z-]+),node=(\w*),address=([^,]*),text=(.*)$/s.exec(line);
  if (found === null) return null;
  const [, at, kind, node, address, text] = found;
  return { at: Number(at), kind, node, address, text };
}

function oneLine(text: string): string {
  const cut = text.length > MAX_TEXT_BYTES ? `${text.slice(0, MAX_TEXT_BYTES)}...` : text;
  return cut.replace(/[^ -~\x80-\xff]/g, '?');
}

export class History {
  /** Oldest first. */
  readonly events: HistoryEvent[] = [];
  /** Events since the start. */
  noted = 0;
  addressOf: (node: string) => string = () => '';
  private readonly clock: Clock;
  private readonly log: Log;
  private file: HistoryFile | null = null;
  private saved = 0;
  private saving: Promise<void> | null = null;
  private isFailing = false;

  constructor(clock: Clock, log: Log) {
    this.clock = clock;
    this.log = log;
  }

  /**
   * Adds an event.
   * @param text a latin1 string with one character for each byte. It must hold no secrets, because anyone who may run
   *   `INFO` can read it. All nodes that see the event should use the same text
   * @param node the id of the node that the event is about. The text is then shown after its address, as in `is down`
   */
  note(kind: EventKind, text: string, node = ''): void {
    const address = node === '' ? '' : oneLine(this.addressOf(node)).replaceAll(',', '?');
    this.add({ at: Math.floor(this.clock.now()), kind, node, address, text: oneLine(text) });
    this.noted++;
  }

  /** Appends an event. A full list drops the oldest event of the most frequent kind, so that rare events survive. */
  private add(event: HistoryEvent): void {
    const { events } = this;
    if (events.push(event) <= MAX_EVENTS) return;
    const byKind = Map.groupBy(events, ({ kind }) => kind);
    const [oldest] = [...byKind.values()].reduce((a, b) => (b.length > a.length ? b : a));
    events.splice(events.indexOf(oldest), 1);
  }

  /** Takes the events of earlier runs from the file, and saves to it from now on. */
  async keepIn(file: HistoryFile): Promise<void> {
    const text = await file.read().catch((error) => {
      this.log.warn({ error: String(error) }, 'the list of events could not be read, so earlier events are lost');
      return '';
    });
    const earlier = text.split('\n').flatMap((line) => eventOf(line) ?? []);
    const kept = earlier.slice(-MAX_EVENTS).map((event) => ({ ...event, text: oneLine(event.text) }));
    for (const event of [...kept, ...this.events.splice(0)]) this.add(event);
    this.file = file;
  }

  /** Starts to save the list if it has changed and no save is in flight. After a failure, the next call retries. */
  save(): void {
    const { file, noted } = this;
    if (file === null || noted === this.saved || this.saving !== null) return;
    const write = async () => {
      try {
        await file.write(this.events.map((event) => `${eventLine(event)}\n`).join(''));
        this.saved = noted;
        this.isFailing = false;
      } catch (error) {
        if (!this.isFailing) this.log.warn({ error: String(error) }, 'the list of events could not be saved');
        this.isFailing = true;
      }
    };
    this.saving = write().finally(() => {
      this.saving = null;
    });
  }

  /** Saves for the last time. */
  async close(): Promise<void> {
    await this.saving;
    this.save();
    this.file = null;
    await this.saving;
  }
}
