/** A client that moves amounts between accounts, in transactions and scripts. Their sum must never change. */
import { Client } from './client.ts';
import type { Account } from './ledger.ts';

export const ACCOUNTS = 5;
const MOST = 9;
const SCRIPT = `redis.call('DECRBY', KEYS[1], ARGV[1])
return redis.call('INCRBY', KEYS[2], ARGV[1])`;

export class Transferrer extends Client {
  private sha = '';

  async step(): Promise<void> {
    const { prng } = this;
    const from = prng.int(ACCOUNTS);
    const to = (from + 1 + prng.int(ACCOUNTS - 1)) % ACCOUNTS;
    const amount = 1 + prng.int(MOST);
    const [source, target] = [from, to].map((n) => `account:${n}`);
    const done = prng.chance(0.5)
      ? await this.transact(source, target, amount)
      : await this.runScript(source, target, amount);
    const [a, b] = [this.account(source), this.account(target)];
    if (done) {
      a.balance -= amount;
      b.balance += amount;
    } else {
      a.mayLose += amount;
      b.mayGain += amount;
    }
  }

  private account(key: string): Account {
    const { accounts } = this.ledger;
    let found = accounts.get(key);
    if (found === undefined) accounts.set(key, (found = { balance: 0, mayGain: 0, mayLose: 0 }));
    return found;
  }

  private async transact(source: string, target: string, amount: number): Promise<boolean> {
    const sent = this.redis.multi().decrby(source, amount).incrby(target, amount).exec();
    const answer = await this.ask(`EXEC ${source} ${target} ${amount}`, sent);
    if (answer === null) return false;
    const failed = answer.reply?.find(([error]) => error !== null);
    if (answer.reply === null || failed !== undefined)
      this.ledger.surprise(`EXEC at ${this.node.name} gave ${failed?.[0]?.message ?? 'nil, and nothing was watched'}`);
    return answer.reply !== null && failed === undefined;
  }

  private async runScript(source: string, target: string, amount: number): Promise<boolean> {
    if (this.sha === '') {
      const loaded = await this.call<string>('SCRIPT', 'LOAD', SCRIPT);
      if (loaded === null) return false;
      this.sha = loaded.reply;
    }
    return (await this.call('EVALSHA', this.sha, '2', source, target, String(amount))) !== null;
  }
}
