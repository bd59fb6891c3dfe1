/**
 * A minimal model of a node around a key group's log (`cluster/consensus/log`), for testing the log in isolation. It
 * replaces the other files of `cluster/consensus` by a few lines each. Its store is a set of writes with one bit for
 * each, and stores merge by union.
 */
import { GroupLog } from '../../cluster/consensus/log.ts';
import {
  type Configuration,
  type Entry,
  type Head,
  newHead,
  type Save,
  type Voter,
} from '../../cluster/consensus/protocol.ts';
import type { Command } from './voter-checks.ts';
import type { Voters } from './voters.ts';

/** Pause before a comparison is tried again, and the time that the next voters get for the keys, in ms. */
const RETRY_MS = 100;
const COPY_MS = 400;

interface Lead {
  readonly configuration: Configuration;
  readonly ballot: number;
  phase: 'preparing' | 'serving' | 'giving keys' | 'ending';
  undecided: { command: Command; index: number; round: number }[];
}

interface Report extends Head {
  readonly applied: number;
}

export class ModelVoter {
  readonly id: string;
  log: GroupLog;
  store = 0n;
  lead: Lead | null = null;
  isUp = true;
  /** False while the store waits for keys from its disk. */
  isApplying = true;
  /** How long a save of the log takes, and an fsync of the store, in ms. */
  saveMs = () => 2;
  syncMs = () => 20;
  /** How far its clock is ahead, in ms. */
  aheadMs = 0;
  /** What a power cut leaves. */
  disk: { head: Head; entries: Entry[]; store: bigint };

  private readonly world: Voters;
  private isSyncing = false;
  private nextTryAt = 0;
  private toldConfiguration = 0;
  private wakeAt = Number.POSITIVE_INFINITY;

  constructor(world: Voters, id: string, head: Head) {
    this.world = world;
    this.id = id;
    this.disk = { head, entries: [], store: 0n };
    this.log = new GroupLog(id, head, []);
  }

  get isServing(): boolean {
    return this.lead?.phase === 'serving';
  }

  cutPower(): void {
    this.log = new GroupLog(this.id, this.disk.head, this.disk.entries);
    this.store = this.disk.store;
    this.lead = null;
    this.wakeAt = Number.POSITIVE_INFINITY;
    this.isUp = this.isSyncing = false;
  }

  emptyDisk(disk: number): void {
    this.disk = { head: newHead(disk), entries: [], store: 0n };
    this.cutPower();
  }

  /** Gives the log an input, and does what follows from it. */
  act(input: (log: GroupLog) => void): void {
    if (!this.isUp) return;
    this.log.setTime(this.world.now + this.aheadMs);
    input(this.log);
    this.advance();
  }

  /** Gives the log an input after `ms`, unless the process has ended by then. */
  private later(ms: number, input: (log: GroupLog) => void): void {
    const { log } = this;
    this.world.later(ms, () => this.log === log && this.act(input));
  }

  tick(): void {
    this.act((log) => {
      const { lead } = this;
      log.tick();
      this.storeApplied();
      if (this.world.now >= this.nextTryAt && !log.head.isWhole) this.catchUp();
      if (lead?.phase !== 'serving' || log.role !== 'leading' || lead.undecided.length > 0) return;
      const isHome = ({ id, log: { head } }: ModelVoter) => log.hasVote(id, head.disk);
      if (log.isOutvoted || !log.head.isWhole) log.stepDown(this.id);
      else if (this.world.now >= this.nextTryAt && !this.world.homes.every(isHome)) this.giveKeys(lead);
    });
  }

  announce(): void {
    for (const { id } of this.world.nodes) if (id !== this.id) this.log.send(id, { kind: 'announcement', serves: 0 });
  }

  private advance(): void {
    const { log, world } = this;
    const { configuration, ballot } = log.head;
    if (log.role !== 'leading' || this.lead?.ballot !== ballot || this.lead.configuration !== configuration)
      this.lead = null;
    if (log.role === 'leading' && this.lead === null) {
      this.lead = { configuration, ballot, phase: 'preparing', undecided: [] };
      world.counts.ballots++;
    }
    if (configuration.n !== this.toldConfiguration) {
      this.toldConfiguration = configuration.n;
      world.checker.onConfiguration(configuration);
      this.announce();
    }
    for (const { to, message } of log.takeSendings()) world.send(this, world.node(to), message);
    const save = log.takeSave();
    if (save !== null) this.later(this.saveMs(), () => this.onSaved(save));
    this.planWake(log.wakeAt);
    while (this.isApplying && log.applied < log.decided) {
      this.store |= world.checker.onApply(configuration, log.applied + 1, log.entryAt(log.applied + 1));
      log.onApplied(log.applied + 1);
    }
    if (this.lead !== null) this.coordinate(this.lead);
  }

  private planWake(at: number): void {
    if (at === this.wakeAt) return;
    this.wakeAt = at;
    const ms = Math.ceil(at - this.world.now - this.aheadMs);
    if (Number.isFinite(ms)) this.later(ms, (log) => log.wakeAt === at && log.onWake());
  }

  private onSaved({ head, start, entries }: Save): void {
    const { disk } = this;
    const kept = disk.entries.slice(head.first - disk.head.first, start - disk.head.first);
    disk.entries = [...(start === head.first ? [] : kept), ...entries];
    disk.head = head;
    this.world.checker.onSave(this.id, head, start, disk.entries);
    this.log.onSaved();
  }

  // ------------------------------------------------------------------ commands

  /**
   * Runs a command that reads all keys.
   * @param bytes the size of what it writes; 0 for nothing
   * @param writer the number of its client
   */
  run(bytes: number, writer = 0): Command {
    const { configuration, ballot, undecided } = this.lead!;
    const seen = undecided.reduce((all, { command }) => all | command.write, this.store);
    const command = this.world.checker.onRun(configuration, ballot, seen, bytes);
    this.act((log) => {
      if (command.entry === null) undecided.push({ command, index: log.last, round: log.confirm() });
      else undecided.push({ command, index: log.propose(command.entry, writer), round: 0 });
    });
    return command;
  }

  private coordinate(lead: Lead): void {
    const { log } = this;
    const { checker } = this.world;
    if (lead.phase === 'preparing' && this.hasApplied && log.head.isWhole) {
      lead.phase = 'serving';
      checker.onServe(lead.configuration, lead.ballot, this.store);
    }
    const isDone = ({ index, round }: Lead['undecided'][0]) => index <= log.decided && round <= log.confirmed;
    while (lead.undecided.length > 0 && isDone(lead.undecided[0])) checker.onAnswer(lead.undecided.shift()!.command);
  }

  private get hasApplied(): boolean {
    return this.log.isEstablished && this.log.applied === this.log.last;
  }

  // ------------------------------------------------------------------ the store

  private sync(then: () => void): void {
    const { store, log } = this;
    this.later(this.syncMs(), () => {
      // Stray keys may have been dropped meanwhile.
      this.disk.store |= store & this.store;
      if (this.log === log) then();
    });
  }

  private storeApplied(): void {
    const { applied, stored, gaps } = this.log;
    if (stored === applied || this.isSyncing) return;
    this.isSyncing = true;
    this.sync(() => {
      this.isSyncing = false;
      this.log.onStored(applied, gaps);
    });
  }

  /** Drops stray keys without handing them off, because the log must not rely on a handoff. */
  dropStrays(): void {
    if (this.isUp && !this.log.isVoter && !this.log.head.keeps) this.store = this.disk.store = 0n;
  }

  /** Simulates an RPC. Both the request and the response may be lost. */
  private ask<T>(peer: ModelVoter, answer: (reply: (value: T) => void) => void, then: (value: T) => void): void {
    const { world, log } = this;
    const reply = (value: T) => world.carry(peer, this, () => this.log === log && this.act(() => then(value)));
    world.carry(this, peer, () => peer.act(() => answer(reply)));
  }

  /** Merges a peer's store, and calls back with its report from before that. */
  private takeFrom(peer: ModelVoter, then: (report: Report) => void): void {
    const compare = ([process, report]: [GroupLog, Report]) =>
      this.ask<bigint>(
        peer,
        (reply) => peer.log === process && reply(peer.store),
        (store) => {
          this.store |= store;
          then(report);
        },
      );
    this.ask(peer, (reply) => reply([peer.log, { ...peer.log.head, applied: peer.log.applied }]), compare);
  }

  private catchUp(): void {
    const { log, world } = this;
    const { gaps } = log;
    const { configuration, first } = log.head;
    if (log.role === 'leading' ? !this.hasApplied : log.leader === '') return;
    this.nextTryAt = world.now + RETRY_MS;
    const ids = log.role === 'leading' ? configuration.voters.map(({ id }) => id) : [log.leader];
    const compared = new Set([this.id]);
    const end = () => this.sync(() => log.onWhole(gaps));
    if (log.majority === 1) end();
    for (const id of ids.filter((id) => id !== this.id))
      this.takeFrom(world.node(id), (report) => {
        if (!log.hasVote(id, report.disk) || report.configuration.n > configuration.n) return;
        const hasAll = report.configuration.n === configuration.n && report.isWhole && report.applied >= first - 1;
        if (hasAll || compared.add(id).size >= log.majority) end();
      });
  }

  // ------------------------------------------------------------------ other voters

  private giveKeys(lead: Lead): void {
    const { world, log } = this;
    const voters: Voter[] = world.homes.map(({ id, log }) => ({ id, disk: log.head.disk }));
    const configuration = { n: lead.configuration.n + 1, voters, list: 1 };
    const copies = new Set<string>();
    let isLate = false;
    lead.phase = 'giving keys';
    world.proposedConfigurations.push(configuration);
    this.later(COPY_MS, () => {
      isLate = true;
      this.nextTryAt = world.now + COPY_MS;
      if (lead.phase === 'giving keys') lead.phase = 'serving';
    });
    for (const { id, disk } of voters) {
      const peer = world.node(id);
      const count = (theirs: number) => {
        if (isLate || this.lead !== lead || lead.phase !== 'giving keys') return;
        if (theirs !== disk || 2 * copies.add(id).size <= voters.length) return;
        lead.phase = 'ending';
        log.propose({ kind: 'configuration', configuration });
      };
      this.ask(peer, (reply) => peer.keepKeys(this, reply), count);
    }
  }

  private keepKeys(giver: ModelVoter, reply: (disk: number) => void): void {
    const { log } = this;
    const { n } = log.head.configuration;
    const replyWhenSaved = () => {
      if (log.head.configuration.n !== n) return;
      if (this.disk.head.keeps && this.disk.head.configuration.n === n) reply(log.head.disk);
      else this.later(10, replyWhenSaved);
    };
    log.keep();
    this.takeFrom(giver, ({ configuration }) => configuration.n === n && this.sync(replyWhenSaved));
  }
}
