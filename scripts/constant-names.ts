/**
 * A step of the build: it puts each file's code into a function, whose arguments are the file's imports.
 *
 * V8 assumes that a module's imports, exports, functions and classes may change, so it reads and checks them at each
 * use. Inside a function it sees that nothing assigns to them, and compiles their values into the code.
 */
import type { Plugin } from 'rollup';

export const constantNames: Plugin = {
  name: 'constant-names',
  renderChunk(code, chunk) {
    if (chunk.isEntry) return null;
    // the global of this name is a getter, which would be called at each use
    const imported = new Set(['Buffer']);
    const exported = new Set<string>();
    const variables = new Set<string>();
    const outside: string[] = [];
    const inside: string[] = [];
    for (const node of this.parse(code).body) {
      const { start, end } = node as unknown as { start: number; end: number };
      (/^(Import|Export)/.test(node.type) ? outside : inside).push(code.slice(start, end));
      if (node.type === 'ImportDeclaration') for (const { local } of node.specifiers) imported.add(local.name);
      if (node.type === 'ExportNamedDeclaration' && !node.source)
        for (const { local } of node.specifiers) if (local.type === 'Identifier') exported.add(local.name);
      // Rollup declares a class with `let` when it renames it
      if (node.type === 'VariableDeclaration' && node.kind === 'let')
        for (const { id, init } of node.declarations)
          if (id.type === 'Identifier' && init?.type !== 'ClassExpression') variables.add(id.name);
    }
    for (const name of exported)
      if (variables.has(name)) this.error(`${name} is an exported variable: other files would not see it change`);
    const given = [...imported].join(', ');
    const made = [...exported].filter((name) => !imported.has(name)).join(', ');
    return [
      ...outside,
      `const { ${made} } = (function (${given}) {`,
      ...inside,
      `return { ${made} };`,
      `})(${given});`,
    ].join('\n');
  },
};
