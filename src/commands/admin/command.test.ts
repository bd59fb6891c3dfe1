// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CATEGORIES } from '../../session/acl-rules.ts';
import type { CommandSpec } from '../core/command.ts';
import { parseSyntax } from '../core/syntax.ts';
import { CommandTable } from '../core/table.ts';
import { COMMANDS } from '../index.ts';

const table = new CommandTable(COMMANDS);

/** Yields every command and subcommand that a client can send. */
function* all(): IterableIterator<CommandSpec> {
  for (const spec of COMMANDS) {
    if (spec.internal !== undefined) continue;
    yield spec;
    yield* spec.subcommands ?? [];
  }
}

test('every notation can be read, and names the keys that there are', () => {
  for (const spec of all()) {
    const name = table.fullName(spec);
    assert.doesNotThrow(() => parseSyntax(spec.syntax, spec.keys?.length ?? 0), name);
    const named = /\b(key|shardchannel)/.test(spec.syntax) || /dest|source/.test(spec.syntax);
    if ((spec.keys ?? []).length > 0) assert.ok(named, `${name} has keys, and ${spec.syntax} does not say where`);
  }
});

test('every command says what COMMAND needs', () => {
  const names = new Set<string>();
  for (const spec of all()) {
    const name = table.fullName(spec);
    assert.ok(!names.has(name), `${name} is there twice`);
    names.add(name);
    assert.match(spec.name, /^([a-z]+\.)?[a-z0-9_-]+$/);
    assert.ok(spec.summary.endsWith('.') && spec.complexity !== '' && spec.arity !== 0, name);
    assert.match(spec.since, /^\d+\.\d+\.\d+$/, name);
    for (const category of table.categoriesOf(spec)) {
      // A command that Redis lacks may have an ACL category that Redis lacks too.
      if (spec.group !== 'dynamo') assert.ok(CATEGORIES.includes(category), `${name} is in @${category}`);
    }
    const speed = table.categoriesOf(spec).filter((c) => c === 'fast' || c === 'slow');
    assert.equal(speed.length, 1, name);
  }
});
