/**
 * One of the two servers that `gramme compare` reads. A Redis Cluster is one side, with a connection to each master.
 */
import type { ToolConnection } from '../client/connection.ts';
import { type Address, infoFields } from '../client/node-options.ts';
import { maySelect } from '../copy/databases.ts';
import { KeyReader, login } from '../copy/key-reader.ts';
import { GrammeNodes, whyPartial } from '../migrate/gramme-nodes.ts';
import { isGramme, isOf, type Source, sourcesAt } from '../migrate/sources.ts';

export interface Master {
  source: Source;
  server: ToolConnection;
  reader: KeyReader;
}

export class Side {
  readonly masters: Master[] = [];
  isGramme = false;
  /** False if the server has no TTLs on hash fields. */
  hasFieldTtls = true;

  async connect(address: Address): Promise<void> {
    const sources = await sourcesAt(address);
    if (await isGramme(sources[0])) sources[0] = { slots: null, ...(await new GrammeNodes(address).choose()) };
    for (const source of sources) {
      const server = await login(source.address);
      this.masters.push({ source, server, reader: new KeyReader(server) });
    }
    const { server } = this.masters[0];
    this.isGramme = infoFields(String(await server.call('INFO', 'server')))['gramme_version'] !== undefined;
    const [command] = (await server.call('COMMAND', 'INFO', 'HPEXPIRETIME').catch(() => [[]])) as unknown[];
    this.hasFieldTtls = command !== null;
  }

  masterOf(key: string): Master {
    const master = this.masters.find(({ source }) => isOf(source, key));
    if (master === undefined) throw new Error('a Redis Cluster does not serve all slots');
    return master;
  }

  async databases(): Promise<number[]> {
    return (await Promise.all(this.masters.map(({ reader }) => reader.databases()))).flat();
  }

  /** Selects a database on all connections. Returns false if the server does not have it. */
  async select(db: number): Promise<boolean> {
    return (await Promise.all(this.masters.map(({ server }) => maySelect(server, db)))).every(Boolean);
  }

  async *names(db: number, match?: string): AsyncGenerator<string[]> {
    if (await this.select(db)) for (const { reader } of this.masters) yield* reader.names(db, match);
  }

  /** Throws if what was read may lack acknowledged writes. */
  async expectWhole(): Promise<void> {
    const { server, source } = this.masters[0];
    const why = await whyPartial(server, source.address);
    if (why !== null) throw new Error(`the comparison proves nothing: ${why}`);
  }

  close(): void {
    for (const { server } of this.masters) server.drop();
  }
}
