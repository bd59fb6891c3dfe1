/** A client of the load: a connection to a node, which records the outcome of its commands. */
import type { Redis } from 'ioredis';
import { connectTo } from '../harness/clients.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { reasonOf } from '../harness/waiting.ts';
import type { Ledger } from './ledger.ts';

/** How many replies are kept for a report. */
const LAST_ANSWERS = 6;
/** A client gives up on a reply after this many ms. The ledger then records the outcome of the command as unknown. */
const REPLY_MS = 5000;

export const connectForLoad = ({ port }: TestNode) => connectTo(port, { commandTimeout: REPLY_MS });

export class Client {
  readonly node: TestNode;
  readonly redis: Redis;
  readonly name: string;
  readonly prng: Prng;
  readonly ledger: Ledger;
  /** The last replies, which help to explain a wrong one. */
  readonly last: string[] = [];

  constructor(node: TestNode, name: string, seed: number, ledger: Ledger) {
    this.node = node;
    this.redis = connectForLoad(node);
    this.name = name;
    this.prng = new Prng(seed);
    this.ledger = ledger;
  }

  /** Waits for the reply to a command. Null if it never came or is an error. */
  async ask<T>(what: string, sent: Promise<T>): Promise<{ reply: T } | null> {
    if (this.last.length >= LAST_ANSWERS) this.last.shift();
    try {
      const reply = await sent;
      this.last.push(`${what} -> ${JSON.stringify(reply).slice(0, 80)}`);
      this.ledger.acks++;
      return { reply };
    } catch (error) {
      this.last.push(`${what} -> ${reasonOf(error)}`);
      this.ledger.unknown++;
      this.ledger.error(`${this.node.name}: ${what.split(' ')[0]}`, reasonOf(error));
      return null;
    }
  }

  /** The same for a command that is given as words. */
  call<T>(...[name, ...args]: string[]): Promise<{ reply: T } | null> {
    return this.ask([name, ...args].join(' '), this.redis.call(name, ...args) as Promise<T>);
  }
}
