// @isolation shared @quick
/** Checks that the minified names in `symbols.ts` mean what the glue code of the installed package says. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { createRequire } from 'node:module';
import { test } from '../sim/effort.ts';
import { FUNCTION_TABLE, IMPORT_MODULE, IMPORTS, MEMORY, PACKAGE_FUNCTIONS } from './symbols.ts';
import { luaModule } from './wasm-patch.ts';

const GLUE = 'lua-wasm-bindings/dist/glue/glue-lua-5.1.5.js';
const glue = fs.readFileSync(createRequire(import.meta.url).resolve(GLUE), 'latin1');

/** Returns the text that the pattern's first group matches in the glue code. */
const inGlue = (pattern: string) => new RegExp(pattern).exec(glue)?.[1];

test("the exports of Lua have the minified names that the package's glue code gives them", () => {
  // Emscripten puts an underscore before the name of a C function, but not before its own helpers.
  for (const [name, minified] of Object.entries(PACKAGE_FUNCTIONS))
    assert.equal(inGlue(`Module\\["_?${name}"\\]=asm\\["([^"]+)"\\]`), minified, name);
  assert.equal(inGlue('wasmMemory=Module\\["asm"\\]\\["([^"]+)"\\]'), MEMORY);
  assert.equal(inGlue('wasmTable=Module\\["asm"\\]\\["([^"]+)"\\]'), FUNCTION_TABLE);
});

test("the imports of Lua have the minified names of the package's glue code, and their indexes in the module", () => {
  assert.equal(inGlue('\\{"([^"]+)":asmLibraryArg\\}'), IMPORT_MODULE);
  const imports = WebAssembly.Module.imports(luaModule());
  for (const { name, original, number } of Object.values(IMPORTS)) {
    assert.equal(inGlue(`asmLibraryArg=\\{[^}]*?"([^"]+)":_${original}[,}]`), name, original);
    assert.equal(imports[number].name, name, original);
  }
});
