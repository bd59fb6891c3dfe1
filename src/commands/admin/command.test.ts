// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CATEGORIES } from '../../connection/acl-rules.ts';
import { parseSyntax } from '../core/syntax.ts';
import { CommandTable } from '../core/table.ts';
import { COMMANDS } from '../index.ts';

const table = new CommandTable(COMMANDS);

test('every notation can be read, and names the keys that there are', () => {
  for (const { spec, fullName: name } of table.all) {
    assert.doesNotThrow(() => parseSyntax(spec.syntax, spec.keys?.length ?? 0), name);
    const named = /\b(key|shardchannel)/.test(spec.syntax) || /dest|source/.test(spec.syntax);
    if ((spec.keys ?? []).length > 0) assert.ok(named, `${name} has keys, and ${spec.syntax} does not say where`);
  }
});

test('every command says what COMMAND needs', () => {
  const names = new Set<string>();
  for (const { spec, fullName: name, categories } of table.all) {
    assert.ok(!names.has(name), `${name} is there twice`);
    names.add(name);
    assert.match(spec.name, /^([a-z]+\.)?[a-z0-9_-]+$/);
    assert.ok(spec.summary.endsWith('.') && spec.complexity !== '' && spec.arity !== 0, name);
    assert.match(spec.since, /^\d+\.\d+\.\d+$/, name);
    for (const category of categories) {
      // A command that Redis lacks may have an ACL category that Redis lacks too.
      if (spec.group !== 'dynamo') assert.ok(CATEGORIES.includes(category), `${name} is in @${category}`);
    }
    const speed = categories.filter((c) => c === 'fast' || c === 'slow');
    assert.equal(speed.length, 1, name);
  }
});
