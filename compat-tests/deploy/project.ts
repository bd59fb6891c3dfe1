/** The project's files to deploy with, and the commands in their headers that make the secrets. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { ROOT } from '../harness/project.ts';

export function read(file: string): string {
  return fs.readFileSync(path.join(ROOT, file), 'utf8');
}

/** The shell command in a file's header that begins with these words. */
export function commandInHeader(file: string, beginning: string): string {
  const command = new RegExp(`^# +(${beginning} .*)$`, 'm').exec(read(file))?.[1];
  assert.ok(command !== undefined, `${file} has no command that begins with ${beginning}`);
  return command;
}
