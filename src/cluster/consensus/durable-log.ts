/**
 * Tracks what of a group's log is on disk, and holds back the messages that must wait for it. A voter may tell others
 * only what a crash can't undo, so a promise or a vote leaves with the *save* (a write to the log's file) that has it.
 * At most one save is in flight.
 */
import { assert } from '../../base/assert.ts';
import { pushAll } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { LogEntries } from './log-entries.ts';
import { type Body, type Entry, type Head, type Message, NO_INDEX, type Save } from './protocol.ts';

export interface Sending {
  readonly to: string;
  readonly message: Message;
}

export class DurableLog extends LogEntries {
  readonly self: string;
  protected outbox: Sending[] = [];
  /** The save in flight, and the messages to send once it is on disk. */
  private saving: { save: Save; thenSend: Sending[] } | null = null;
  /** The messages that must not be sent until the next save is on disk. */
  private unsavedSendings: Sending[] = [];
  /** A summary of the last save that has reached the disk. */
  private saved: { configurationNumber: number; promised: number; ballot: number; last: number };

  constructor(self: string, head: Head, entries: readonly Entry[]) {
    super(head, entries);
    this.self = self;
    const { configuration, promised, ballot } = head;
    this.saved = { configurationNumber: configuration.n, promised, ballot, last: this.last };
  }

  get isVoter(): boolean {
    return this.hasVote(this.self, this.head.disk);
  }

  hasVote(id: string, disk: number): boolean {
    return this.head.configuration.voters.some((voter) => voter.id === id && voter.disk === disk);
  }

  get majority(): number {
    return (this.head.configuration.voters.length >> 1) + 1;
  }

  get others(): string[] {
    return this.head.configuration.voters.map((voter) => voter.id).filter((id) => id !== this.self);
  }

  get isSaved(): boolean {
    return this.unsavedFrom === null && this.saving === null;
  }

  /** The index of the last entry on disk, or `NO_INDEX` if the log on disk is of another ballot or configuration. */
  get savedLast(): number {
    if (breaks.votesFromMemory) return this.last;
    return this.isConfigurationSaved && this.saved.ballot === this.head.ballot ? this.saved.last : NO_INDEX;
  }

  protected get isConfigurationSaved(): boolean {
    return this.saved.configurationNumber === this.head.configuration.n;
  }

  /**
   * True if this node's latest promise is not on disk yet. A new ballot would wait for the same slow disk, so meanwhile
   * the node neither starts nor supports a pre-vote.
   */
  protected get isPromising(): boolean {
    return this.head.promised > (this.isConfigurationSaved ? this.saved.promised : 0);
  }

  /**
   * Begins the next save, and returns it. Returns null if nothing has changed or a save is still in flight.
   * @param released the index of the last entry that may cause a save
   */
  protected beginSave(released: number): Save | null {
    if (this.unsavedFrom === null || this.saving !== null) return null;
    if (released < this.last && released < this.unsavedFrom) return null;
    this.assertInvariants();
    const start = Math.min(Math.max(this.unsavedFrom, this.head.first), this.last + 1);
    const save = { head: { ...this.head }, start, entries: this.entriesFrom(start) };
    this.saving = { save, thenSend: this.unsavedSendings.splice(0) };
    this.unsavedFrom = null;
    return save;
  }

  /** Notes that the save in flight is on disk, releases the messages that have waited for it, and says what it had. */
  protected endSave(): { isLatestPromise: boolean; hasNewEntries: boolean } {
    assert(this.saving !== null, 'a save is in flight when onSaved is called');
    const { save, thenSend } = this.saving;
    const { configuration, promised, ballot } = save.head;
    const before = this.saved;
    this.saving = null;
    this.saved = { configurationNumber: configuration.n, promised, ballot, last: save.start + save.entries.length - 1 };
    pushAll(this.outbox, thenSend);
    return {
      isLatestPromise: configuration === this.head.configuration && promised === this.head.promised,
      hasNewEntries: before.last !== this.saved.last || before.ballot !== this.saved.ballot,
    };
  }

  send(to: string, body: Body): void {
    this.outbox.push({ to, message: { configuration: this.head.configuration, disk: this.head.disk, body } });
  }

  /** Sends a message once the log's present state is on disk, so that a crash cannot undo what the message says. */
  protected sendWhenSaved(to: string, body: Body): void {
    const sending = { to, message: { configuration: this.head.configuration, disk: this.head.disk, body } };
    if (breaks.votesFromMemory) this.outbox.push(sending);
    else if (this.unsavedFrom !== null) this.unsavedSendings.push(sending);
    else if (this.saving !== null) this.saving.thenSend.push(sending);
    else this.outbox.push(sending);
  }
}
