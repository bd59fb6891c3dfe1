// @isolation shared
/**
 * Follows the procedures of docs/SECURITY.md on two linked sites under load: a new secret, TLS on, a
 * new certificate authority, and TLS off. A node joins and restarts in the middle. No command may fail, and no write
 * may be lost.
 */
import assert from 'node:assert/strict';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { Directives } from '../../src/index.ts';
import { longTest } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { HOST } from '../harness/clients.ts';
import { TestCluster } from '../harness/cluster.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { type EmbeddedServer, TestNode } from '../harness/node.ts';
import { freePort } from '../harness/ports.ts';
import { atEnd } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually, reasonOf, sleep } from '../harness/waiting.ts';

const KEYS = Array.from({ length: 8 }, (_, i) => `counter:${i}`);
/** The pause between two rounds of a client, in ms. It keeps the test cheap. */
const REST_MS = 40;

const noFaults = (): never => assert.fail('this test causes no faults');

/** A node within the test's process that, unlike those of `startNodes`, has directives of its own. */
class Member extends TestNode {
  readonly directives: Directives;
  readonly pause = noFaults;
  readonly resume = noFaults;
  readonly kill = noFaults;
  private readonly t: TestContext;
  private server: EmbeddedServer | null = null;

  constructor(t: TestContext, port: number, site: string, directives: Directives) {
    super(port, site, {});
    this.t = t;
    this.directives = { ...directives, port, 'site-name': site, dir: temporaryDirectory(t) };
    atEnd(t, () => this.disconnect());
  }

  get state() {
    return this.server?.state ?? 'down';
  }

  file(name: string): string {
    return join(String(this.directives['dir']), name);
  }

  async stop(): Promise<void> {
    this.disconnect();
    await this.server?.terminate();
  }

  async restart(changes: Directives = {}): Promise<void> {
    await this.stop();
    this.server = await startNode(this.t, { directives: Object.assign(this.directives, changes) });
  }

  /** Changes the node's configuration, and applies the same by `CONFIG SET`. */
  async configure(changes: Record<string, string>): Promise<void> {
    Object.assign(this.directives, changes);
    assert.equal(await this.call('CONFIG', 'SET', ...Object.entries(changes).flat()), 'OK');
  }

  trust(...authorities: Certificates[]): void {
    writeFileSync(this.file('ca.crt'), authorities.map((x) => readFileSync(x.file('ca.crt'), 'utf8')).join(''));
  }

  certify(authority: Certificates): void {
    for (const name of ['node.crt', 'node.key']) copyFileSync(authority.file(name), this.file(name));
  }

  /** Reloads the certificate files, as SIGHUP does for a process. */
  reload(): Promise<void> {
    return this.configure({ 'tls-cert-file': this.file('node.crt') });
  }
}

class Members extends TestCluster<Member> {
  protected readonly sever = noFaults;
  protected readonly mend = noFaults;
  readonly agreed = noFaults;
}

/** Prepares one node for each of these site names. The first node of a site is its seed. */
async function membersIn(t: TestContext, sites: readonly string[], logfile: string): Promise<Member[]> {
  const places: { site: string; port: number; bus: number; forSites: number }[] = [];
  for (const site of sites)
    places.push({ site, port: await freePort(), bus: await freePort(), forSites: await freePort() });
  return places.map(
    ({ site, port, bus, forSites }) =>
      new Member(t, port, site, {
        ...{ logfile, 'cluster-secret': 'old', 'cluster-auto-join': true, 'cluster-partitions': 16 },
        ...{ 'cluster-port': bus, 'cluster-seeds': `${HOST}:${places.find((x) => x.site === site)!.bus}` },
        ...{ 'site-port': forSites, 'site-seeds': `${HOST}:${places.find((x) => x.site !== site)!.forSites}` },
      }),
  );
}

/** Keeps a client of each node incrementing all counters. `stop` resolves with the number of rounds. */
async function load(t: TestContext, nodes: readonly Member[]) {
  const errors: string[] = [];
  let rounds = 0;
  let isStopped = false;
  const clients = await Promise.all(nodes.map((node) => node.connect()));
  const loops = clients.map(async (client) => {
    for (; !isStopped; rounds++, await sleep(REST_MS))
      await Promise.all(KEYS.map((key) => client.incr(key).catch((error) => errors.push(reasonOf(error)))));
  });
  const stop = () => {
    isStopped = true;
    return Promise.all(loops).then(() => rounds);
  };
  atEnd(t, async () => void (await stop()));
  return { errors, stop };
}

/** Waits until the warnings of `gramme status` about secrets and TLS, one in each line, match. */
function statusWarns(node: Member, pattern: RegExp): Promise<void> {
  return eventually(async () => {
    const { warnings } = JSON.parse((await runHere('status', '--json', ...node.at)).out);
    const lines: string[] = warnings.map(({ what }: { what: string }) => what);
    assert.match(lines.filter((line) => /secret|plain text|certificate|renewed/.test(line)).join('\n'), pattern);
  });
}

longTest('the secret, TLS and the authority change node by node under load', { skip: noOpenssl }, async (t) => {
  const logfile = join(temporaryDirectory(t), 'log');
  const all = await membersIn(t, ['a', 'a', 'b', 'b', 'a'], logfile);
  const [a, , b, last, joiner] = all;
  const cluster = new Members(all.slice(0, -1), noFaults);
  for (const node of cluster.nodes) await node.restart();
  await cluster.settled();
  const { errors, stop } = await load(t, [a, b]);
  const configureAll = async (changes: Record<string, string>, nodes = all) => {
    for (const node of nodes) await node.configure(changes);
  };
  const allWarn = async (pattern: RegExp) => {
    for (const node of [a, b]) await statusWarns(node, pattern);
  };
  const hasFinished = async () => {
    await allWarn(/^$/);
    await cluster.settled();
    assert.deepEqual(errors, []);
    assert.doesNotMatch(readFileSync(logfile, 'utf8'), /closed the link with/);
  };

  // The secret changes, and a third node joins site a in the middle.
  const newSecret = { 'cluster-new-secret': 'nëw secret' };
  await configureAll(newSecret, all.slice(0, 3));
  const behind = `${HOST}:${last.directives['site-port']}`;
  await statusWarns(a, new RegExp(`^the old secret is still used on the links to ${behind}$`));
  await joiner.restart({ ...newSecret, engine: 'sqlite' });
  cluster.nodes.push(joiner);
  await last.configure(newSecret);
  await cluster.settled();
  await joiner.stop();
  await statusWarns(a, /^the old secret may still be needed by a node that is not reached$/);
  await joiner.restart();
  await allWarn(/^the old secret is no longer used, but is still accepted at /);
  await configureAll({ 'cluster-secret': 'nëw secret', 'cluster-new-secret': '' });
  await hasFinished();

  // TLS is turned on, and one node takes its first step by a restart.
  const [old, next] = ['old-ca', 'next-ca'].map((name) => new Certificates(temporaryDirectory(t), name));
  for (const authority of [old, next]) authority.make('node');
  const optionalTls = (node: Member) => {
    node.trust(old);
    node.certify(old);
    const [cert, key, ca] = ['node.crt', 'node.key', 'ca.crt'].map((name) => node.file(name));
    return { 'tls-cert-file': cert, 'tls-key-file': key, 'tls-ca-cert-file': ca, 'tls-cluster': 'optional' };
  };
  await a.configure(optionalTls(a));
  await joiner.restart(optionalTls(joiner));
  await cluster.settled();
  await statusWarns(a, /^plain text is still used on the links to /);
  for (const node of all.slice(1, -1)) await node.configure(optionalTls(node));
  await allWarn(/^plain text is no longer used, but is still accepted at /);
  await configureAll({ 'tls-cluster': 'yes' });
  await hasFinished();

  // The authority changes. At first one node misses a step, which splits nothing.
  const reload = async (nodes: readonly Member[], change: (node: Member) => void) => {
    for (const node of nodes) {
      change(node);
      await node.reload();
    }
  };
  await reload(all.slice(0, -1), (node) => node.trust(old, next));
  await reload([a], (node) => node.certify(next));
  await statusWarns(a, /can't be renewed: .*certificate.*\nthe certificates are from different authorities: /s);
  await reload([joiner], (node) => node.trust(old, next));
  await reload(all.slice(1), (node) => node.certify(next));
  await allWarn(/^$/);
  await reload(all, (node) => node.trust(next));
  await hasFinished();

  // TLS is turned off within the sites, and stays on between them.
  await configureAll({ 'tls-cluster': 'optional', 'tls-replication': 'yes' });
  await configureAll({ 'tls-cluster': 'no' });
  await hasFinished();

  const rounds = await stop();
  assert.deepEqual(errors, []);
  const counts = KEYS.map(() => String(rounds));
  for (const node of all) await eventually(async () => assert.deepEqual(await node.call('MGET', ...KEYS), counts));
});
