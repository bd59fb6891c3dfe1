/**
 * Makes the recordings of `recordings.ts`. Each release is built from its commit, gets the commands of `writes.ts`, is
 * asked for all its data, and is killed. A release is built and run with this clone's `node_modules`. The releases
 * before 0.3.0 need the compiled package `sqlite3` there.
 *   npm run old-data -- 0.8.0                records this release, unless it has a recording
 *   npm run old-data -- --trees DIR 0.8.0    takes the built release from DIR/<commit>, or builds it there
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { parseArgs } from 'node:util';
import { ProcessCluster } from '../harness/cluster.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { ProcessNode } from '../harness/node.ts';
import { unpackCommit } from '../harness/old-tree.ts';
import { ManualScope, type Scope } from '../harness/scope.ts';
import { launchNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { allAnswers, Client } from './answers.ts';
import { AS_RECORDED, directivesOf, folderOf, RECORDINGS, type Recording, save, schemaOf } from './recordings.ts';
import { type Round, writesOf } from './writes.ts';

/**
 * The commands of one pipeline. Each batch of the journal adds a page to a write-ahead log, so few batches save room.
 */
const PIPELINE = 20;

/** Builds a commit in a folder of `trees` unless that folder exists, and returns the path of its server. */
async function serverOf(commit: string, trees: string): Promise<string> {
  const tree = path.resolve(trees, commit);
  if (!fs.existsSync(tree)) {
    // The folder gets its name last, so that a later run does not take a failed build for a finished one.
    const draft = await unpackCommit(commit, path.resolve(trees), ['tsx']);
    execFileSync('npm', ['run', 'build'], { cwd: draft, stdio: 'inherit' });
    fs.renameSync(draft, tree);
  }
  return path.join(tree, 'bin/gramme-server');
}

/** Returns the bytes of the journal that no checkpoint has turned into rows yet. */
const backlogOf = async (node: ProcessNode) => Number((await node.info('everything')).get('journal_backlog_bytes'));

async function write(scope: Scope, node: ProcessNode, round: Round): Promise<void> {
  const client = await Client.connect(scope, node.port);
  const known = await client.commands();
  const commands = writesOf(round).filter(([name]) => known.has(String(name)));
  for (let i = 0; i < commands.length; i += PIPELINE) await client.ask(commands.slice(i, i + PIPELINE));
}

/** Lets both sides of a network partition create one JSON document. Merging it gives the files schema 7. */
async function writeOnBothSides(cluster: ProcessCluster): Promise<void> {
  await cluster.cut([cluster.node(0)]);
  await cluster.settled();
  for (const [i, node] of cluster.nodes.entries()) {
    await node.call('JSON.SET', 'merged:json', '$', `{"creator":${i}}`, 'NX');
    await node.call('JSON.SET', 'merged:json', `$.side${i}`, `[${i}]`);
    await node.call('SADD', 'merged:set', `side ${i}`);
    await node.call('INCRBY', 'merged:counter', 10 + i);
    await node.call('SET', 'merged:siblings', `side ${i}`);
  }
  await cluster.heal();
  await cluster.converged();
}

async function record(scope: Scope, recording: Recording, server: string): Promise<void> {
  const nodes: ProcessNode[] = [];
  // With `appendfsync always`, a write is in the journal when it is acknowledged.
  for (const own of await directivesOf(scope, recording))
    nodes.push(
      await launchNode(scope, { command: [server], directives: { ...own, ...AS_RECORDED, appendfsync: 'always' } }),
    );
  const cluster = nodes.length > 1 ? new ProcessCluster(nodes, async () => {}, assert.fail) : null;
  await Promise.all(nodes.map((node) => node.ready()));
  await cluster?.settled();
  await write(scope, nodes[0], 'rows');
  if (cluster !== null) await writeOnBothSides(cluster);

  for (const node of nodes) {
    // A release without DEBUG RELOAD makes its checkpoint when it has been idle for a moment.
    await node.call('DEBUG', 'RELOAD').catch(() => {});
    await eventually(async () => assert.equal(await backlogOf(node), 0));
  }
  // A clean stop empties SQLite's write-ahead logs, which keeps the recording small.
  for (const code of await Promise.all(nodes.map((node) => node.terminate()))) assert.equal(code, 0);
  for (const node of nodes) assert.equal(schemaOf(node.directory), recording.schema);
  await Promise.all(nodes.map((node) => node.restart()));
  await cluster?.settled();
  await write(scope, nodes[0], 'journal');

  const answers = await allAnswers(await Client.connect(scope, nodes[0].port));
  for (const node of nodes)
    assert.ok((await backlogOf(node)) > 0, 'a checkpoint has emptied the journal, because the writes took too long');
  await Promise.all(nodes.map((node) => node.kill()));
  const directories = nodes.map((node) => node.directory);
  save(recording, directories, answers);
  console.log(`schema ${recording.schema}: recorded ${answers.length} answers of ${recording.release}`);
}

const { values, positionals } = parseArgs({ options: { trees: { type: 'string' } }, allowPositionals: true });
const missing = RECORDINGS.filter((recording) => !fs.existsSync(folderOf(recording)));
const chosen = missing.filter(({ release }) => positionals.includes(release));
if (chosen.length === 0 || chosen.length !== positionals.length) {
  const names = missing.map(({ release }) => release).join(' ') || 'none';
  console.error(`Name releases that recordings.ts lists and that are not recorded yet: ${names}`);
  process.exit(2);
}
const trees = values.trees ?? freshDirectory();
fs.mkdirSync(trees, { recursive: true });
for (const recording of chosen) {
  const scope = new ManualScope();
  await record(scope, recording, await serverOf(recording.commit, trees)).finally(() => scope.end());
}
