/** Runs `bin/gramme` in a process of its own. `tool-here.ts` is cheaper where the process is not the subject. */
import { Child, type ChildOptions, NODE_FLAGS } from './child.ts';
import { TOOL } from './project.ts';
import type { Scope } from './scope.ts';

export function launchTool(scope: Scope, args: readonly string[], options: ChildOptions = {}): Child {
  return new Child(scope, [process.execPath, ...NODE_FLAGS, TOOL, ...args], { name: `gramme ${args[0]}`, ...options });
}
